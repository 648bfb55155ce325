//! The link between a run and the code inside it that the typed [`Io`](super::interface::Io) cannot carry: fault points, messages
//! to other types of node, and the commands of clients and scripts.

#![cfg_attr(
    not(feature = "async"),
    allow(dead_code, reason = "clients and scripts are async code")
)]

use std::{
    any::Any,
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    rc::Rc,
    task::{Poll, Waker},
    time::Duration,
};

use sim_engine::{
    disk::volume::Volume,
    input::fault::FaultKind,
    platform::{
        fs::path::set_volume_of_step, limits::MAX_EFFECTS, site::ConfigValue, topology::NodeId,
    },
    record::{cpu_time::Phase, history::Outcome},
};

use super::{
    boxed_node::BoxedMessage,
    boxed_spec::{BoxedRequest, BoxedValue},
    context::RequestId,
    fault_points::FaultPoints,
    task::{Instruction, TaskId},
    view::Nodes,
};

/// The number of unread messages that a client or a script holds. Later ones are dropped.
const MAX_UNREAD: usize = 10_000;

/// Ends the process of the current node after this step, as a real one ends when its disk fails. The node restarts soon after.
///
/// Its files stay as after a kill, and the messages and replies of this step are still sent. A panic fails the run instead.
/// Outside the step of a simulated node, and under `Model`, this does nothing.
///
/// ```
/// if harness::fs::write("state", "1").is_err() {
///     harness::exit();
/// }
/// ```
pub fn exit() {
    if let Some(process) = ProcessLink::current() {
        process.has_exited.set(true);
    }
}

/// Returns whether the code under test should take a rare but legal path here.
///
/// Such a path may return an error that can occur, wait longer, or use a tiny buffer. The call is a *fault point*, and
/// `name` identifies it. This is `BUGGIFY` of FoundationDB.
///
/// Each run enables about half of the names, and an enabled one is true in 5 to 50% of its calls until the faults heal.
/// Shrinking disables the names that a failure does not need, and a pass lists those that never fired. Outside the step
/// of a simulated node, and under `Model`, it is false.
///
/// # Examples
///
/// This counter sheds load. No simulated client would overload it, so a fault point makes the path run.
///
/// ```
/// use harness::{
///     Input, Io, NoMessage, Node, Sim, buggify,
///     specs::{Counter, CounterRequest},
/// };
///
/// # struct Server {
/// #     count: u64,
/// # }
/// #
/// impl Node for Server {
/// #   type Message = NoMessage;
/// #   type Record = ();
/// #   type Spec = Counter;
/// #
/// #   fn start(_: &mut Io<Self>, recovered: Vec<()>) -> Self {
/// #       Self { count: recovered.len() as u64 }
/// #   }
/// #
///     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
///         let Input::Request(id, request) = input else { return };
///         if buggify("overloaded") {
///             io.sometimes("a request is shed", true);
///             return io.reject(id);
///         }
///
///         if request == CounterRequest::Increment {
///             self.count += 1;
///             io.append(());
///         }
///         io.reply_after_sync(id, self.count);
///     }
/// }
///
/// // The sweep fails unless some run takes the rare path.
/// Sim::<Server>::new().reaches("a request is shed").seeds(20).check();
///
/// // Outside a simulation, no point fires.
/// assert!(!buggify("overloaded"));
/// ```
pub fn buggify(name: &'static str) -> bool {
    let Some(process) = ProcessLink::current() else { return false };
    let fires = process.run.fault_points.borrow_mut().fires(name);

    let mut fired = process.fired.borrow_mut();
    if fires && !fired.contains(&name) {
        fired.push(name);
    }
    fires
}

/// A place for the result of a command.
pub(crate) type Slot<T> = Rc<Cell<Option<T>>>;

/// A condition that a script waits for. It returns true when it is done.
pub(crate) type Probe = Box<dyn FnMut(Nodes<'_>) -> bool>;

/// A request to the run from a client, a script or an administrative step.
pub(crate) enum Command {
    /// Records the outcome of a client's operation.
    Complete(RequestId, Outcome<BoxedValue>),
    /// Reports that a client's function has returned.
    EndSession(Result<(), String>),
    Request(NodeId, BoxedRequest, Slot<Outcome<BoxedValue>>),
    BeginFault(FaultKind),
    EndFault(FaultKind),
    Start(NodeId),
    Stop(NodeId),
    Wipe(NodeId),
    /// Waits for the condition with this name.
    Wait(String, Probe),
    /// Reports an attempt at the current administrative step.
    EndStep(Result<(), String>),
    EndScript(Result<(), String>),
    /// Reports that a task has ended.
    EndTask(TaskId, Result<(), String>),
    /// Reports that all earlier commands have been applied.
    Acknowledge(Slot<()>),
}

/// What a node leaves unchecked if the run ends after its latest step.
pub struct FinalGap {
    /// Its description.
    pub text: String,
    /// Whether the node may hold back a failure, so that the sweep has no verdict.
    pub may_hide_failure: bool,
}

/// The state that the processes of a run share with it.
#[derive(Default)]
pub(crate) struct RunLink {
    pub(crate) fault_points: RefCell<FaultPoints>,
    /// The commands that the run has yet to apply, each with its sender.
    pub(crate) commands: RefCell<Vec<(NodeId, Command)>>,
    /// The nodes' own texts for the requests that have not succeeded.
    pub(crate) errors: RefCell<BTreeMap<RequestId, String>>,
    /// The node to which each redirected request has last been sent.
    pub(crate) redirections: RefCell<BTreeMap<RequestId, NodeId>>,
    /// The last words of the programs that exit whenever they restart.
    pub(crate) failed_restarts: RefCell<BTreeMap<NodeId, String>>,
    /// What each node leaves unchecked if the run ends now.
    pub(crate) final_gaps: RefCell<BTreeMap<NodeId, FinalGap>>,
    /// The first limit of the simulation that has made a call of a program fail.
    pub(crate) reached_limit: RefCell<Option<String>>,
    /// Whether the run waits for its nodes to become ready.
    pub(crate) is_starting: Cell<bool>,
    /// Whether the workload's clients close a connection after its reply.
    pub(crate) closes_connections: Cell<bool>,
    pub(crate) phase: Cell<Phase>,
    /// The work of the programs so far, in system calls.
    pub(crate) cost: Cell<u64>,
    /// The values that the guests of all nodes share.
    pub(crate) guest_memory: RefCell<Vec<Rc<dyn Any>>>,
}

/// An administrative step for the test's code.
pub(crate) struct AdminTask {
    pub(crate) handler: ConfigValue,
    /// The node, or the number that the plan has drawn for the step.
    pub(crate) argument: u32,
    /// The time limit of one attempt.
    pub(crate) timeout: Duration,
}

/// The inputs of a client or a script that it has not taken yet.
#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) operations: VecDeque<(RequestId, BoxedRequest)>,
    pub(crate) messages: VecDeque<(NodeId, BoxedMessage)>,
    pub(crate) admin_task: Option<AdminTask>,
    pub(crate) instructions: VecDeque<Instruction>,
}

/// The link of one process.
pub(crate) struct ProcessLink {
    node: NodeId,
    pub(super) run: Rc<RunLink>,
    pub(crate) volume: Rc<Volume>,
    pub(crate) inbox: RefCell<Inbox>,
    /// The messages of this step to other types of node.
    pub(super) outbox: RefCell<Vec<(NodeId, BoxedMessage)>>,
    /// The fault points that have fired in this step.
    pub(crate) fired: RefCell<Vec<&'static str>>,
    /// Whether the process ends after this step.
    pub(super) has_exited: Cell<bool>,
    waiters: RefCell<Vec<Waker>>,
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<ProcessLink>>> = const { RefCell::new(None) };
}

/// The time during which a process is the current one of its thread.
pub(super) struct Entered(());

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(None);
        set_volume_of_step(None);
    }
}

impl ProcessLink {
    pub(crate) fn new(node: NodeId, run: Rc<RunLink>, volume: Volume) -> Rc<Self> {
        Rc::new(Self {
            node,
            run,
            volume: Rc::new(volume),
            inbox: RefCell::default(),
            outbox: RefCell::default(),
            fired: RefCell::default(),
            has_exited: Cell::default(),
            waiters: RefCell::default(),
        })
    }

    /// Returns the process that takes a step on this thread, if any.
    pub(crate) fn current() -> Option<Rc<Self>> {
        CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
    }

    pub(super) fn enter(self: &Rc<Self>) -> Entered {
        CURRENT.set(Some(self.clone()));
        set_volume_of_step(Some(self.volume.clone()));
        Entered(())
    }

    pub(crate) fn send(&self, to: NodeId, message: BoxedMessage) {
        let mut outbox = self.outbox.borrow_mut();
        assert!(
            (outbox.len() as u64) < MAX_EFFECTS,
            "more than {MAX_EFFECTS} messages in one step"
        );
        if !self.volume.has_struck() {
            outbox.push((to, message));
        }
    }

    pub(super) fn receive(&self, from: NodeId, message: BoxedMessage) {
        let mut inbox = self.inbox.borrow_mut();
        if inbox.messages.len() < MAX_UNREAD {
            inbox.messages.push_back((from, message));
        }
    }

    pub(crate) fn command(&self, command: Command) {
        if !self.volume.has_struck() {
            self.run.commands.borrow_mut().push((self.node, command));
        }
    }

    /// Waits until `take` returns a value. It is tried again whenever the run has something for this process.
    pub(crate) async fn wait<T>(&self, mut take: impl FnMut() -> Option<T>) -> T {
        poll_fn(|context| {
            if let Some(value) = take() {
                return Poll::Ready(value);
            }

            let mut waiters = self.waiters.borrow_mut();
            if !waiters.iter().any(|waiter| waiter.will_wake(context.waker())) {
                waiters.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await
    }

    pub(crate) fn wake_waiters(&self) {
        for waiter in self.waiters.take() {
            waiter.wake();
        }
    }
}
