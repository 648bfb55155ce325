//! The system under test: a program that runs on several nodes, and its clients.
//!
//! A node takes one input at a time, and acts only through its [`Io`]. Any other access to the environment (time,
//! randomness, threads) makes runs nondeterministic.

use std::{any::Any, cell::RefCell, fmt::Debug, hash::Hash, rc::Rc};

use derive_where::derive_where;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    disk::{Disk, volume::Volume},
    input::{
        plan::{CodeSite, Conditions, Plan, ThreadSites},
        scenario::{Action, Scenario, Setup},
    },
    interface::{
        ideal_journal::Journal,
        journal::{OpenError, Opened},
        segment::SegmentSummary,
    },
    record::{
        history::{Outcome, RecordedOperation},
        tally::Tally,
    },
};

/// The system under test. Nodes are numbered from 1, and displayed as n1, n2, …
#[diagnostic::on_unimplemented(
    note = "a `Node` needs no `System`: it takes `harness::Io`, not the `Io` of `low_level`"
)]
pub trait System: Sized + 'static {
    /// Whether a node must reply to each operation exactly once. If true, a duplicate or missing reply is a violation;
    /// otherwise both are ignored.
    const ANSWERS_ONCE: bool = false;

    /// Whether to check, right after some fsyncs of the system's own journal, what a power failure would leave. The
    /// harness then also calls [`System::open_journal`] on copies of the disk.
    const AUDITS_FSYNCS: bool = false;

    /// Whether each journal entry is an event of the log, so that the determinism check covers it.
    #[doc(hidden)]
    const LOGS_ENTRIES: bool = false;

    /// The cluster configuration, as stored in scenarios.
    type Setup: Setup;
    /// The arguments that a process starts with.
    type Birth: Clone;
    /// The state of a running node.
    type Node;
    /// A message between nodes.
    type Message: Clone + Debug + Hash;
    /// The identifier of a node's timer.
    type Timer: Clone + Debug + Hash + Ord;
    /// An entry of a node's journal (write-ahead log).
    type Entry: Clone + Debug;
    /// A client operation, as stored in scenarios.
    type Action: Action;
    /// A client request, as a node receives it. [`System::ask`] builds it from an action.
    type Ask: Clone + Debug;
    /// A node's reply to a request.
    type Reply: Clone + Debug + Hash;
    /// The client-visible result of a successful operation. [`System::outcome`] derives it from a reply.
    type Answer: Clone + Debug;
    /// The session state that a client keeps between operations.
    type Client;
    /// An administrative operation, as stored in scenarios.
    type Wish: crate::input::scenario::AdminOperation
        + Clone
        + Debug
        + PartialEq
        + Serialize
        + DeserializeOwned;
    /// An administrative request, as a node receives it from the operator.
    type Change: Clone + Debug + Hash;

    /// Starts node number `node`. `recovered` holds the entries recovered from its journal.
    fn start(
        setup: &Self::Setup,
        node: u32,
        birth: Self::Birth,
        recovered: Vec<Self::Entry>,
        io: Io<Self>,
    ) -> Self::Node;

    /// Like [`System::LOGS_ENTRIES`], for a system in which that depends on the cluster.
    #[doc(hidden)]
    fn logs_entries(setup: &Self::Setup) -> bool {
        let _ = setup;
        Self::LOGS_ENTRIES
    }

    /// Opens the system's own journal implementation on the host's disk, instead of the harness's built-in journal.
    /// Called only if [`Setup::disks`] returns `Some`.
    ///
    /// # Errors
    ///
    /// Fails if the disk fails or the journal is corrupt.
    fn open_journal(
        setup: &Self::Setup,
        node: u32,
        disk: Disk,
        tally: &mut Tally,
    ) -> Result<Opened<Self::Entry>, OpenError<Self::Entry>> {
        let _ = (setup, node, disk, tally);
        unreachable!("a system with disks must implement open_journal")
    }

    /// Returns whether the entries recovered from a node's own journal (`found`) are equivalent to those `appended`,
    /// some of which compaction may have removed.
    fn says_the_same(found: &[Self::Entry], appended: &[Self::Entry]) -> bool {
        let _ = (found, appended);
        true
    }

    /// Returns the approximate number of live bytes in a node's own journal.
    fn live(node: &Self::Node) -> u64 {
        let _ = node;
        0
    }

    /// Compacts a node's own journal: the node re-appends those of `entries` that are still live.
    fn append_again(node: &Self::Node, entries: Vec<Self::Entry>) {
        let _ = (node, entries);
    }

    /// Handles one input. A panic counts as an invariant violation.
    fn step(node: &mut Self::Node, input: Input<Self>, io: &Io<Self>);

    /// Handles the reset of the connection to `peer`, under [`Plan::with_ordered_links`]. Messages that either end sent
    /// before this call may be lost.
    fn disconnected(node: &mut Self::Node, peer: u32, io: &Io<Self>) {
        let _ = (node, peer, io);
    }

    /// Returns the timer on which a node only looks at its conditions, if there is one.
    #[doc(hidden)]
    fn wake_timer() -> Option<Self::Timer> {
        None
    }

    /// Returns whether a node has a kernel that goes on while its process is paused. Such a system has a wake timer.
    #[doc(hidden)]
    fn has_live_kernel(node: &Self::Node) -> bool {
        let _ = node;
        false
    }

    /// Returns whether a message is a packet of TCP or UDP, which a kernel takes.
    #[doc(hidden)]
    fn is_packet(message: &Self::Message) -> bool {
        let _ = message;
        false
    }

    /// Summarizes a message, if it is a segment of a stream.
    #[doc(hidden)]
    fn summarize_segment(message: &Self::Message) -> Option<SegmentSummary> {
        let _ = message;
        None
    }

    /// Returns the messages that the kernel of a live machine sends when the process dies, each with its receiver.
    #[doc(hidden)]
    fn closing_segments(node: &mut Self::Node) -> Vec<(u32, Self::Message)> {
        let _ = node;
        Vec::new()
    }

    /// Returns the response to a message from the kernel of a live machine whose process has died.
    #[doc(hidden)]
    fn refuse_segment(message: &Self::Message) -> Option<Self::Message> {
        let _ = message;
        None
    }

    /// Returns the messages that reset the stream of a segment: one for its receiver, and one for its sender.
    #[doc(hidden)]
    fn reset_segments(message: &Self::Message) -> Option<[Self::Message; 2]> {
        let _ = message;
        None
    }

    /// Handles a periodic tick, on which a node can read its clocks even while it is idle.
    fn look(node: &mut Self::Node) {
        let _ = node;
    }

    /// Returns the interval between ticks ([`System::look`]) in microseconds, or `None` for no ticks.
    fn look_every_us(setup: &Self::Setup) -> Option<u64> {
        let _ = setup;
        None
    }

    /// Asserts a node's internal invariants, and panics if one is violated. Called once the cluster has converged.
    fn check(node: &Self::Node) {
        let _ = node;
    }

    /// Returns whether this message is withheld from the scenario's [stale](Scenario::stale) node.
    fn is_news(message: &Self::Message) -> bool {
        let _ = message;
        false
    }

    /// Returns whether this message may appear in a story (a failure trace).
    fn is_told(message: &Self::Message) -> bool {
        let _ = message;
        true
    }

    /// Formats a message for the event log.
    fn show_message(message: &Self::Message) -> String {
        format!("{message:?}")
    }

    /// Formats a journal entry for stories and reports. The default is its `Debug` output, cut to 160 characters.
    fn show_entry(entry: &Self::Entry) -> String {
        crate::util::text::truncated(format!("{entry:?}"))
    }

    /// Formats a timer for the event log.
    fn show_timer(timer: &Self::Timer) -> String {
        format!("{timer:?}")
    }

    /// Formats a reply for the event log.
    fn show_reply(reply: &Self::Reply) -> String {
        format!("{reply:?}")
    }

    /// Returns the name by which scripts refer to a message.
    fn message_name(message: &Self::Message) -> String {
        Self::show_message(message)
    }

    /// Returns the name by which scripts refer to a timer.
    fn timer_name(timer: &Self::Timer) -> String {
        Self::show_timer(timer)
    }

    /// Returns the client timeout, in microseconds.
    fn patience_us(setup: &Self::Setup) -> u64;

    /// Creates the session state of a new client.
    fn client(setup: &Self::Setup) -> Self::Client;

    /// Builds the request that a client sends to a running node. `ticket` is the operation's unique id, so it can also
    /// identify the requester. `client` is `None` for the auditor, which sends the final requests after convergence and
    /// has no session state.
    fn ask(
        client: Option<&mut Self::Client>,
        ticket: u64,
        action: &Self::Action,
        node: &Self::Node,
        tally: &mut Tally,
    ) -> Self::Ask;

    /// Interprets a reply as the outcome of `operation`.
    fn outcome(
        client: Option<&Self::Client>,
        operation: &RecordedOperationOf<Self>,
        reply: Self::Reply,
        node: Option<&Self::Node>,
    ) -> Outcome<Self::Answer>;

    /// Updates a client's session state when one of its operations ends.
    fn ended(client: &mut Self::Client, ticket: u64, operation: &RecordedOperationOf<Self>) {
        let _ = (client, ticket, operation);
    }

    /// Handles a reply that arrives after its client has timed out.
    fn came_too_late(outcome: &Outcome<Self::Answer>, tally: &mut Tally) {
        let _ = (outcome, tally);
    }

    /// Prepares a failed action of the auditor for a retry.
    fn again(action: &mut Self::Action) {
        let _ = action;
    }
}

/// The scenario type of the system `S`.
pub type ScenarioOf<S> = Scenario<<S as System>::Setup, <S as System>::Action, <S as System>::Wish>;

/// The plan type of the system `S`.
pub type PlanOf<S> = Plan<<S as System>::Setup, <S as System>::Action, <S as System>::Wish>;

/// An operation in a history of the system `S`.
pub type RecordedOperationOf<S> = RecordedOperation<<S as System>::Action, <S as System>::Answer>;

/// An input to a node.
#[derive_where(Clone, Debug)]
pub enum Input<S: System> {
    /// A message from another node: the sender, and the message.
    Message(u32, S::Message),
    /// A client request: the operation's id (its *ticket*), and the request.
    Ask(u64, S::Ask),
    /// A timer that has fired.
    Timer(S::Timer),
    /// A completed fsync: the number of journal entries that are now durable.
    Durable(u64),
    /// An administrative request from the operator.
    Change(S::Change),
}

/// The outputs of one step of a node.
#[derive_where(Clone, Debug, Default)]
pub struct Effects<S: System> {
    /// The entries appended to the journal.
    pub entries: Vec<S::Entry>,
    /// The timers set, each with its delay in microseconds.
    pub timers: Vec<(S::Timer, u64)>,
    /// The names of the rare paths that the node counted with [`Io::note`].
    pub notes: Vec<&'static str>,
    /// The messages sent, each with its receiver.
    pub messages: Vec<(u32, S::Message)>,
    /// The replies to clients, each with its operation's ticket.
    pub replies: Vec<(u64, S::Reply)>,
}

/// State shared between a node's [`Io`] and its host: the step's clock readings, the journal and the effects.
#[derive_where(Default)]
pub struct Shared<S: System> {
    pub now_us: u64,
    pub uptime_us: u64,
    /// The time of the run at which the process started.
    pub started_us: u64,
    pub(crate) journal: Journal<S::Entry>,
    /// The step's effects, except for its entries, which are in `journal`.
    pub effects: Box<Effects<S>>,
    pub(crate) tuning: Option<Rc<dyn Any>>,
    pub conditions: Conditions,
    pub listed_stalls: Vec<String>,
    pub thread_sites: ThreadSites,
    /// The host's files, if the system has any.
    pub volume: Option<Volume>,
    /// The sites that the node itself reports for this step.
    pub marks: Vec<CodeSite>,
    /// Whether the process has ended by itself in this step.
    pub has_exited: bool,
}

impl<S: System> Shared<S> {
    /// Sets the time of the run, for the host's files.
    pub fn set_time(&self, at: u64) {
        if let Some(volume) = &self.volume {
            volume.set_time(at);
        }
    }
}

/// A node's interface to its environment: clocks, timers, journal and network.
#[derive_where(Clone, Default)]
pub struct Io<S: System>(pub Rc<RefCell<Shared<S>>>);

impl<S: System> Io<S> {
    /// Returns the value that [`Run::tune`](crate::low_level::run::Run::tune) has set, if it has this type.
    pub fn tuning<T: Any>(&self) -> Option<Rc<T>> {
        self.0.borrow().tuning.clone()?.downcast().ok()
    }

    /// The wall clock, in microseconds since the Unix epoch. It does not move within a step.
    pub fn now_us(&self) -> u64 {
        self.0.borrow().now_us
    }

    /// The monotonic clock, in microseconds since the node started. It does not move within a step.
    pub fn uptime_us(&self) -> u64 {
        self.0.borrow().uptime_us
    }

    /// Sets a timer that fires as an [`Input::Timer`] after `after_us` microseconds. Equal timers are not merged: each
    /// one fires. A crash cancels all timers.
    pub fn set_timer(&self, timer: S::Timer, after_us: u64) {
        self.0.borrow_mut().effects.timers.push((timer, after_us));
    }

    /// Appends an entry to the journal, and returns its 1-based position, which counts entries from before a restart.
    /// The entry is durable once [`Input::Durable`] reports that position or a later one; any output that depends on
    /// the entry must wait until then.
    pub fn append(&self, entry: S::Entry) -> u64 {
        self.0.borrow_mut().journal.append(entry)
    }

    /// Returns the number of entries in the journal, durable or not.
    pub fn appended(&self) -> usize {
        self.0.borrow().journal.len()
    }

    /// Returns the number of durable entries in the journal.
    pub fn durable(&self) -> u64 {
        self.0.borrow().journal.durable()
    }

    /// Increments the coverage counter of a rare code path.
    pub fn note(&self, name: &'static str) {
        self.0.borrow_mut().effects.notes.push(name);
    }

    /// Sends a message. A message to the node itself crosses the network like any other.
    pub fn send(&self, to: u32, message: S::Message) {
        self.0.borrow_mut().effects.messages.push((to, message));
    }

    /// Sends several messages, in order.
    pub fn send_all(&self, messages: impl Iterator<Item = (u32, S::Message)>) {
        self.0.borrow_mut().effects.messages.extend(messages);
    }

    /// Replies to the client operation with this ticket.
    pub fn answer(&self, ticket: u64, reply: S::Reply) {
        self.0.borrow_mut().effects.replies.push((ticket, reply));
    }
}
