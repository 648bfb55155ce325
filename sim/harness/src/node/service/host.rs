//! Hosts that run a function of the test instead of a [`Service`] of their own: simple servers, clients and scripts.

use std::{any::TypeId, error::Error, pin::Pin, sync::Arc};

use sim_engine::{
    check::violation::Violation,
    platform::{site::Config, topology::NodeId},
    world::INVARIANT,
};

use super::{
    executor::abort,
    interface::{Env, Refusal, Service, current_link},
    node::Async,
};
use crate::node::{
    boxed_node::{BoxedMessage, NodeType},
    interface::Node,
    role::{Purpose, RoleOptions},
};

/// The result of a host's, a client's or a script's function, so that `?` works on any error.
pub type HostResult = Result<(), Box<dyn Error>>;

pub(super) type Task<T> = Pin<Box<dyn Future<Output = T>>>;

/// The function of a role's hosts, which they get as their configuration.
struct Program(Box<dyn Fn(Env<Host>) -> Task<()> + Send + Sync>);

/// The service of a host that runs a function of the test. It has no messages, records or requests of its own.
#[non_exhaustive]
pub struct Host;

impl Service for Host {
    type Call = ();
    type Answer = ();
    type Record = ();
    type Spec = ();

    async fn start(env: Env<Self>, _: Vec<()>) -> Self {
        let program = env.config::<Program>();
        tokio::task::spawn_local((program.0)(env));
        Self
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Err(Refusal::Rejected)
    }
}

/// Returns a role of one host, which runs `program` at each start.
pub(super) fn role_of_program(
    name: &str,
    purpose: Purpose,
    program: impl Fn(Env<Host>) -> Task<()> + Send + Sync + 'static,
) -> RoleOptions {
    let mut role = RoleOptions::new(name, NodeType::of::<Async<Host>>(), 1..=1);
    role.purpose = purpose;
    role.configs.push(Config::fixed(Program(Box::new(program))));
    role
}

/// Returns the role of a server that is a function. Its error fails the run.
pub(crate) fn server_role<F: Future<Output = HostResult> + 'static>(
    name: &str,
    serve: impl Fn() -> F + Send + Sync + 'static,
) -> RoleOptions {
    let serve = Arc::new(serve);
    role_of_program(name, Purpose::Server, move |env| {
        let serve = serve.clone();
        Box::pin(async move {
            if let Err(error) = serve().await {
                abort(Violation::new(
                    INVARIANT,
                    format!("n{} has exited with an error: {error}", env.id()),
                ));
            }
        })
    })
}

impl Env<Host> {
    /// Sends a message to a [`Node`](crate::Node) of the type `N`. The network may lose, duplicate, delay or reorder it.
    pub fn send_message<N: Node>(&self, to: NodeId, message: N::Message) {
        current_link().send(to, BoxedMessage::new::<N>(message));
    }

    /// Waits for the next message that a [`Node`](crate::Node) of the type `N` sends to this client or script, and returns it with
    /// its sender. Up to 10,000 messages wait to be received.
    pub async fn receive_message<N: Node>(&self) -> (NodeId, N::Message) {
        let link = current_link();
        let take = || {
            let messages = &mut link.inbox.borrow_mut().messages;
            let index =
                messages.iter().position(|(_, message)| message.is(TypeId::of::<N::Message>()))?;
            messages.remove(index)
        };
        let (from, message) = link.wait(take).await;
        (from, message.into_inner())
    }
}
