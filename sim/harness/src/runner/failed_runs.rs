//! The failed runs of programs, which are too slow to repeat without need.

use std::collections::BTreeMap;

use crate::node::scenario::Plan;

#[derive(Default)]
pub struct FailedRuns {
    /// Their plans, by their seeds. To find one again would take its seed's runs.
    plans: BTreeMap<u64, Plan>,
    /// The number of runs with each hash of the event log.
    counts: BTreeMap<u64, u32>,
}

impl FailedRuns {
    pub(crate) fn add(&mut self, plan: &Plan, seed: Option<u64>, hash: u64) {
        self.plans.extend(seed.map(|seed| (seed, plan.clone())));
        *self.counts.entry(hash).or_default() += 1;
    }

    pub fn plan(&self, seed: u64) -> Option<&Plan> {
        self.plans.get(&seed)
    }

    pub fn take_plan(&mut self, seed: u64) -> Option<Plan> {
        self.plans.remove(&seed)
    }

    /// Returns whether two runs have failed with this log.
    pub(super) fn has_repeated(&self, hash: u64) -> bool {
        self.counts.get(&hash).is_some_and(|count| *count > 1)
    }
}
