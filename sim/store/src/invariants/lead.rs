//! An upper bound on the store's hybrid time, derived from what the simulation has done to the clocks.
//!
//! If all clocks were ahead, versions stay ahead once the clocks are corrected. That *lead* must then shrink steadily.

use kv::core::{
    clock::HybridClock,
    time::{Micros, Timestamp},
};
use sim_engine::low_level::invariant::StepContext;

use crate::{exemptions::Exemption, system::Store, text::versions::true_time};

/// A lead must shrink by at least one part in this many of the time that passes.
const MIN_DECAY: u64 = 10;

/// The lead that the clocks' errors so far justify.
#[derive(Debug, Default)]
pub(super) struct Lead {
    /// The lead at the time `at_us`.
    lead: Micros,
    at_us: u64,
    /// The highest lead so far.
    pub(super) peak: Micros,
}

impl Lead {
    /// Takes note of the clocks at a step of a node.
    pub(super) fn stepped(&mut self, context: &StepContext<'_, Store>, node: u32) {
        let drift_us = context.setup.config.max_clock_drift.0;
        let offset_us = |node| {
            let wall_us = context.hosts.wall_us(node, context.at_us).unwrap_or(0);
            wall_us.saturating_sub(true_time(context.at_us).micros())
        };

        let own_us = offset_us(node);
        if own_us <= drift_us {
            return;
        }

        // With a drift bound, a wrong clock must be distrusted unless all initial members share its error.
        let common_us = (1..=context.setup.nodes).map(offset_us).min().unwrap_or(0);
        if drift_us == 0 {
            self.raise(Micros(own_us), context.at_us);
        } else if common_us > drift_us {
            self.raise(Micros(common_us), context.at_us);
        }
    }

    /// Takes note of a start, which sets a clock to its high-water mark. Only a lead, or the lack of a drift bound, lets
    /// those steps add up.
    pub(super) fn started(&mut self, context: &StepContext<'_, Store>) {
        let lead = self.at(context.at_us);
        if lead > Micros(0) || context.setup.config.max_clock_drift == Micros(0) {
            self.raise(Micros(lead.0 + HybridClock::FLOOR_STEP.0), context.at_us);
        }
    }

    fn raise(&mut self, lead: Micros, at_us: u64) {
        self.lead = self.at(at_us).max(lead);
        self.at_us = at_us;
        self.peak = self.peak.max(lead);
        Exemption::LeadOfVersions.take();
    }

    /// Returns the highest lead that versions may have at a time.
    pub(super) fn at(&self, at_us: u64) -> Micros {
        Micros(self.lead.0.saturating_sub((at_us - self.at_us) / MIN_DECAY))
    }

    /// Returns the latest hybrid time that a node with this wall clock may have.
    pub(super) fn latest_time(
        &self,
        context: &StepContext<'_, Store>,
        wall: Timestamp,
    ) -> Timestamp {
        let drift = context.setup.config.max_clock_drift;
        let latest = true_time(context.at_us).plus(self.at(context.at_us));

        // A node goes by its wall clock, unless that is further behind than a correct one can be.
        let is_behind = latest > wall.plus(Micros(drift.0 / 4));
        if is_behind { latest.plus(drift).plus(HybridClock::FLOOR_STEP) } else { wall }
    }
}
