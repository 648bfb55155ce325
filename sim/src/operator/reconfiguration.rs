//! The operator's changes of zones, weights and limits.

use std::collections::VecDeque;

use harness::world::World;
use kv::core::ring::{Change, Ring};

use crate::{
    compat::RingRequest,
    coverage::ZoneEvent,
    scenario::reconfiguration::{Reconfiguration, Sites},
    system::Store,
};

/// The reconfigurations of a run.
#[derive(Default)]
pub(super) struct Reconfigurations {
    /// Those that have not taken effect, each with the time of its next request.
    pub(super) queue: VecDeque<Reconfiguration>,
    /// The sites of the last rebalance that was requested.
    pub(super) sites: Option<Sites>,
}

impl Reconfigurations {
    /// Gives a joiner its placement, once the operator uses zones.
    pub(super) fn with_placement(&self, change: Change) -> Change {
        match (change, &self.sites) {
            (Change::Join(joiner), Some(sites)) => {
                let placement = sites.placement(joiner.instance as u32);
                RingRequest::Join(joiner, placement).to_change()
            }
            (change, _) => change,
        }
    }
}

/// Counts what a transition between two rings does to zones and limits.
pub(super) fn count_events(before: &Ring, after: &Ring, world: &mut World<Store>) {
    let was_rebalancing = before.is_rebalancing() && !after.is_joint();
    let has_moved = |id| {
        after.members().get(&id).is_some_and(|member| {
            (after.placement_of(id), &member.tokens)
                != (before.placement_of(id), &before.members()[&id].tokens)
        })
    };
    let is_applied = was_rebalancing && before.states().keys().any(has_moved);
    for (has_happened, event) in [
        (is_applied, ZoneEvent::Rebalanced),
        (was_rebalancing && !is_applied, ZoneEvent::RebalanceCancelled),
        (before.is_rebalancing() && after.is_rebalancing(), ZoneEvent::EvictedWhileRebalancing),
        (
            before.has_zones() && after.members().len() > before.members().len(),
            ZoneEvent::JoinedZone,
        ),
        (before.limits() != after.limits(), ZoneEvent::LimitsRaised),
    ] {
        if has_happened {
            world.tally.sometimes(event);
        }
    }
}
