//! The state from which a traced run explains its listed stalls.

use std::collections::BTreeMap;

use harness::low_level::text::one_line;

use super::{
    conflicts::{ConflictSearch, SearchBudget},
    event_order::EventOrder,
    variables::Window,
};
use crate::abi::Id;

/// A quoted line then fits on a screen.
const MAX_QUOTED_CHARS: usize = 100;

#[derive(Default)]
pub(crate) struct Explanation {
    /// By stalled thread.
    pub(crate) intervals: BTreeMap<Id, Interval>,
    /// Whether the run has no stall, so that only its switches can explain it.
    pub(crate) has_switches: bool,
    /// The latest thread that has run its own code.
    pub(crate) last_runner: Option<Id>,
    pub(crate) event_order: EventOrder,
    pub(crate) budget: SearchBudget,
}

impl Explanation {
    pub(crate) fn interval(&mut self, stalled: Id) -> &mut Interval {
        self.intervals.get_mut(&stalled).expect("the thread stalls")
    }
}

/// What other threads have done during one stall.
#[derive(Default)]
pub(crate) struct Interval {
    /// The threads that have run, with the place that each has reached.
    pub(crate) overtakers: BTreeMap<Id, String>,
    pub(crate) conflict: Option<Conflict>,
    /// For a stall at a line: the names around it, and the score of the conflict so far.
    pub(crate) window: Option<(Window, u32)>,
    /// For a stall in compiled code: the accesses that it delays.
    pub(crate) search: Option<ConflictSearch>,
}

/// The second half of a race: another thread's use of the data that the stalled one uses.
pub(crate) struct Conflict {
    pub(crate) thread: Id,
    /// The lines of the report, of which the first begins with `meanwhile`.
    pub(crate) lines: Vec<String>,
}

/// Returns the line of a report that shows a line of source, unless that is blank.
pub(crate) fn quoted(text: &str) -> Option<String> {
    let text = text.trim();
    let shown: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    let ellipsis = if shown.len() < text.len() { "…" } else { "" };
    (!text.is_empty()).then(|| format!("  | {}{ellipsis}", one_line(&shown.replace('\t', " "))))
}
