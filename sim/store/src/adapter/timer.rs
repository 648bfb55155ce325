//! The timers of a simulated node.

use std::fmt;

use kv::node::Alarm;

/// A timer of a node, or of its scheduler. The node never sees the scheduler's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// The node has set it.
    Node(Alarm),
    /// The queued inputs run as a batch.
    RunBatch,
    /// A preempted thread passes its events on.
    EndPreemption,
}

impl Timer {
    /// Returns the name by which a script fires the timer.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Node(alarm) => alarm.name(),
            Self::RunBatch | Self::EndPreemption => self.to_string(),
        }
    }
}

/// Aimed faults group steps by the first two names in this text, so a node's timer has no wrapper. The scheduler's timers
/// are in the groups of a shard's hedge and timeout. Other groups would change the run of every aimed seed.
impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(alarm) => fmt::Debug::fmt(alarm, f),
            Self::RunBatch => f.write_str("run batch, aimed at as Shard(Hedge)"),
            Self::EndPreemption => f.write_str("end preemption, aimed at as Shard(Timeout)"),
        }
    }
}

impl fmt::Display for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(alarm) => fmt::Display::fmt(alarm, f),
            Self::RunBatch => f.write_str("run batch"),
            Self::EndPreemption => f.write_str("end preemption"),
        }
    }
}
