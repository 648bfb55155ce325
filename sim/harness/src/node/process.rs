//! A process: a running node with its log positions and client connections. Both engines step nodes through it, so they
//! agree on what a step means.

use std::{
    any::Any,
    collections::VecDeque,
    fmt::{self, Debug},
    mem::{replace, take},
    panic::{AssertUnwindSafe, catch_unwind},
};

use derive_where::derive_where;
use sim_engine::{
    check::violation::Violation,
    platform::{
        kernel::{Clocks, Signal, Usage},
        limits::MAX_TRAFFIC,
        topology::NodeId,
    },
    util::text::abridged,
    world::MISUSE,
};

use super::{
    boxed_spec::BoxedRequest,
    context::{Ledger, Outgoing, RequestId, TooManyEffects},
    interface::{Input, Io, Node, Request},
};

/// The maximum number of messages that a node may send to itself in reaction to one input.
const MAX_LOOPBACK: usize = 10_000;
/// The number of such messages whose size is not checked, which takes time.
const UNMEASURED_LOOPBACK: usize = 8;

/// An input to a process, with a message in the engine's box `M`.
pub(crate) enum ProcessInput<M> {
    Request(RequestId, BoxedRequest),
    Message(NodeId, M),
    Timer(u64),
    Synced(u64),
    /// The connection to this peer has been reset.
    Disconnected(NodeId),
    Signal(Signal),
}

/// The messages, replies and records of a step, in the engine's boxes.
pub(crate) struct Outputs<M, R> {
    pub(crate) outgoing: Vec<Outgoing<M>>,
    pub(crate) records: Vec<R>,
}

impl<M, R> Outputs<M, R> {
    pub(crate) fn new() -> Self {
        Self { outgoing: Vec::new(), records: Vec::new() }
    }

    /// Moves the outputs of a step out of `io`, and boxes them.
    pub(crate) fn fill<N: Node>(
        &mut self,
        io: &mut Io<N>,
        box_message: impl Fn(N::Message) -> M,
        box_record: impl Fn(N::Record) -> R,
    ) {
        // Most steps have few outputs, and in a test's profile even an empty `drain` has a cost.
        if !io.outgoing.is_empty() {
            for output in io.outgoing.drain(..) {
                self.outgoing.push(match output {
                    Outgoing::Message(to, message) => Outgoing::Message(to, box_message(message)),
                    Outgoing::Reply(request, reply) => Outgoing::Reply(request, reply),
                });
            }
        }
        if !io.records.is_empty() {
            for record in io.records.drain(..) {
                self.records.push(box_record(record));
            }
        }
    }
}

/// What the checks and stories see of a process of any type.
pub(crate) trait ProcessView {
    fn node(&self) -> &dyn Any;
    fn status(&self) -> Option<String>;
    fn ledger(&self) -> &Ledger;
    /// Returns the number of outputs that wait for an fsync.
    fn held_outputs(&self) -> usize;
    /// Sets the clocks that the test's callbacks see.
    fn set_clocks(&self, clocks: Clocks);
    /// Returns what the process has used of its kernel, if it has one. It must take no step afterwards.
    fn final_usage(&self) -> Option<Usage>;
    /// Returns whether the process has finished starting.
    fn is_ready(&self) -> bool;
}

/// A running node.
#[derive_where(Clone; N: Clone)]
#[derive_where(PartialEq, Eq, Hash; N, N::Message)]
pub(crate) struct Process<N: Node> {
    node: N,
    ledger: Ledger,
    /// Outputs that wait for a position to be durable.
    held: Vec<(u64, Outgoing<N::Message>)>,
}

impl<N: Node> ProcessView for Process<N> {
    fn node(&self) -> &dyn Any {
        &self.node
    }

    fn status(&self) -> Option<String> {
        self.node.status()
    }

    fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    fn held_outputs(&self) -> usize {
        self.held.len()
    }

    fn set_clocks(&self, clocks: Clocks) {
        if let Some(kernel) = N::KERNEL {
            (kernel.set_clocks)(&self.node, clocks);
        }
    }

    fn final_usage(&self) -> Option<Usage> {
        Some((N::KERNEL?.final_usage)(&self.node))
    }

    fn is_ready(&self) -> bool {
        N::KERNEL.is_none_or(|kernel| (kernel.is_ready)(&self.node))
    }
}

/// Formats an input for the violation of a limit. The segments of a stream appear as they do in stories.
fn show_input<N: Node>(input: &Input<N>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match (input, N::KERNEL) {
        (Input::Message(from, message), Some(kernel)) if (kernel.summarize)(message).is_some() => {
            let text = N::describe(message).unwrap_or_else(|| "a stream's acknowledgement".into());
            write!(f, "from n{from}, {text}")
        }
        _ => input.fmt(f),
    }
}

/// Runs a node's code under the limits of a step.
fn limited<N: Node, T>(
    io: &mut Io<N>,
    step: impl FnOnce(&mut Io<N>) -> Result<T, Violation>,
) -> Result<T, Violation> {
    io.context.begin_step()?;
    let result = catch_unwind(AssertUnwindSafe(|| step(io)));
    io.context.progress.count();

    result.unwrap_or_else(|panic| {
        if panic.is::<TooManyEffects>() {
            io.outgoing.clear();
            io.records.clear();
        }
        Err(io.context.violation_of(panic))
    })
}

impl<N: Node> Process<N> {
    /// Starts a node, and leaves its effects in `io`.
    pub(crate) fn start(io: &mut Io<N>, recovered: Vec<N::Record>) -> Result<Self, Violation> {
        let synced = recovered.len() as u64;
        io.context.appended = synced;
        io.context.synced = synced;
        io.context.progress.record(io.id(), &format_args!("its start, with {synced} records"));

        limited(io, |io| {
            let node = N::start(io, recovered);
            let mut process = Self { node, ledger: Ledger::new(synced), held: Vec::new() };
            process.route(io)?;
            Ok(process)
        })
    }

    /// Runs one input, and leaves its effects in `io`.
    pub(crate) fn step<M>(
        &mut self,
        input: ProcessInput<M>,
        unbox_message: fn(M) -> N::Message,
        io: &mut Io<N>,
    ) -> Result<(), Violation> {
        let input = match input {
            ProcessInput::Request(id, request) => {
                self.ledger.accept(id);
                Input::Request(id, request.get::<Request<N>>().clone())
            }
            ProcessInput::Message(from, message) => Input::Message(from, unbox_message(message)),
            ProcessInput::Timer(tag) => Input::Timer(tag),
            ProcessInput::Synced(position) => {
                self.ledger.synced = position;
                for (_, output) in self.held.extract_if(.., |(needed, _)| *needed <= position) {
                    io.outgoing.push(output);
                }
                Input::Synced(position)
            }
            ProcessInput::Disconnected(peer) => return self.disconnected(peer, io),
            ProcessInput::Signal(signal) => return self.signal(signal, io),
        };

        io.context.progress.record(io.id(), &fmt::from_fn(|f| show_input(&input, f)));
        self.run(io, |node, io| node.step(input, io))
    }

    /// Returns the segments with which the kernel closes the streams of this process, which dies.
    pub(super) fn close_streams(&mut self) -> Vec<(NodeId, N::Message)> {
        N::KERNEL.map_or_else(Vec::new, |kernel| (kernel.close_streams)(&mut self.node))
    }

    /// Ends the process without running the node's destructors.
    pub(super) fn leak(self) {
        match N::KERNEL {
            Some(kernel) => (kernel.leak)(self.node),
            None => std::mem::forget(self.node),
        }
    }

    /// Handles the reset of a connection, which also drops the messages that are held for the peer.
    fn disconnected(&mut self, peer: NodeId, io: &mut Io<N>) -> Result<(), Violation> {
        io.context.progress.record(io.id(), &format_args!("the disconnect from n{peer}"));
        self.held.retain(|(_, output)| !matches!(output, Outgoing::Message(to, _) if *to == peer));
        self.run(io, |node, io| node.disconnected(peer, io))
    }

    fn signal(&mut self, signal: Signal, io: &mut Io<N>) -> Result<(), Violation> {
        let Some(kernel) = N::KERNEL else { return Ok(()) };
        match &signal {
            Signal::Wake => io.context.progress.record(io.id(), &format_args!("from the harness")),
            Signal::Import(from, _) => {
                io.context.progress.record(io.id(), &format_args!("from n{from}"))
            }
        }
        self.run(io, |node, io| (kernel.signal)(node, signal, io))
    }

    fn run(
        &mut self,
        io: &mut Io<N>,
        step: impl FnOnce(&mut N, &mut Io<N>),
    ) -> Result<(), Violation> {
        io.context.appended = self.ledger.appended;
        io.context.synced = self.ledger.synced;
        limited(io, |io| {
            step(&mut self.node, io);
            self.route(io)
        })
    }

    /// Takes over the outputs that wait for an fsync. Those whose records are already durable leave at once.
    fn hold_until_durable(&mut self, io: &mut Io<N>) {
        for (needed, output) in io.held.drain(..) {
            if needed <= self.ledger.synced {
                io.outgoing.push(output);
            } else {
                self.held.push((needed, output));
            }
        }
    }

    /// Delivers the node's messages to itself, holds back outputs that wait for an fsync, and drops replies that have no
    /// client here.
    fn route(&mut self, io: &mut Io<N>) -> Result<(), Violation> {
        let id = io.id();
        let mut leaving = take(&mut io.spare);
        let mut loopback = VecDeque::new();

        // Each round routes the outputs of one call of the node, and then delivers one of its messages to itself.
        for count in 0.. {
            self.ledger.appended = io.context.appended;
            if !io.held.is_empty() {
                self.hold_until_durable(io);
            }

            for output in io.outgoing.drain(..) {
                match output {
                    Outgoing::Message(to, message) if to == id => loopback.push_back(message),
                    Outgoing::Message(to, _) => {
                        io.context.check_receiver(to)?;
                        leaving.push(output);
                    }
                    Outgoing::Reply(request, ref reply) => {
                        if io.context.answer(&mut self.ledger, request, reply)? {
                            leaving.push(output);
                        }
                    }
                }
            }

            let Some(message) = loopback.pop_front() else { break };
            check_loopback(id, count, &message)?;
            self.node.step(Input::Message(id, message), io);
        }

        io.spare = replace(&mut io.outgoing, leaving);
        Ok(())
    }
}

/// Checks the limits on a node's message to itself, which follows `earlier` ones in its step.
fn check_loopback(id: NodeId, earlier: usize, message: &dyn Debug) -> Result<(), Violation> {
    if earlier >= MAX_LOOPBACK {
        let error = format!("n{id} sent more than {MAX_LOOPBACK} messages to itself in one step");
        return Err(Violation::new(MISUSE, error));
    }

    let max_bytes = MAX_TRAFFIC as usize;
    if earlier > UNMEASURED_LOOPBACK && abridged(message, max_bytes).len() > max_bytes {
        let error = format!("n{id} sent itself a message of more than {max_bytes} bytes");
        return Err(Violation::new(MISUSE, error));
    }
    Ok(())
}
