//! Liveness verdicts: once the network and all processes have been healthy for a while, no member reports another as down
//! or suspect, not even briefly.
//!
//! A *verdict* is what one member's failure detector reports about another. Times are microseconds since the start
//! of the run.

use std::ops::Range;

use kv::{
    core::{detector::Health, ring::Ring, types::Epoch},
    node::Ports as _,
};
use sim_engine::{
    Violation,
    low_level::{plan::PlannedFault, run::LIVENESS, world::World},
};

use crate::{
    coverage::Sometimes,
    scenario::Scenario,
    system::{Store, inspect},
};

/// A wrong verdict may outlast its cause by this many probe periods, plus one for each member.
const RECOVERY_PERIODS: u64 = 6;
/// The longest delay of a reordered message, and of a duplicate, as a multiple of the link's latency.
const REORDER_FACTOR: u64 = 11;

/// The check of the failure detectors.
pub(super) struct Verdicts {
    /// The interval between a failure detector's probes.
    period_us: u64,
    /// The times during which faults or message loss can justify a wrong verdict.
    disturbances: Vec<Range<u64>>,
    /// The newest epoch.
    epoch: Epoch,
    /// Since when all running members have had it.
    epoch_since_us: u64,
    next_check_us: u64,
}

impl Verdicts {
    /// Returns the check for a scenario, unless detection is off or the network is too slow for its probes.
    pub(super) fn of(scenario: &Scenario) -> Option<Self> {
        let Scenario { cluster, network, faults, .. } = scenario;
        let period_us = cluster.config.detect_every.0;
        let heal_us = scenario.heal_at_ms * 1_000;

        // The slowest round trip takes the slowest link both ways, and waits for a batch at each end.
        let links = || network.links.iter().map(|(_, _, link)| link).chain([&network.usual]);
        let delays = links().map(|link| {
            let (_, max_us) = link.latency_us;
            if link.reorder > 0 { max_us * REORDER_FACTOR } else { max_us }
        });
        let round_trip_us = 2 * (delays.max()? + cluster.tuning.scheduling.batch_us);

        // A scripted network schedule may delay or drop any message.
        let probe_timeout_us = period_us * 2 / 5;
        if round_trip_us >= probe_timeout_us || network.schedule.is_some() {
            return None;
        }

        let span_us =
            |at_ms: u64, for_ms: u64| at_ms * 1_000..heal_us.min((at_ms + for_ms) * 1_000);
        let mut disturbances: Vec<_> =
            faults.iter().map(|fault| span_us(fault.at_ms, fault.for_ms)).collect();
        if let Some(lost) = cluster.tuning.lost_messages {
            disturbances.push(span_us(lost.at_ms, lost.for_ms));
        }
        // Random loss and withheld rings last until the faults heal. Nodes are cut off only from then on.
        if scenario.stale.is_some() || links().any(|link| link.loss > 0) {
            disturbances.push(0..heal_us);
        }
        if !scenario.cut_off.is_empty() {
            disturbances.push(heal_us..u64::MAX);
        }

        Some(Self { period_us, disturbances, epoch: Epoch(0), epoch_since_us: 0, next_check_us: 0 })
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

        let recovery_us = (RECOVERY_PERIODS + ring.members().len() as u64) * self.period_us;
        let running = || ring.members().keys().filter_map(|id| world.hosts.node(id.0));

        // The healthy time starts again until all running members have the newest ring.
        if self.epoch != ring.epoch() || running().any(|it| it.node.epoch() != ring.epoch()) {
            self.epoch = ring.epoch();
            self.epoch_since_us = now;
        }

        // A recent ring, disturbance or restart excuses any verdict.
        let is_recent =
            |span: &Range<u64>| span.start <= now && now.saturating_sub(span.end) < recovery_us;
        let has_new_ring = now - self.epoch_since_us < recovery_us;
        let was_disturbed = self.disturbances.iter().any(is_recent);
        let has_restarted = || running().any(|host| host.node.ports().uptime().0 < recovery_us);
        if has_new_ring || was_disturbed || has_restarted() {
            return;
        }

        let wrong = wrong_verdict(world, ring, recovery_us);
        world.tally.sometimes(Sometimes::VerdictsChecked);
        // The world records a violation that this closure returns.
        world.look(|_, _| match wrong {
            Some(message) => Err(Violation::new(LIVENESS, message)),
            None => Ok(()),
        });
    }
}

/// Describes a running node that a member does not report as alive.
fn wrong_verdict(world: &World<Store>, ring: &Ring, healthy_us: u64) -> Option<String> {
    for id in ring.members().keys() {
        let Some(verdicts) = inspect(&world.hosts, *id, |node| node.health()) else { continue };
        for (other, health) in verdicts {
            if health != Health::Alive && world.hosts.node(other.0).is_some() {
                return Some(format!(
                    "wrong verdict: {id} reports {other} as {}, although nothing has failed for {} ms",
                    health.name(),
                    healthy_us / 1_000
                ));
            }
        }
    }
    None
}
