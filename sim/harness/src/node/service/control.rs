//! The control of a run from async code, for scripts and administrative steps.

use std::{fmt, ops::Deref, rc::Rc, sync::Arc, time::Duration};

use sim_engine::{
    input::fault::FaultKind,
    platform::{site::ConfigValue, topology::NodeId},
    record::history::Outcome,
};

use super::{
    host::{Host, HostResult, Task, role_of_program},
    interface::{Env, current_link},
};
use crate::node::{
    boxed_spec::BoxedRequest,
    interface::{Node, Request, Response},
    link::{AdminTask, Command, ProcessLink, Slot},
    role::{Purpose, RoleOptions},
    view::Nodes,
};

/// The name of the role that takes the administrative steps.
const ADMIN_ROLE: &str = "admin";
/// The pause between two attempts at an administrative step.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The handle with which a [script](crate::Sim::script) or an [administrative step](crate::Role::on_add) drives a run.
///
/// It dereferences to the [`Env`] of its own host, which never crashes. A method takes hosts by name, such as `"broker2"`; by
/// role, such as `"broker"`; or by number. Its effect is in force when it returns, a microsecond later. A fault lasts until it is
/// undone or the run heals, and has no effect after that.
///
/// # Panics
///
/// Each method panics on a host that does not exist, and fails the run with the list of those that do.
#[derive(Clone)]
pub struct Control {
    env: Env<Host>,
    link: Rc<ProcessLink>,
}

/// Links.
impl Control {
    /// Drops all messages between two hosts, in both directions.
    pub async fn partition(&self, one: impl fmt::Display, other: impl fmt::Display) {
        self.apply(self.both_ways(&one, &other, cut).map(Command::BeginFault)).await;
    }

    /// Drops the messages in one direction.
    pub async fn partition_one_way(&self, from: impl fmt::Display, to: impl fmt::Display) {
        self.apply([Command::BeginFault(cut(self.hosts(&from), self.hosts(&to)))]).await;
    }

    /// Ends the partitions between two hosts, which must be named as they were then.
    pub async fn repair(&self, one: impl fmt::Display, other: impl fmt::Display) {
        self.apply(self.both_ways(&one, &other, cut).map(Command::EndFault)).await;
    }

    /// Holds back all messages between two hosts, those in flight included.
    pub async fn hold(&self, one: impl fmt::Display, other: impl fmt::Display) {
        self.apply(self.both_ways(&one, &other, FaultKind::Clog).map(Command::BeginFault)).await;
    }

    /// Delivers the messages that are held between two hosts, in order, and holds no more.
    pub async fn release(&self, one: impl fmt::Display, other: impl fmt::Display) {
        self.apply(self.both_ways(&one, &other, FaultKind::Clog).map(Command::EndFault)).await;
    }
}

/// Nodes.
impl Control {
    /// Cuts a host's power. It loses the records that are not synced, and its streams fall silent.
    pub async fn crash(&self, host: impl fmt::Display) {
        self.on_each(&host, |node| vec![Command::BeginFault(crash(node))]).await;
    }

    /// Like [`crash`](Self::crash), but the machine closes the streams of the process, and refuses new ones.
    pub async fn kill(&self, host: impl fmt::Display) {
        let faults = |node| [FaultKind::ProcessCrash(node), crash(node)];
        self.on_each(&host, |node| faults(node).map(Command::BeginFault).into()).await;
    }

    /// Starts a host that has crashed or been killed. If it is running, it is killed first.
    pub async fn restart(&self, host: impl fmt::Display) {
        let commands = |node| {
            let faults = [FaultKind::ProcessCrash(node), crash(node)];
            let begin = faults.clone().map(Command::BeginFault);
            begin.into_iter().chain(faults.map(Command::EndFault)).collect()
        };
        self.on_each(&host, commands).await;
    }

    /// Pauses a host, whose inputs then wait.
    pub async fn pause(&self, host: impl fmt::Display) {
        self.on_each(&host, |node| vec![Command::BeginFault(FaultKind::Pause(node))]).await;
    }

    /// Lets a paused host go on.
    pub async fn resume(&self, host: impl fmt::Display) {
        self.on_each(&host, |node| vec![Command::EndFault(FaultKind::Pause(node))]).await;
    }

    /// Starts a [spare](crate::Role::spares).
    pub async fn start(&self, host: impl fmt::Display) {
        self.on_each(&host, |node| vec![Command::Start(node)]).await;
    }

    /// Stops a host for good.
    pub async fn stop(&self, host: impl fmt::Display) {
        self.on_each(&host, |node| vec![Command::Stop(node)]).await;
    }

    /// Restarts a host with an empty disk.
    pub async fn wipe(&self, host: impl fmt::Display) {
        self.on_each(&host, |node| vec![Command::Wipe(node)]).await;
    }
}

/// Observation.
impl Control {
    /// Waits until a condition holds of the running nodes. It is tried after every instant in which something happens. If the
    /// script does not end in time, the failure gives `name`.
    pub async fn wait_until(&self, name: &str, mut holds: impl FnMut(Nodes<'_>) -> bool + 'static) {
        self.wait_for(name, move |nodes| holds(nodes).then_some(())).await;
    }

    /// Like [`wait_until`](Self::wait_until), until `find` returns a value, such as the number of the leader.
    pub async fn wait_for<T: 'static>(
        &self,
        name: &str,
        mut find: impl FnMut(Nodes<'_>) -> Option<T> + 'static,
    ) -> T {
        let result = Slot::default();
        let slot = result.clone();
        let probe =
            move |nodes: Nodes<'_>| find(nodes).map(|value| slot.set(Some(value))).is_some();

        self.link.command(Command::Wait(name.into(), Box::new(probe)));
        self.link.wait(|| result.take()).await
    }

    /// Sends a request to a host of the type `N`, as the harness's own clients do, and waits for its outcome or for the client
    /// timeout. The operation is part of the history, and is checked with it.
    pub async fn request<N: Node>(
        &self,
        host: impl fmt::Display,
        request: Request<N>,
    ) -> Outcome<Response<N>> {
        let outcome = Slot::default();
        let request = BoxedRequest::new::<N::Spec>(request);
        self.link.command(Command::Request(self.hosts(&host)[0], request, outcome.clone()));

        let outcome = self.link.wait(|| outcome.take()).await;
        outcome.map(|response| response.get::<Response<N>>().clone())
    }
}

impl Control {
    fn new(env: Env<Host>) -> Self {
        Self { env, link: current_link() }
    }

    fn hosts(&self, host: &dyn fmt::Display) -> Vec<NodeId> {
        let topology = &self.env.site().topology;
        let name = host.to_string();
        let number = name.parse().ok().filter(|node| topology.role_of(*node).is_some());
        match number.map_or_else(|| topology.resolve(&name), |node| Ok(node..=node)) {
            Ok(nodes) => nodes.collect(),
            Err(error) => panic!("{error}"),
        }
    }

    fn both_ways(
        &self,
        one: &dyn fmt::Display,
        other: &dyn fmt::Display,
        fault: fn(Vec<NodeId>, Vec<NodeId>) -> FaultKind,
    ) -> [FaultKind; 2] {
        let one = self.hosts(one);
        let other = self.hosts(other);
        [fault(one.clone(), other.clone()), fault(other, one)]
    }

    async fn on_each(&self, host: &dyn fmt::Display, commands: impl Fn(NodeId) -> Vec<Command>) {
        let nodes = self.hosts(host);
        assert!(
            !nodes.contains(&self.env.id()),
            "a script cannot stop, pause or start its own host"
        );
        self.apply(nodes.into_iter().flat_map(commands)).await;
    }

    async fn apply(&self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            self.link.command(command);
        }

        // The run takes commands in order, so the acknowledgement shows that the others are in force.
        let acknowledgement = Slot::default();
        self.link.command(Command::Acknowledge(acknowledgement.clone()));
        self.link.wait(|| acknowledgement.take()).await;
    }
}

fn cut(from: Vec<NodeId>, to: Vec<NodeId>) -> FaultKind {
    FaultKind::OneWay(from, to)
}

fn crash(node: NodeId) -> FaultKind {
    FaultKind::Crash(vec![node])
}

impl Deref for Control {
    type Target = Env<Host>;

    fn deref(&self) -> &Env<Host> {
        &self.env
    }
}

impl fmt::Debug for Control {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Control").field("id", &self.env.id()).finish_non_exhaustive()
    }
}

/// Returns the role of the host that runs `script`.
pub(crate) fn script_role<F: Future<Output = HostResult> + 'static>(
    name: &str,
    script: impl Fn(Control) -> F + Send + Sync + 'static,
) -> RoleOptions {
    let script = Arc::new(script);
    role_of_program(name, Purpose::Script, move |env| {
        let script = script.clone();
        Box::pin(async move {
            let result = script(Control::new(env)).await;
            current_link().command(Command::EndScript(result.map_err(|error| error.to_string())));
        })
    })
}

/// The test's code for one kind of administrative step.
struct Handler(Box<dyn Fn(Control, u32) -> Task<HostResult> + Send + Sync>);

pub(crate) fn admin_handler<F: Future<Output = HostResult> + 'static>(
    step: impl Fn(Control, u32) -> F + Send + Sync + 'static,
) -> ConfigValue {
    Arc::new(Handler(Box::new(move |control, argument| Box::pin(step(control, argument)))))
}

/// Returns the role of the host that takes the administrative steps.
pub(crate) fn admin_role() -> RoleOptions {
    role_of_program(ADMIN_ROLE, Purpose::Admin, |env| {
        Box::pin(async move {
            let control = Control::new(env);
            loop {
                let task =
                    control.link.wait(|| control.link.inbox.borrow_mut().admin_task.take()).await;
                take_step(&control, task).await;
            }
        })
    })
}

/// Attempts a step until it succeeds.
async fn take_step(control: &Control, AdminTask { handler, argument, timeout }: AdminTask) {
    let Handler(handler) = handler.downcast_ref().expect("`admin_handler` makes every handler");
    loop {
        let error = match tokio::time::timeout(timeout, handler(control.clone(), argument)).await {
            Ok(Ok(())) => return control.link.command(Command::EndStep(Ok(()))),
            Ok(Err(error)) => error.to_string(),
            Err(_) => {
                format!("an attempt took more than {timeout:?}, or four times `client_timeout`")
            }
        };

        control.note(format_args!("tries again after an error: {error}"));
        control.link.command(Command::EndStep(Err(error)));
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
