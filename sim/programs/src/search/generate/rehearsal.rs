//! The runs that precede a sweep, and measure the programs.

use harness::policy::plans::{Checks, Plan, SYNC_US};
use sim_engine::record::tally::Tally;

use super::settings::ProgramSettings;

impl ProgramSettings {
    /// Generates the run without load or faults that shows whether programs start, and how long that takes.
    pub(crate) fn rehearsal(&self, checks: &Checks) -> Plan {
        let mut settings = self.clone();
        settings.warm_up_ms = 0;
        let mut plan = settings.empty_plan(checks);
        plan.cluster.is_rehearsal = true;

        // A start in several steps depends on the latencies, and the warm-up must suffice for every seed.
        if checks.has_start_up() {
            plan.network.usual.latency_us.1 = self.max_latency_us;
            plan.cluster.sync_us = SYNC_US[1];
        }
        plan
    }

    /// Generates the run that measures the costs, the sites and the recovery of the cluster.
    pub(crate) fn probe(&self, checks: &Checks) -> Plan {
        let mut plan = self.empty_plan(checks);
        plan.cluster.is_probe = true;
        plan
    }

    /// Generates a run without requests, actions or faults.
    pub(super) fn empty_plan(&self, checks: &Checks) -> Plan {
        let mut settings = self.clone();
        settings.is_fault_free = true;
        let mut plan = settings.program_plan(0, 0, &Tally::default(), checks);
        plan.operations.clear();
        plan.changes.clear();
        plan.cluster.min_sleep_us = self.coarse_sleep_us();
        plan
    }
}
