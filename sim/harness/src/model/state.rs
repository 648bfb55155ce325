//! The state space of a small cluster: its states, and the events that lead from one to the next.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, OnceLock},
};

use derive_where::derive_where;

use crate::node::{
    checks::Checks,
    interface::{Node, NodeId, Request, Response},
    process::Process,
};

/// The number of faults and timer firings that may still occur.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    pub(super) losses: u8,
    pub(super) duplicates: u8,
    pub(super) crashes: u8,
    pub(super) timeouts: u8,
}

/// The definition of a state space.
#[derive_where(Clone)]
pub(super) struct Space<N: Node> {
    pub(super) nodes: u32,
    pub(super) requests: Vec<(NodeId, Request<N>)>,
    pub(super) budget: Budget,
    pub(super) checks: Checks<N>,
    pub(super) ordered_links: bool,
    /// The flags that a node has read in any state.
    pub(super) read_flags: Arc<Mutex<BTreeSet<&'static str>>>,
    /// Set if only a timer keeps some state from being a deadlock.
    pub(super) may_deadlock: Arc<OnceLock<()>>,
}

impl<N: Node> Space<N> {
    /// Returns whether any check needs a fair schedule.
    pub(super) fn settles(&self) -> bool {
        self.checks.convergence_us().is_some() || self.checks.tolerated > 0
    }
}

/// A set of nodes, with a bit for each.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct NodeSet(pub(super) u16);

impl NodeSet {
    pub(super) fn contains(self, node: NodeId) -> bool {
        self.0 >> (node - 1) & 1 == 1
    }
}

/// An event. Messages are identified by their index in the state's network.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Event {
    Request,
    Deliver(usize),
    Duplicate(usize),
    Lose(usize),
    Fire(NodeId, u64),
    Sync(NodeId),
    Crash(NodeId),
    /// A fair schedule without faults, and without these nodes. It leads to a state only if a check fails.
    Settle(NodeSet),
}

/// A process with its log and timers.
#[derive_where(Clone; N: Clone)]
#[derive_where(PartialEq, Hash; N, N::Message, N::Record)]
pub(super) struct Machine<N: Node> {
    pub(super) process: Process<N>,
    pub(super) log: Vec<N::Record>,
    /// The tags, with their delays in microseconds if a fair schedule needs them.
    pub(super) timers: BTreeMap<u64, u64>,
}

/// The answer to a request: the number of requests that had started by then, and the response, or `None` for a rejection.
/// The order among answers does not affect linearizability, so states do not record it.
type Answer<N> = (usize, Option<Response<N>>);

/// A state of the cluster.
#[derive_where(Clone; N: Clone)]
#[derive_where(PartialEq, Hash; N, N::Message, N::Record)]
pub(super) struct State<N: Node> {
    pub(super) machines: Vec<Arc<Machine<N>>>,
    /// The messages in flight with their senders and receivers, in the order of their hashes, or of their links if
    /// those are ordered.
    pub(super) network: Vec<(NodeId, NodeId, N::Message)>,
    /// One entry for each request that has started.
    pub(super) answers: Vec<Option<Answer<N>>>,
    pub(super) budget: Budget,
    pub(super) is_violated: bool,
}

impl<N: Node> State<N> {
    /// Returns the nodes that have records to fsync.
    pub(super) fn unsynced(&self) -> impl Iterator<Item = NodeId> {
        let machines = (1..).zip(&self.machines);
        machines
            .filter(|(_, machine)| machine.process.synced < machine.process.appended)
            .map(|(node, _)| node)
    }
}
