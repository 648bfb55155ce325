//! The state of the Paxos proposer.

use std::{collections::BTreeSet, sync::Arc};

use crate::core::{
    ring::Ring,
    types::{Ballot, NodeId},
};

/// The phase of a proposer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// Not proposing, or waiting for its next turn.
    #[default]
    Idle,
    /// Collecting promises.
    Preparing { ballot: Ballot, promised: BTreeSet<NodeId>, best: Option<(Ballot, Arc<Ring>)> },
    /// Collecting acceptances.
    Accepting { ballot: Ballot, ring: Arc<Ring>, accepted: BTreeSet<NodeId> },
}

/// The proposer of the next ring.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Proposer {
    pub(super) phase: Phase,
    /// The highest round seen.
    pub(super) round: u64,
    /// The number of attempts, which determines the backoff.
    pub(super) attempts: u32,
    /// Whether the retry timer is armed.
    pub(super) timer_armed: bool,
    /// Whether the timer was armed on an older ring.
    pub(super) timer_is_stale: bool,
    /// Whether a rival or this node has proposed since the timer was armed. If so, the proposer waits for one more
    /// timer.
    pub(super) backs_off: bool,
}

impl Proposer {
    /// Returns the ballot of the proposal in progress, if any.
    pub(super) fn ballot(&self) -> Option<Ballot> {
        match &self.phase {
            Phase::Idle => None,
            Phase::Preparing { ballot, .. } | Phase::Accepting { ballot, .. } => Some(*ballot),
        }
    }

    /// Resets the proposer for the next Paxos instance, once a ring is decided. An armed timer still fires.
    pub(super) fn reset(&mut self) {
        *self = Self {
            timer_armed: self.timer_armed,
            timer_is_stale: self.timer_armed,
            ..Self::default()
        };
    }
}
