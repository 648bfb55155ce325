//! The timers that a fault holds back within their slack.

use std::collections::BTreeMap;

use super::queue::QueuedEvent;
use crate::{interface::system::System, util::random::Random};

/// A node whose timers have slack.
pub(super) struct SlackNode<S: System> {
    /// The number of active faults that name it.
    pub(super) faults: u32,
    /// The time of its latest step.
    pub(super) idle_since: u64,
    /// The timers that are held back, and the time by which they fire.
    pub(super) held: Vec<QueuedEvent<S>>,
    pub(super) held_until: u64,
}

pub(super) struct TimerSlack<S: System> {
    pub(super) nodes: BTreeMap<u32, SlackNode<S>>,
    pub(super) random: Random,
}

impl<S: System> TimerSlack<S> {
    pub(super) fn new(seed: u64) -> Self {
        Self { nodes: BTreeMap::new(), random: Random::new(seed, "order of timers") }
    }
}
