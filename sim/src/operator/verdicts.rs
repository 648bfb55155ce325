//! Liveness verdicts: once the network and all processes have been healthy for a while, no member seems down or suspect
//! to another, not even briefly.

use std::ops::Range;

use harness::{
    Violation,
    low_level::{plan::PlannedFault, run::LIVENESS, world::World},
};
use kv::{
    core::{detector::Health, ring::Ring, types::Epoch},
    node::Ports as _,
};

use crate::{
    coverage::Reached,
    scenario::TunedScenario,
    system::{Store, inspect},
};

/// A wrong verdict may outlast its cause by this many probe periods, plus one for each member.
const RECOVERY_PERIODS: u64 = 6;
/// The longest delay of a reordered message, and of a duplicate, as a multiple of the link's latency.
const REORDER_FACTOR: u64 = 11;

/// The check of the failure detectors.
pub(super) struct Verdicts {
    period_us: u64,
    /// The times during which faults or message loss can justify a wrong verdict.
    disturbances: Vec<Range<u64>>,
    /// The newest epoch, and since when all running members have had it.
    ring: (Epoch, u64),
    next_check_us: u64,
}

impl Verdicts {
    /// Returns the check for a scenario, unless detection is off or the network is too slow for its probes.
    pub(super) fn of(scenario: &TunedScenario) -> Option<Self> {
        let TunedScenario { cluster, network, faults, .. } = scenario;
        let period_us = cluster.config.detect_every.0;
        let heal_us = scenario.heal_at_ms * 1_000;
        let links = || network.links.iter().map(|(_, _, link)| link).chain([&network.usual]);
        let delays = links()
            .map(|link| link.latency_us.1 * if link.reorder > 0 { REORDER_FACTOR } else { 1 });
        let round_trip_us = 2 * (delays.max()? + cluster.tuning.scheduling.batch_us);
        // A probe times out after two fifths of a period. A schedule may delay or drop any message.
        if round_trip_us >= period_us * 2 / 5 || network.schedule.is_some() {
            return None;
        }
        let of_faults = faults.iter().map(|it| it.at_ms * 1_000..(it.at_ms + it.for_ms) * 1_000);
        let mut disturbances: Vec<_> = of_faults.map(|at| at.start..at.end.min(heal_us)).collect();
        if let Some(lost) = cluster.tuning.lost_messages {
            disturbances
                .push(lost.at_ms * 1_000..((lost.at_ms + lost.for_ms) * 1_000).min(heal_us));
        }
        let is_lossy = scenario.stale.is_some() || links().any(|link| link.loss > 0);
        disturbances.extend(is_lossy.then_some(0..heal_us));
        disturbances.extend((!scenario.cut_off.is_empty()).then_some(heal_us..u64::MAX));
        Some(Self { period_us, disturbances, ring: (Epoch(0), 0), next_check_us: 0 })
    }

    /// Allows for a fault that the scenario does not list.
    pub(super) fn disturb(&mut self, fault: &PlannedFault) {
        self.disturbances.push(fault.at_us..fault.at_us + fault.for_us);
    }

    /// Checks the verdicts of all members, a few times per period.
    pub(super) fn check(&mut self, world: &mut World<Store>, ring: &Ring) {
        let now = world.at();
        if now < self.next_check_us {
            return;
        }
        self.next_check_us = now + self.period_us / 2;
        let bound_us = (RECOVERY_PERIODS + ring.members().len() as u64) * self.period_us;
        let running = || ring.members().keys().filter_map(|id| world.hosts.node(id.0));
        if self.ring.0 != ring.epoch() || running().any(|it| it.node.epoch() != ring.epoch()) {
            self.ring = (ring.epoch(), now);
        }
        let is_recent = |at: &Range<u64>| at.start <= now && now.saturating_sub(at.end) < bound_us;
        if now - self.ring.1 < bound_us
            || self.disturbances.iter().any(is_recent)
            || running().any(|it| it.node.ports().uptime().0 < bound_us)
        {
            return;
        }
        let wrong = ring.members().keys().find_map(|id| {
            let mut health = inspect(&world.hosts, *id, |node| node.health())?.into_iter();
            let is_running = |other: u32| world.hosts.node(other).is_some();
            let (other, health) =
                health.find(|(other, health)| *health != Health::Alive && is_running(other.0))?;
            Some(format!(
                "wrong verdict: {id} reports {other} as {}, although nothing has failed for {} ms",
                health.name(),
                bound_us / 1_000
            ))
        });
        world.tally.sometimes(Reached::VerdictsChecked);
        world.look(|_, _| wrong.map_or(Ok(()), |message| Err(Violation::new(LIVENESS, message))));
    }
}
