//! Step traces: each node's inputs, clock readings and effects, so that another engine can check the run for
//! conformance.

use derive_where::derive_where;

use crate::interface::system::{Effects, Input, System};

/// The cause of a recorded step.
#[derive_where(Clone, Debug)]
pub enum StepCause<S: System> {
    /// The node started and recovered its journal.
    Start,
    /// The node crashed and lost its unsynced entries.
    Crash,
    /// The node received an input.
    Input(Input<S>),
}

/// One recorded step of a node.
#[derive_where(Clone, Debug)]
pub struct RecordedStep<S: System> {
    /// The node.
    pub node: u32,
    /// The node's wall clock, in microseconds since the Unix epoch.
    pub now_us: u64,
    /// The node's monotonic clock, in microseconds since it started.
    pub uptime_us: u64,
    /// The cause of the step.
    pub given: StepCause<S>,
    /// The outputs of the step.
    pub effects: Effects<S>,
}
