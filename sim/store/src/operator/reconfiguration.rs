//! The operator's changes of zones, weights and limits.

use std::collections::VecDeque;

use kv::core::ring::{Change, Ring};
use sim_engine::low_level::world::World;

use crate::{
    coverage::Sometimes,
    scenario::{
        AdminRequest, Scenario,
        reconfiguration::{Reconfiguration, ReconfigurationKind},
    },
    system::Store,
};

/// The reconfigurations of a run.
pub(super) struct Reconfigurations {
    /// Those that have not taken effect, each with the time of its next request.
    pub(super) queue: VecDeque<Reconfiguration>,
    /// The last rebalance that was requested.
    pub(super) rebalance: Option<ReconfigurationKind>,
}

impl Reconfigurations {
    /// Queues those of a scenario. Each is due when the faults heal, at the latest.
    pub(super) fn of(scenario: &Scenario) -> Self {
        let mut queue = VecDeque::from(scenario.cluster.tuning.reconfigurations.clone());
        for reconfiguration in &mut queue {
            reconfiguration.at_ms = reconfiguration.at_ms.min(scenario.heal_at_ms);
        }
        Self { queue, rebalance: None }
    }

    /// Gives a joiner its placement, once the operator uses zones.
    pub(super) fn with_placement(&self, change: Change) -> AdminRequest {
        let Change::Join(joiner) = change else { return AdminRequest::Change(change) };
        match self.rebalance.as_ref().and_then(|it| it.placement(joiner.instance as u32)) {
            Some(placement) => AdminRequest::PlacedJoin(joiner, placement),
            None => AdminRequest::Change(Change::Join(joiner)),
        }
    }
}

/// Counts what a transition between two rings does to zones and limits.
pub(super) fn count_events(before: &Ring, after: &Ring, world: &mut World<Store>) {
    let ends_rebalance = before.is_rebalancing() && !after.is_joint();
    let has_moved = |id| {
        after.members().get(&id).is_some_and(|member| {
            after.placement_of(id) != before.placement_of(id)
                || member.tokens != before.members()[&id].tokens
        })
    };
    let is_applied = ends_rebalance && before.states().keys().any(has_moved);
    let has_grown = after.members().len() > before.members().len();

    for (has_happened, event) in [
        (is_applied, Sometimes::Rebalanced),
        (ends_rebalance && !is_applied, Sometimes::RebalanceCancelled),
        (before.is_rebalancing() && after.is_rebalancing(), Sometimes::EvictedWhileRebalancing),
        (before.has_zones() && has_grown, Sometimes::JoinedZone),
        (before.limits() != after.limits(), Sometimes::LimitsRaised),
    ] {
        if has_happened {
            world.tally.sometimes(event);
        }
    }
}
