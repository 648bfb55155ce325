//! The operator's requests for ring changes, and their retries.

use harness::low_level::world::World;
use kv::core::{
    ring::{Change, ChangeError},
    types::NodeId,
};

use super::{
    RETRY_INTERVAL_US, StoreOperator,
    evictions::{can_evict, is_joiner},
    reconfiguration::Reconfigurations,
};
use crate::{
    compat::RingRequest, coverage::Sometimes, scenario::reconfiguration::ReconfigurationKind,
    system::Store,
};

impl StoreOperator {
    /// Requests the next reconfiguration if it is due, until a ring reflects it.
    pub(super) fn reconfigure(&mut self, world: &mut World<Store>) {
        let ring = &self.newest;
        let now_ms = world.at() / 1_000;
        let Reconfigurations { queue, rebalance } = &mut self.reconfigurations;
        let Some(next) = queue.front_mut().filter(|next| next.at_ms <= now_ms) else { return };
        let is_reflected = match &next.kind {
            ReconfigurationKind::Rebalance(_) | ReconfigurationKind::Weights(_) => {
                *rebalance = Some(next.kind.clone());
                ring.states().keys().all(|id| {
                    let target = ring.target_of(id).map_or(ring.placement_of(id), |(it, _)| it);
                    Some(target) == next.kind.placement(id.0).as_ref()
                })
            }
            ReconfigurationKind::RaiseLimits(limits) => {
                ring.limits().key >= limits.key && ring.limits().value >= limits.value
            }
        };
        if is_reflected {
            queue.pop_front();
        } else if !ring.is_joint() {
            next.at_ms = now_ms + RETRY_INTERVAL_US / 1_000;
            let members = Vec::from_iter(ring.states().keys());
            let member = members[self.random.random_range(0..members.len())];
            world.change(member.0, RingRequest::Reconfigure(next.kind.clone()).to_change());
        }
    }

    /// Requests the changes that are due, and retries those that have not taken effect.
    pub(super) fn request_changes(&mut self, world: &mut World<Store>) {
        let now = world.at();
        let newest = self.newest.clone();
        let instances = &self.instances;
        let mut pending = std::mem::take(&mut self.pending);
        let members: Vec<NodeId> = newest.members().keys().copied().collect();
        pending.retain_mut(|pending| {
            if pending.at > now {
                return true;
            }
            if let Change::Cancel(epoch) = &mut pending.change
                && !pending.requested
            {
                // Wait until there is a change to cancel.
                if !newest.is_joint() && now < self.heal_at_us {
                    return true;
                }
                *epoch = newest.epoch();
            }
            // A dead node must end up evicted, even if its eviction is cancelled.
            let is_done = match &pending.change {
                Change::Evict(node) if pending.is_dead => !newest.members().contains_key(node),
                Change::Join(joiner) => instances.contains(&joiner.instance),
                change => newest.reflects(change),
            };
            if is_done {
                return false;
            }
            if newest.reflects(&pending.change) && pending.is_dead {
                return true;
            }
            // Leave the eviction to the members if they can do it themselves.
            let drops_it = self.detects && is_joiner(&newest, &pending.change);
            if pending.is_dead && (drops_it || self.evicts && can_evict(&newest, &self.died)) {
                return true;
            }
            let refused = newest.allows(&pending.change).err();
            if matches!(refused, Some(ChangeError::Last(_))) && pending.is_dead {
                // All other members are leaving, so that change must be cancelled first.
                let member = members[self.random.random_range(0..members.len())];
                world.change(member.0, Change::Cancel(newest.epoch()));
                pending.at = now + RETRY_INTERVAL_US;
                return true;
            }
            if refused.is_some() {
                world.tally.sometimes(Sometimes::Refused);
                return false;
            }
            if pending.requested {
                world.tally.sometimes(Sometimes::AskedAgain);
            }
            pending.requested = true;
            if let Change::Leave(node) | Change::Evict(node) = &pending.change {
                self.removal_requested.insert(*node);
            }
            pending.at = now + RETRY_INTERVAL_US;
            let member = members[self.random.random_range(0..members.len())];
            world.change(member.0, self.reconfigurations.with_placement(pending.change.clone()));
            true
        });
        self.pending = pending;
    }
}
