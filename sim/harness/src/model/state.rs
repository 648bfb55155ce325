//! The state space of a small cluster: its states, and the events that lead from one to the next.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, OnceLock},
};

use sim_engine::platform::{site::Site, topology::NodeId};

use super::boxed_process::{BoxedProcess, Start};
use crate::node::{
    boxed_node::RunningNode,
    boxed_spec::{BoxedRequest, BoxedValue},
    checks::Checks,
    context::Reply,
};

/// The number of faults and timer firings that may still occur.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    pub(super) losses: u8,
    pub(super) duplicates: u8,
    pub(super) crashes: u8,
    pub(super) timeouts: u8,
}

/// A request of the model, and the node that gets it.
#[derive(Clone)]
pub(super) struct ClientRequest {
    pub(super) node: NodeId,
    pub(super) request: BoxedRequest,
}

/// The definition of a state space.
#[derive(Clone)]
pub(super) struct Space {
    pub(super) start: Start,
    pub(super) nodes: u32,
    pub(super) site: Arc<Site>,
    pub(super) requests: Vec<ClientRequest>,
    pub(super) budget: Budget,
    pub(super) checks: Checks,
    pub(super) ordered_links: bool,
    /// The flags that a node has read in any state.
    pub(super) read_flags: Arc<Mutex<BTreeSet<&'static str>>>,
    /// Set if only a timer keeps some state from being a deadlock.
    pub(super) may_deadlock: Arc<OnceLock<()>>,
}

impl Space {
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

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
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
#[derive(Clone, PartialEq, Hash)]
pub(super) struct Machine {
    pub(super) process: BoxedProcess,
    pub(super) log: Vec<BoxedValue>,
    /// The tags, with their delays in microseconds if a fair schedule needs them.
    pub(super) timers: BTreeMap<u64, u64>,
}

/// A message in flight.
#[derive(Clone, PartialEq, Hash)]
pub(super) struct Envelope {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) message: BoxedValue,
}

impl Envelope {
    /// Returns the sender and the receiver.
    pub(super) fn link(&self) -> (NodeId, NodeId) {
        (self.from, self.to)
    }
}

/// The answer to a request. The order among answers does not affect linearizability, so states do not record it.
#[derive(Clone, PartialEq, Hash)]
pub(super) struct Answer {
    /// The number of requests that had started by then.
    pub(super) started: usize,
    /// The response, or `None` for a rejection.
    pub(super) reply: Reply,
}

/// A state of the cluster.
#[derive(Clone, PartialEq, Hash)]
pub(super) struct State {
    pub(super) machines: Vec<Arc<Machine>>,
    /// The messages in flight, in the order of their hashes, or of their links if those are ordered.
    pub(super) network: Vec<Envelope>,
    /// One entry for each request that has started.
    pub(super) answers: Vec<Option<Answer>>,
    pub(super) budget: Budget,
    pub(super) is_violated: bool,
}

impl State {
    /// Returns a node for the checks.
    pub(super) fn running(&self, id: NodeId) -> RunningNode<'_> {
        RunningNode { id, node: self.machines[id as usize - 1].process.view().node(), site: None }
    }

    /// Returns the nodes that have records to fsync.
    pub(super) fn unsynced(&self) -> impl Iterator<Item = NodeId> {
        let machines = (1..).zip(&self.machines);
        machines
            .filter(|(_, machine)| {
                let ledger = machine.process.view().ledger();
                ledger.synced < ledger.appended
            })
            .map(|(node, _)| node)
    }
}
