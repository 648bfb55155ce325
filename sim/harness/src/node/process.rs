//! A process: a running node with its log positions and client connections. Both engines step nodes through it, so they
//! agree on what a step means.

use std::{
    collections::{BTreeSet, VecDeque},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use derive_where::derive_where;

use super::{
    interface::{Input, Io, Node, NodeId, Outgoing, RequestId, Response, TooManyEffects},
    limits::{MAX_TRAFFIC, hang, too_many_effects},
};
use crate::{check::violation::Violation, util::text::abridged, world::MISUSE};

/// The maximum number of messages that a node may send to itself in reaction to one input.
const MAX_LOOPBACK: usize = 10_000;
/// The number of such messages whose size is not checked, which takes time.
const UNMEASURED_LOOPBACK: usize = 8;

/// A running node.
#[derive_where(Clone; N: Clone)]
#[derive_where(PartialEq, Eq, Hash; N, N::Message)]
pub(crate) struct Process<N: Node> {
    pub(crate) node: N,
    /// The positions of the last appended record and the last durable one.
    pub(crate) appended: u64,
    pub(crate) synced: u64,
    /// Outputs that wait for a position to be durable.
    pub(super) held: Vec<(u64, Outgoing<N>)>,
    /// The requests whose clients are connected to this process and have no answer yet.
    pub(super) open: BTreeSet<RequestId>,
}

/// Runs a node's code under the limits of a step. An error of `step` describes a misuse of `io`.
fn limited<N: Node, T>(
    io: &mut Io<N>,
    step: impl FnOnce(&mut Io<N>) -> Result<T, String>,
) -> Result<T, Violation> {
    io.progress.count();
    let result = (!io.progress.has_hung()).then(|| catch_unwind(AssertUnwindSafe(|| step(io))));
    io.progress.count();
    match result.ok_or_else(hang)? {
        Ok(result) => result.map_err(|message| Violation::new(MISUSE, message)),
        Err(panic) if panic.is::<TooManyEffects>() => {
            io.effects = Default::default();
            Err(too_many_effects(io.id(), io.max_effects))
        }
        // An async node reports a violation by unwinding.
        Err(panic) => Err(*panic.downcast().unwrap_or_else(|panic| resume_unwind(panic))),
    }
}

impl<N: Node> Process<N> {
    /// Starts a node, and leaves its effects in `io`.
    pub(crate) fn start(
        io: &mut Io<N>,
        recovered: Vec<N::Record>,
        issued: u64,
    ) -> Result<Self, Violation> {
        let synced = recovered.len() as u64;
        (io.appended, io.synced) = (synced, synced);
        io.progress.record(io.id(), &format_args!("its start, with {synced} records"));
        limited(io, |io| {
            let node = N::start(io, recovered);
            let mut process =
                Self { node, appended: synced, synced, held: Vec::new(), open: BTreeSet::new() };
            process.route(io, issued).map(|()| process)
        })
    }

    /// Runs one input, and leaves its effects in `io`. Requests with ids below `issued` exist.
    pub(crate) fn step(
        &mut self,
        input: Input<N>,
        io: &mut Io<N>,
        issued: u64,
    ) -> Result<(), Violation> {
        io.progress.record(io.id(), &input);
        match &input {
            Input::Request(id, _) => drop(self.open.insert(*id)),
            Input::Synced(position) => {
                self.synced = *position;
                let released = self.held.extract_if(.., |(needed, _)| *needed <= *position);
                io.effects.outgoing.extend(released.map(|(_, output)| output));
            }
            Input::Message(..) | Input::Timer(_) => {}
        }
        self.run(io, issued, |node, io| node.step(input, io))
    }

    /// Like [`Process::step`], for the reset of a connection. It also drops the messages that are held for the peer.
    pub(crate) fn disconnected(
        &mut self,
        peer: NodeId,
        io: &mut Io<N>,
        issued: u64,
    ) -> Result<(), Violation> {
        io.progress.record(io.id(), &format_args!("the disconnect from n{peer}"));
        self.held.retain(|(_, output)| !matches!(output, Outgoing::Message(to, _) if *to == peer));
        self.run(io, issued, |node, io| node.disconnected(peer, io))
    }

    fn run(
        &mut self,
        io: &mut Io<N>,
        issued: u64,
        step: impl FnOnce(&mut N, &mut Io<N>),
    ) -> Result<(), Violation> {
        (io.appended, io.synced) = (self.appended, self.synced);
        limited(io, |io| {
            step(&mut self.node, io);
            self.route(io, issued)
        })
    }

    /// Records an answer, and returns whether a client waits for it.
    fn answer(&mut self, request: RequestId, answer: &Option<Response<N>>, io: &mut Io<N>) -> bool {
        let is_first = self.open.remove(&request);
        if is_first {
            io.answers.insert(request, answer.clone());
        } else if io.answers.get(&request).is_some_and(|first| first != answer) {
            io.answers.remove(&request);
            io.effects.conflicts.push(request);
        }
        is_first
    }

    /// Delivers the node's messages to itself, holds back outputs that wait for an fsync, and drops replies that have no
    /// client here.
    fn route(&mut self, io: &mut Io<N>, issued: u64) -> Result<(), String> {
        let (id, mut leaving, mut loopback) = (io.id(), Vec::new(), VecDeque::new());
        for count in 0..=MAX_LOOPBACK {
            self.appended = io.appended;
            for (needed, output) in std::mem::take(&mut io.effects.held) {
                match needed <= self.synced {
                    true => io.effects.outgoing.push(output),
                    false => self.held.push((needed, output)),
                }
            }
            for output in std::mem::take(&mut io.effects.outgoing) {
                match output {
                    Outgoing::Message(to, message) if to == id => loopback.push_back(message),
                    Outgoing::Message(to, _) if !io.nodes().contains(&to) => {
                        let last = *io.nodes().end();
                        return Err(format!(
                            "n{id} sent a message to n{to}, but the nodes are n1 to n{last}"
                        ));
                    }
                    Outgoing::Reply(request, _) if request >= issued => {
                        return Err(format!(
                            "n{id} answered request {request}, which no client has sent"
                        ));
                    }
                    Outgoing::Reply(request, ref answer) if !self.answer(request, answer, io) => {}
                    Outgoing::Message(..) | Outgoing::Reply(..) => leaving.push(output),
                }
            }
            let Some(message) = loopback.pop_front() else {
                io.effects.outgoing = leaving;
                return Ok(());
            };
            let max_bytes = MAX_TRAFFIC as usize;
            if count > UNMEASURED_LOOPBACK && abridged(&message, max_bytes).len() > max_bytes {
                return Err(format!("n{id} sent itself a message of more than {max_bytes} bytes"));
            }
            self.node.step(Input::Message(id, message), io);
        }
        Err(format!("n{id} sent more than {MAX_LOOPBACK} messages to itself in one step"))
    }
}
