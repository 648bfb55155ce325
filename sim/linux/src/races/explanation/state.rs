//! The state from which a traced run explains its listed stalls.

use litemap::LiteMap;

use super::{
    conflicts::{ConflictSearch, SearchBudget},
    event_order::EventOrder,
    variables::Window,
};
use crate::abi::Id;

#[derive(Default)]
pub(crate) struct Explanation {
    /// By stalled thread.
    pub(super) intervals: LiteMap<Id, Interval>,
    /// Whether the run has no stall, so that only its switches can explain it.
    pub(in crate::races) has_switches: bool,
    /// The latest thread that has run its own code.
    pub(super) last_runner: Option<Id>,
    pub(super) event_order: EventOrder,
    pub(super) budget: SearchBudget,
}

/// What other threads have done during one stall.
#[derive(Default)]
pub(super) struct Interval {
    /// The threads that have run, with the place that each has reached.
    pub(super) overtakers: LiteMap<Id, String>,
    pub(super) conflict: Option<Conflict>,
    /// For a stall at a line: the names around it, and the score of the conflict so far.
    pub(super) window: Option<(Window, u32)>,
    /// For a stall in compiled code: the accesses that it delays.
    pub(super) search: Option<ConflictSearch>,
}

/// The second half of a race: another thread's use of the data that the stalled one uses.
pub(super) struct Conflict {
    pub(super) thread: Id,
    /// The lines of the report, of which the first begins with `meanwhile`.
    pub(super) lines: Vec<String>,
}
