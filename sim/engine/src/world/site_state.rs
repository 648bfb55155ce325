//! The sites that a run has passed, and those at which faults wait.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::message_sites::MessageSites;
use crate::input::plan::{CodeSite, PlannedFault, SiteFault};

/// The maximum number of sites that a run records. A log with random words has a new one in each line.
pub(super) const MAX_SITES: usize = 4_000;

/// The occasion on which a site is passed. A run must bring it about to reach the site again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Occasion {
    Load,
    /// The node has just restarted.
    Recovery,
    /// A node of a role runs the action with this index among its tasks, or the cluster is in the wake of that.
    Action {
        role: usize,
        task: usize,
    },
    /// The cluster is in the wake of an outage in this role.
    Outage(usize),
}

/// A site that a node has passed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pass {
    pub node: u32,
    pub site: CodeSite,
    pub occasion: Occasion,
}

#[derive(Clone, Copy)]
pub struct PassRecord {
    /// The time of the first pass.
    pub(crate) first_us: u64,
    /// The number of faults at the site.
    pub faults: u64,
}

#[derive(Default)]
pub struct Sites {
    /// The time at which the load ends, while sites are watched, as they are during the load of programs.
    pub watched_until_us: Option<u64>,
    /// Whether the number of a site depends on each word without a digit.
    pub are_literal: bool,
    pub(super) armed: Vec<SiteFault>,
    pub messages: MessageSites,
    pub passed: BTreeMap<Pass, PassRecord>,
    /// The cause of the wake that the probe measures. Other runs have several causes at once, and so know none.
    pub wake: Option<Occasion>,
    /// The latest time at which a node has shown a log line, a file operation or a message that it has not shown before in that
    /// wake, nor without one.
    pub last_unusual_us: u64,
    /// The nodes that have made an fsync since their last message, and those that have changed files since their last reply.
    pub(super) unsent_fsyncs: BTreeSet<u32>,
    pub(super) unanswered_changes: BTreeSet<u32>,
    /// For each node that runs an action, the occasion of that.
    pub running_actions: BTreeMap<u32, Occasion>,
    /// The crashes that only occur if their nodes change a file first. A restart is costly, and would otherwise show nothing new.
    pub(super) conditional_crashes: Vec<(u32, PlannedFault)>,

    /// The pending work of the run: the effects to schedule, the number of requests to advance, and the actions to start.
    pub(crate) triggered: Vec<PlannedFault>,
    pub(crate) wanted_requests: u32,
    pub wanted_actions: Vec<(String, u32)>,
}

impl Sites {
    /// Returns the time up to which a run that has ended at `end_us` has recorded every site.
    pub fn recorded_until_us(&self, end_us: u64) -> u64 {
        let last_us = self.passed.values().map(|record| record.first_us).max();
        last_us.filter(|_| self.passed.len() >= MAX_SITES).unwrap_or(end_us)
    }
}
