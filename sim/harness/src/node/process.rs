//! A process: a running node with its log positions and client connections. Both engines step nodes through it, so they
//! agree on what a step means.

use std::collections::{BTreeSet, VecDeque};

use derive_where::derive_where;

use super::interface::{Input, Io, Node, Outgoing, RequestId};

/// The maximum number of messages that a node may send to itself in reaction to one input.
const MAX_LOOPBACK: usize = 10_000;

/// A running node.
#[derive_where(Clone; N: Clone)]
#[derive_where(PartialEq, Eq, Hash; N, N::Message)]
pub(crate) struct Process<N: Node> {
    pub(crate) node: N,
    /// The positions of the last appended record and the last durable one.
    pub(crate) appended: u64,
    pub(crate) synced: u64,
    /// Outputs that wait for a position to be durable.
    held: Vec<(u64, Outgoing<N>)>,
    /// The requests whose clients are connected to this process and have no answer yet.
    open: BTreeSet<RequestId>,
}

impl<N: Node> Process<N> {
    /// Starts a node, and leaves its effects in `io`. Also returns a description of any misuse of `io`.
    pub(crate) fn start(
        io: &mut Io<N>,
        recovered: Vec<N::Record>,
        issued: u64,
    ) -> (Self, Result<(), String>) {
        let synced = recovered.len() as u64;
        (io.appended, io.synced) = (synced, synced);
        let node = N::start(io, recovered);
        let mut process =
            Self { node, appended: synced, synced, held: Vec::new(), open: BTreeSet::new() };
        let result = process.route(io, issued);
        (process, result)
    }

    /// Runs one input, and leaves its effects in `io`. Requests with ids below `issued` exist.
    ///
    /// # Errors
    ///
    /// Returns a description of any misuse of `io`.
    pub(crate) fn step(
        &mut self,
        input: Input<N>,
        io: &mut Io<N>,
        issued: u64,
    ) -> Result<(), String> {
        match &input {
            Input::Request(id, _) => drop(self.open.insert(*id)),
            Input::Synced(position) => {
                self.synced = *position;
                let released = self.held.extract_if(.., |(needed, _)| *needed <= *position);
                io.effects.outgoing.extend(released.map(|(_, output)| output));
            }
            Input::Message(..) | Input::Timer(_) => {}
        }
        (io.appended, io.synced) = (self.appended, self.synced);
        self.node.step(input, io);
        self.route(io, issued)
    }

    /// Delivers the node's messages to itself, holds back outputs that wait for an fsync, and drops replies that have no
    /// client here.
    fn route(&mut self, io: &mut Io<N>, issued: u64) -> Result<(), String> {
        let (id, mut leaving, mut loopback) = (io.id(), Vec::new(), VecDeque::new());
        for _ in 0..=MAX_LOOPBACK {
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
                    Outgoing::Reply(request, _) if !self.open.remove(&request) => {}
                    Outgoing::Message(..) | Outgoing::Reply(..) => leaving.push(output),
                }
            }
            let Some(message) = loopback.pop_front() else {
                io.effects.outgoing = leaving;
                return Ok(());
            };
            self.node.step(Input::Message(id, message), io);
        }
        Err(format!("n{id} sent more than {MAX_LOOPBACK} messages to itself in one step"))
    }
}
