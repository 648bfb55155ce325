//! The interface between a node and the harness: the [`Node`] trait, its inputs, and the [`Io`] through which it acts.

use std::{
    any::Any,
    fmt::{Debug, Display},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

use derive_where::derive_where;
use sim_engine::{
    check::spec::Spec,
    interface::segment::SegmentSummary,
    platform::{
        kernel::{Clocks, Messages, Signal, Usage},
        topology::NodeId,
    },
    util::random::Random,
};

use super::{
    boxed_spec::BoxedValue,
    context::{Context, Outgoing, RequestId},
};

/// The requests that the node `N` serves.
pub type Request<N> = <<N as Node>::Spec as Spec>::Request;
/// The responses of the node `N`.
pub type Response<N> = <<N as Node>::Spec as Spec>::Response;

/// One node of the system under test: a state machine that takes one input at a time.
///
/// The harness [starts](Self::start) each node of a cluster, and then calls [`step`](Self::step) with every request,
/// message, timer and completed fsync. A crash drops the node, and starts a new one with the records that survived in
/// its log. The harness checks the responses that clients got against the node's [`Spec`](Self::Spec).
///
/// A node must act only through its [`Io`] and the files of [`fs`](crate::fs). Threads make runs irreproducible, which
/// [`Sim`](crate::Sim) reports as a failure. Without [hooks](crate::Sim::hooks), so do the system clock, `thread_rng` and the
/// iteration order of std's `HashMap`. A panic is a failure too, so assertions inside the node are checked.
///
/// # Examples
///
/// A counter on a primary and a backup. The primary orders the requests, and answers once both have the count on disk.
///
/// ```
/// use harness::{
///     Input, Io, Node, NodeId, RequestId, Sim,
///     specs::{Counter, CounterRequest},
/// };
///
/// const PRIMARY: NodeId = 1;
/// const BACKUP: NodeId = 2;
///
/// #[derive(Clone, Debug)]
/// enum Message {
///     Store { request: RequestId, count: u64 },
///     Stored { request: RequestId, count: u64 },
/// }
///
/// struct Replica {
///     count: u64,
/// }
///
/// impl Node for Replica {
///     type Message = Message;
///     type Record = u64;
///     type Spec = Counter;
///
///     fn start(_: &mut Io<Self>, recovered: Vec<u64>) -> Self {
///         Self { count: recovered.last().copied().unwrap_or(0) }
///     }
///
///     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
///         match input {
///             Input::Request(request, _) if io.id() != PRIMARY => io.reject(request),
///             Input::Request(request, kind) => {
///                 if kind == CounterRequest::Increment {
///                     self.count += 1;
///                     io.append(self.count);
///                 }
///                 io.send_after_sync(BACKUP, Message::Store { request, count: self.count });
///             }
///             Input::Message(_, Message::Store { request, count }) => {
///                 // The network reorders and duplicates messages, so this count may be an old one.
///                 if count > self.count {
///                     self.count = count;
///                     io.append(count);
///                 }
///                 io.send_after_sync(PRIMARY, Message::Stored { request, count });
///             }
///             Input::Message(_, Message::Stored { request, count }) => io.reply(request, count),
///             Input::Timer(_) | Input::Synced(_) => {}
///         }
///     }
/// }
///
/// // This panics unless every run is linearizable, and the cluster serves again once its faults have healed.
/// Sim::<Replica>::new().nodes(2..=2).seeds(20).check();
/// ```
///
/// The compiler rejects a type that lacks a trait where the node names it:
///
/// ```compile_fail,E0277
/// # use harness::{Input, Io, Node};
/// #[derive(Clone)] // `Debug` is missing
/// struct Ping;
///
/// struct Server;
///
/// impl Node for Server {
///     type Message = Ping;
///     type Record = ();
///     type Spec = ();
///     # fn start(_: &mut Io<Self>, _: Vec<()>) -> Self { Self }
///     # fn step(&mut self, _: Input<Self>, _: &mut Io<Self>) {}
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a node that the harness can run",
    note = "implement `harness::Node`, or wrap a `Service` in `Async` for `Sim` and in `Replayed` for `Model`"
)]
pub trait Node: Sized + 'static {
    /// A message between nodes. Its `Debug` output goes into the event log, so it must be deterministic.
    type Message: Clone + Debug;
    /// A record of the node's write-ahead log. Use `()` if the node persists nothing.
    type Record: Clone + Debug;
    /// The sequential specification that the system implements, such as [`specs::Kv`](crate::specs::Kv). Use `()` if it
    /// has no clients.
    type Spec: Spec;

    /// Starts the node, initially and after each crash. `recovered` holds the records that were durable, oldest first.
    fn start(io: &mut Io<Self>, recovered: Vec<Self::Record>) -> Self;

    /// Handles one input.
    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>);

    /// Handles the reset of the connection to `peer`, under [`Sim::ordered_links`](crate::Sim::ordered_links). Messages that
    /// either end sent before this call may be lost. The next one reconnects. By default it does nothing.
    fn disconnected(&mut self, peer: NodeId, io: &mut Io<Self>) {
        let _ = (peer, io);
    }

    /// Returns a few words on the node's state, such as its role and term. Stories and reports show each change. By
    /// default there is none.
    fn status(&self) -> Option<String> {
        None
    }

    /// Describes a message for stories and reports, by default with `Debug`. Return `None` to omit it from stories, for
    /// example if it is a heartbeat.
    fn describe(message: &Self::Message) -> Option<String> {
        Some(format!("{message:?}"))
    }

    /// Whether the `Debug` output of each record goes into the event log, as that of a message does.
    #[doc(hidden)]
    const LOGS_RECORDS: bool = false;

    /// The node's sockets and clock, if it is an async service.
    #[doc(hidden)]
    const KERNEL: Option<Kernel<Self>> = None;

    /// Checks that this build can run the node, before any run.
    #[doc(hidden)]
    fn check_build() -> Result<(), String> {
        Ok(())
    }
}

/// The functions through which the engine reaches the kernel of the node type `N`.
pub struct Kernel<N: Node> {
    /// Summarizes a message, if it is a segment of a stream.
    pub(crate) summarize: fn(&N::Message) -> Option<SegmentSummary>,
    /// Returns the response to a message from a machine whose process has died.
    pub(super) refuse: fn(&N::Message) -> Option<N::Message>,
    /// Returns the segments that reset the stream of a message.
    pub(super) resets: fn(&N::Message) -> Option<[N::Message; 2]>,
    /// Converts a message to a form that does not depend on the type of the service, if it has one.
    pub(super) export: fn(&N::Message) -> Option<Box<dyn Any>>,
    pub(super) signal: fn(&mut N, Signal, &mut Io<N>),
    /// Closes the streams of a process that dies, and returns the segments that this sends.
    pub(super) close_streams: fn(&mut N) -> Messages<N::Message>,
    /// Sets the clocks that the test's callbacks see.
    pub(super) set_clocks: fn(&N, Clocks),
    /// Returns what the process has used. It takes no step afterwards.
    pub(crate) final_usage: fn(&N) -> Usage,
    /// Returns whether the process has finished starting.
    pub(crate) is_ready: fn(&N) -> bool,
    /// Releases the threads of a process, and leaks the rest.
    pub(super) leak: fn(N),
}

/// An event that a node handles in one [`step`](Node::step).
///
/// Requests come from the simulated clients, and messages from nodes. Timers and fsyncs follow from the node's own
/// calls of [`Io::set_timer`] and [`Io::append`]. A node may ignore any input.
///
/// # Examples
///
/// This counter logs a record for each increment, so its value is a position in the log. It takes an increment in one
/// step and answers it in a later one, as [`Io::reply_after_sync`] would.
///
/// ```
/// use harness::{
///     Input, Io, NoMessage, Node, RequestId, Sim,
///     specs::{Counter, CounterRequest},
/// };
///
/// struct Server {
///     /// The increments that are not yet durable, each with its response.
///     waiting: Vec<(RequestId, u64)>,
/// }
///
/// impl Node for Server {
/// #   type Message = NoMessage;
/// #   type Record = ();
/// #   type Spec = Counter;
/// #
/// #   fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
/// #       Self { waiting: Vec::new() }
/// #   }
/// #
///     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
///         match input {
///             Input::Request(id, CounterRequest::Increment) => {
///                 let count = io.append(());
///                 self.waiting.push((id, count));
///             }
///             // A read sees only the increments that no crash can undo.
///             Input::Request(id, CounterRequest::Read) => io.reply(id, io.synced()),
///             Input::Synced(position) => {
///                 for (id, count) in self.waiting.extract_if(.., |(_, count)| *count <= position) {
///                     io.reply(id, count);
///                 }
///             }
///             Input::Message(..) | Input::Timer(_) => {}
///         }
///     }
/// }
///
/// Sim::<Server>::new().seeds(20).check();
/// ```
#[derive_where(Clone, Debug)]
pub enum Input<N: Node> {
    /// A client request. Answer it, now or in a later step, with [`Io::reply`] or [`Io::reject`]. If the node does neither,
    /// the client times out, and the request may or may not have taken effect.
    Request(RequestId, Request<N>),
    /// A message, and its sender.
    Message(NodeId, N::Message),
    /// A timer has fired. This is the tag that was passed to [`Io::set_timer`].
    Timer(u64),
    /// An fsync has completed: all records up to this position, as [`Io::append`] returned it, are durable.
    Synced(u64),
}

/// A node's access to its environment: the network, clients, its log, clocks, timers and random numbers.
///
/// No call blocks. Messages and replies leave when the step ends, and timers and fsyncs return as a later [`Input`].
///
/// | To | Call |
/// | --- | --- |
/// | Find the other nodes | [`id`](Self::id), [`nodes`](Self::nodes), [`majority`](Self::majority), [`nodes_of`](Self::nodes_of) |
/// | Send messages | [`send`](Self::send), [`broadcast`](Self::broadcast), [`send_after_sync`](Self::send_after_sync) |
/// | Answer clients | [`reply`](Self::reply), [`reject`](Self::reject), [`reply_after_sync`](Self::reply_after_sync) |
/// | Survive a crash | [`append`](Self::append), [`synced`](Self::synced) |
/// | Use time and chance | [`set_timer`](Self::set_timer), [`now`](Self::now), [`uptime`](Self::uptime), [`random`](Self::random) |
/// | Read the test's settings | [`config`](Self::config), [`has_flag`](Self::has_flag) |
/// | Explain and steer a run | [`note`](Self::note), [`hint`](Self::hint), [`sometimes`](Self::sometimes) |
///
/// # Examples
///
/// These nodes discover each other by heartbeats, and remember their peers across crashes.
///
/// ```
/// use std::{collections::BTreeSet, time::Duration};
///
/// use harness::{Input, Io, Node, NodeId, Sim};
///
/// #[derive(Clone, Debug)]
/// struct Heartbeat;
///
/// struct Member {
///     known: BTreeSet<NodeId>,
/// }
///
/// impl Node for Member {
///     type Message = Heartbeat;
///     type Record = NodeId;
///     type Spec = ();
///
///     fn start(io: &mut Io<Self>, recovered: Vec<NodeId>) -> Self {
///         io.set_timer(0, Duration::from_millis(100));
///         Self { known: recovered.into_iter().collect() }
///     }
///
///     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
///         match input {
///             // Any message may be lost, so the node keeps sending.
///             Input::Timer(tag) => {
///                 io.broadcast(Heartbeat);
///                 let delay_ms: u64 = io.random().random_range(200..400);
///                 io.set_timer(tag, Duration::from_millis(delay_ms));
///             }
///             Input::Message(from, Heartbeat) => {
///                 if self.known.insert(from) {
///                     io.append(from);
///                     io.note(format_args!("discovers n{from}"));
///                 }
///             }
///             Input::Request(..) | Input::Synced(_) => {}
///         }
///     }
/// }
///
/// Sim::<Member>::new()
///     .nodes(3..=3)
///     .eventually("all know each other", |nodes| nodes.iter().all(|node| node.known.len() == 3))
///     .seeds(10)
///     .check();
/// ```
pub struct Io<N: Node> {
    pub(crate) context: Context,
    pub(super) outgoing: Vec<Outgoing<N::Message>>,
    /// Outputs that wait for a log position to be durable.
    pub(crate) held: Vec<(u64, Outgoing<N::Message>)>,
    pub(super) records: Vec<N::Record>,
    /// An empty buffer, with which routing avoids an allocation in each step.
    pub(crate) spare: Vec<Outgoing<N::Message>>,
}

impl<N: Node> Io<N> {
    pub(crate) fn new(context: Context) -> Self {
        Self {
            context,
            outgoing: Vec::new(),
            held: Vec::new(),
            records: Vec::new(),
            spare: Vec::new(),
        }
    }

    fn count_message(&mut self, message: &N::Message) {
        self.context.count_message(self.outgoing.len() + self.held.len(), message);
    }

    fn emit(&mut self, output: Outgoing<N::Message>) {
        if !self.context.is_past_crash_point() {
            self.outgoing.push(output);
        }
    }

    fn hold(&mut self, output: Outgoing<N::Message>) {
        if !self.context.is_past_crash_point() {
            self.held.push((self.context.appended, output));
        }
    }

    /// Returns this node's number.
    pub fn id(&self) -> NodeId {
        self.context.id
    }

    /// Returns the numbers of all nodes, including this one. In a cluster of several [roles](crate::Role), they are those with
    /// which this node's role starts, so a spare is not among them.
    pub fn nodes(&self) -> RangeInclusive<NodeId> {
        self.context.site.members.clone()
    }

    /// Returns the size of the smallest majority of the [`nodes`](Self::nodes).
    pub fn majority(&self) -> usize {
        self.context.site.majority()
    }

    /// Returns the numbers of the nodes with which a role starts.
    ///
    /// # Panics
    ///
    /// Panics if there is no such role.
    #[track_caller]
    pub fn nodes_of(&self, role: &str) -> RangeInclusive<NodeId> {
        self.context.site.nodes_of(role)
    }

    /// Returns the value of the type `T` that the test has set with [`Sim::config`](crate::Sim::config), or for this node's role.
    ///
    /// # Panics
    ///
    /// Panics if there is none.
    #[track_caller]
    pub fn config<T: Any + Send + Sync>(&self) -> Arc<T> {
        self.context.site.config()
    }

    /// Returns whether the test has set this flag with [`Sim::flag`](crate::Sim::flag). Use flags to select a configuration of
    /// the node, or a planted bug.
    pub fn has_flag(&self, name: &str) -> bool {
        self.context.has_flag(name)
    }

    /// Sends a message, which the network may lose, duplicate, delay or reorder. A message to the node itself is delivered
    /// reliably, right after this step.
    pub fn send(&mut self, to: NodeId, message: N::Message) {
        self.count_message(&message);
        self.emit(Outgoing::Message(to, message));
    }

    /// Sends a message to each of the [`nodes`](Self::nodes).
    pub fn broadcast(&mut self, message: N::Message) {
        for to in self.nodes() {
            self.send(to, message.clone());
        }
    }

    /// Sends a message once all records appended so far are durable. A crash before that discards it.
    pub fn send_after_sync(&mut self, to: NodeId, message: N::Message) {
        self.count_message(&message);
        self.hold(Outgoing::Message(to, message));
    }

    /// Answers a request.
    ///
    /// Only the first answer counts, and only from the process that received the request, because the client is connected
    /// to no other. So every replica of a log may call this when it applies an entry. An id that no client has used is a
    /// failure.
    pub fn reply(&mut self, request: RequestId, response: Response<N>) {
        self.context.count_effect();
        self.emit(Outgoing::Reply(request, Some(BoxedValue::new(response))));
    }

    /// Answers a request once all records appended so far are durable.
    pub fn reply_after_sync(&mut self, request: RequestId, response: Response<N>) {
        self.context.count_effect();
        self.hold(Outgoing::Reply(request, Some(BoxedValue::new(response))));
    }

    /// Rejects a request, which promises that it has not taken effect and never will.
    pub fn reject(&mut self, request: RequestId) {
        self.context.count_effect();
        self.emit(Outgoing::Reply(request, None));
    }

    /// Appends a record to the log, and returns its position, which counts from 1 across restarts. An fsync starts by
    /// itself, and ends with [`Input::Synced`]. Until then a crash may lose the record, with all later ones.
    pub fn append(&mut self, record: N::Record) -> u64 {
        self.context.count_effect();
        if !self.context.is_past_crash_point() {
            self.records.push(record);
        }
        self.context.appended += 1;
        self.context.appended
    }

    /// Returns the position of the last durable record, or 0 if there is none.
    pub fn synced(&self) -> u64 {
        self.context.synced
    }

    /// Sets a timer, which fires once, as [`Input::Timer`] with `tag`, after at least a microsecond. Only a crash cancels
    /// it, so use the tag to recognize a timer that is obsolete.
    pub fn set_timer(&mut self, tag: u64, after: Duration) {
        self.context.set_timer(tag, after);
    }

    /// Returns the wall clock, as the time since the Unix epoch. It jumps under
    /// [`Sim::clock_jumps`](crate::Sim::clock_jumps), and is always zero under `Model`.
    pub fn now(&self) -> Duration {
        self.context.now
    }

    /// Returns the monotonic clock, as the time since this process started. It is always zero under `Model`.
    pub fn uptime(&self) -> Duration {
        self.context.uptime
    }

    /// Returns the node's random number generator, which the run's seed determines. Under `Model` it restarts at every
    /// step, with a seed that changes at each request and each crash, and other draws are not explored.
    pub fn random(&mut self) -> &mut Random {
        self.context.random()
    }

    /// Adds a line to the story of the run. Pass `format_args!(...)`, and it is formatted only if a story is written.
    pub fn note(&mut self, text: impl Display) {
        self.context.note(&text);
    }

    /// Names what this step has done, such as `"commit"`, so that faults can be aimed at it. A hint is needed only if the
    /// variant names of the step's input, messages and records do not set it apart. `Model` ignores it.
    pub fn hint(&mut self, name: &'static str) {
        self.context.hint(name);
    }

    /// Asserts that `condition` is true at least once in a sweep, which shows that the test reaches this case. A sweep fails
    /// if it evaluates the assertion and never finds it true. To also fail if it is never evaluated, name it in
    /// [`Sim::reaches`](crate::Sim::reaches). `Model` ignores it.
    pub fn sometimes(&mut self, name: &'static str, condition: bool) {
        self.context.sometimes(name, condition);
    }
}
