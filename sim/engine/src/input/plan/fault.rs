//! The faults of a plan.

use serde::{Deserialize, Serialize};

use super::stored_kind;
use crate::input::{
    fault::FaultKind,
    scenario::validation::{MAX_US, Validation, within},
};

/// A fault of any kind, timed to the microsecond. It begins before any other event of its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlannedFault {
    /// The start time, in microseconds.
    pub at_us: u64,
    /// The duration, in microseconds. Every fault ends at the latest when the run heals.
    pub for_us: u64,
    /// The kind of fault.
    #[serde(with = "stored_kind")]
    pub kind: FaultKind,
}

impl PlannedFault {
    /// Creates a fault that begins at `at_us` and lasts `for_us` microseconds.
    pub fn new(at_us: u64, for_us: u64, kind: FaultKind) -> Self {
        Self { at_us, for_us, kind }
    }

    /// Moves the start to an earlier time.
    pub(crate) fn begin_at(&mut self, at_us: u64) {
        self.at_us = at_us;
        if let FaultKind::LateDuplicate { sent_us, .. }
        | FaultKind::ConnectionReset { sent_us, .. } = &mut self.kind
        {
            *sent_us = at_us.min(*sent_us);
        }
    }

    pub(super) fn check(&self) -> Validation {
        within("a fault's at_us", self.at_us, 0..=MAX_US)?;
        within("a fault's for_us", self.for_us, 0..=MAX_US)?;
        self.kind.check(self.at_us)
    }
}

/// The numbers of active faults that act within one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Conditions {
    pub torn_log: u32,
    pub process_crash: u32,
    pub fragmentation: u32,
    pub task_reordering: u32,
    pub thread_stalls: u32,
    /// The number of graceful stops so far, and whether one of them was an upgrade.
    pub stop_requests: u32,
    pub is_upgraded: bool,
    /// Whether the process is paused, so that only its kernel takes this step.
    pub is_paused: bool,
    /// Whether the run has healed.
    pub is_healed: bool,
}
