//! The families of seeds, whose runs share a boot, and so a prefix cache.

use harness::policy::plans::{Checks, Plan};
use sim_engine::input::fault_table::FaultName;

use super::settings::ProgramSettings;

/// The number of consecutive seeds whose runs share a boot.
pub(super) const FAMILY_SEEDS: u64 = 16;

/// Returns whether the prefix cache can hold the boot of every node.
pub(super) fn has_only_programs(checks: &Checks) -> bool {
    checks.roles.iter().all(|role| role.program.is_some())
}

impl ProgramSettings {
    /// Lets a run of a seed boot as its family does, if it can.
    pub(super) fn share_boot(&self, plan: &mut Plan, seed: u64) {
        if has_only_programs(&plan.cluster.checks) && !self.is_fault_free {
            self.boot_from(plan, seed - seed % FAMILY_SEEDS);
        }
    }

    pub(super) fn boot_from(&self, plan: &mut Plan, boot_seed: u64) {
        plan.cluster.boot_seed = Some(boot_seed);
        // A program reads the clock while it boots, so a family shares its time of day too.
        plan.cluster.start_on(self.date, boot_seed);
    }

    /// Returns whether Python and Java report their lines. That changes their boot, so every other family does, in all its runs.
    pub(super) fn traces_lines(&self, seed: u64) -> bool {
        let has_stalls = !self.is_fault_free && self.allows(FaultName::ThreadStall);
        has_stalls && (seed / FAMILY_SEEDS) % 2 == 1
    }
}
