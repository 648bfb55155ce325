//! The test's own clients: async code with state, which takes its operations from the plan.

use std::{fmt, marker::PhantomData, ops::Deref, rc::Rc, sync::Arc, time::Duration};

use sim_engine::{record::history::Outcome, workload::Workload};

use super::{
    host::{Host, HostResult, Task, role_of_program},
    interface::{Env, Refusal, current_link},
};
use crate::node::{
    boxed_spec::{BoxedRequest, BoxedValue},
    context::RequestId,
    link::{Command, ProcessLink},
    role::{Purpose, RoleOptions},
};

/// The name of the clients' role.
const ROLE: &str = "client";
/// The time after which a client's function is called again, once it has returned.
const RESTART_DELAY: Duration = Duration::from_millis(100);

/// A client of the workload `W`, on a host of its own. See [`Sim::own_clients`](crate::Sim::own_clients).
///
/// It dereferences to its host's [`Env`], with which it reaches the servers. So does the module [`net`](super::net).
pub struct Client<W> {
    env: Env<Host>,
    link: Rc<ProcessLink>,
    workload: PhantomData<fn() -> W>,
}

impl<W: Workload> Client<W> {
    /// Waits for the client's next operation. It comes some time after the previous one has ended.
    pub async fn next(&self) -> Operation<W> {
        let take = || self.link.inbox.borrow_mut().operations.pop_front();
        let (id, request) = self.link.wait(take).await;
        let open = OpenOperation {
            id,
            link: self.link.clone(),
            outcome: Outcome::Unknown("dropped by its client"),
        };
        Operation { open, request, workload: PhantomData }
    }
}

impl<W> Deref for Client<W> {
    type Target = Env<Host>;

    fn deref(&self) -> &Env<Host> {
        &self.env
    }
}

impl<W> fmt::Debug for Client<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("id", &self.env.id()).finish_non_exhaustive()
    }
}

/// An operation of the history that has been invoked. If it is dropped, or its client crashes, its outcome is unknown.
#[must_use = "an operation that is dropped has an unknown outcome"]
pub struct Operation<W> {
    open: OpenOperation,
    request: BoxedRequest,
    workload: PhantomData<fn() -> W>,
}

impl<W: Workload> Operation<W> {
    /// Returns what the client is to do.
    pub fn request(&self) -> &W::Request {
        self.request.get()
    }

    /// Records the outcome in the history: ok with a response, failed without any effect, or unknown.
    pub fn complete(mut self, outcome: Result<W::Response, Refusal>) {
        self.open.outcome = match outcome {
            Ok(response) => Outcome::Ok(BoxedValue::new(response)),
            Err(Refusal::Rejected) => Outcome::Failed("rejected"),
            Err(Refusal::Unknown) => Outcome::Unknown("indeterminate"),
        };
    }
}

impl<W> fmt::Debug for Operation<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operation").field("request", &self.request).finish_non_exhaustive()
    }
}

/// An operation that reports its outcome when it is dropped.
struct OpenOperation {
    id: RequestId,
    link: Rc<ProcessLink>,
    outcome: Outcome<BoxedValue>,
}

impl Drop for OpenOperation {
    fn drop(&mut self) {
        self.link.command(Command::Complete(self.id, self.outcome.clone()));
    }
}

/// Returns the role of the clients that run `client`.
pub(crate) fn client_role<W: Workload, F: Future<Output = HostResult> + 'static>(
    client: impl Fn(Client<W>) -> F + Send + Sync + 'static,
) -> RoleOptions {
    supervised_role(Arc::new(move |env| {
        Box::pin(client(Client { env, link: current_link(), workload: PhantomData }))
    }))
}

/// Returns the role of clients that run `session` again whenever it returns, as a process under a supervisor does.
fn supervised_role(
    session: Arc<dyn Fn(Env<Host>) -> Task<HostResult> + Send + Sync>,
) -> RoleOptions {
    role_of_program(ROLE, Purpose::Client, move |env| {
        let session = session.clone();
        Box::pin(async move {
            loop {
                let result = session(env.clone()).await.map_err(|error| error.to_string());
                match &result {
                    Ok(()) => env.note("has returned, and starts again"),
                    Err(error) => env.note(format_args!("starts again after an error: {error}")),
                }
                current_link().command(Command::EndSession(result));
                tokio::time::sleep(RESTART_DELAY).await;
            }
        })
    })
}
