//! The ring changes and permanent failures that a scenario schedules.

use kv::core::{
    ring::{Change, Joiner},
    types::{Epoch, NodeId},
};

use crate::scenario::{ChangeKind, Scenario};

/// The first instance id for joiners. The initial members have zero.
pub(super) const FIRST_INSTANCE: u64 = 1;

/// A ring change that has not yet taken effect.
pub(super) struct PendingChange {
    /// The change. A cancellation has epoch 0 until its first request, and then that of the newest ring.
    pub(super) change: Change,
    /// The time of the next request, in microseconds since the start of the run.
    pub(super) at: u64,
    /// Whether the operator has requested it at least once.
    pub(super) requested: bool,
    /// Whether the change evicts a dead node.
    pub(super) is_dead: bool,
}

impl PendingChange {
    pub(super) fn new(change: Change, at: u64) -> Self {
        Self { change, at, requested: false, is_dead: false }
    }

    pub(super) fn evict_dead(node: NodeId, at: u64) -> Self {
        Self { change: Change::Evict(node), at, requested: false, is_dead: true }
    }
}

/// A scheduled permanent failure.
pub(super) struct Death {
    /// Its earliest time, in microseconds since the start of the run.
    pub(super) at: u64,
    pub(super) node: NodeId,
}

/// The operator's work at the start of a run.
#[derive(Default)]
pub(super) struct Schedule {
    pub(super) pending: Vec<PendingChange>,
    pub(super) deaths: Vec<Death>,
    /// The number of joiners that die soon after joining.
    pub(super) doomed: usize,
}

impl Schedule {
    pub(super) fn of(scenario: &Scenario) -> Self {
        let mut schedule = Self::default();
        // Each change reserves an instance id, which distinguishes a joiner from other processes at its
        // address.
        for (instance, scheduled) in (FIRST_INSTANCE..).zip(&scenario.changes) {
            let at = scheduled.at_ms * 1_000;
            let join = |address: String| Change::Join(Joiner::new(address, instance));

            match scheduled.kind {
                ChangeKind::Join => schedule.request(join(format!("joiner{instance}:1")), at),
                ChangeKind::Leave(node) => schedule.request(Change::Leave(NodeId(node)), at),
                ChangeKind::Accuse(node) => schedule.request(Change::Evict(NodeId(node)), at),
                ChangeKind::Cancel => schedule.request(Change::Cancel(Epoch(0)), at),
                ChangeKind::Client(node) => {
                    schedule.request(Change::Client(NodeId(node), format!("client{node}:1")), at);
                }

                ChangeKind::Kill(node) => schedule.kill(NodeId(node), at),
                ChangeKind::Replace(node) => {
                    schedule.kill(NodeId(node), at);
                    // The replacement joins at the dead member's address.
                    schedule.request(join(format!("node{node}:1")), at);
                }
                ChangeKind::KillJoiner => schedule.doomed += 1,
            }
        }
        schedule
    }

    fn request(&mut self, change: Change, at: u64) {
        self.pending.push(PendingChange::new(change, at));
    }

    /// Schedules a node's permanent failure, and its eviction.
    fn kill(&mut self, node: NodeId, at: u64) {
        self.deaths.push(Death { at, node });
        self.pending.push(PendingChange::evict_dead(node, at));
    }
}
