//! The sites that a run has passed, and those at which faults wait.

use std::collections::{BTreeMap, BTreeSet};

use crate::input::plan::{CodeSite, PlannedFault, SiteFault};

/// A site that a node has passed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pass {
    pub(crate) node: u32,
    pub(crate) site: CodeSite,
    pub(crate) is_in_recovery: bool,
}

#[derive(Default)]
pub(crate) struct Sites {
    /// Whether sites are watched, as they are during the load of programs.
    pub(crate) is_active: bool,
    pub(super) armed: Vec<SiteFault>,
    /// The number of faults at each site that has been passed.
    pub(crate) passed: BTreeMap<Pass, u64>,
    /// The nodes that have made an fsync since their last message, and those that have changed files since their last reply.
    pub(super) unsent_fsyncs: BTreeSet<u32>,
    pub(super) unanswered_changes: BTreeSet<u32>,
    /// The effects that the run has yet to schedule.
    pub(crate) triggered: Vec<PlannedFault>,
}
