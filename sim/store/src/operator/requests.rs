//! The operator's requests for ring changes, and their retries.
//!
//! A *change* concerns a member, and a *reconfiguration* zones, weights or limits. The operator repeats a request
//! through random members until the newest ring *reflects* it. A *joint* ring has a change in progress.

use kv::core::{
    ring::{Change, ChangeError},
    types::NodeId,
};
use sim_engine::low_level::world::World;

use super::{
    RETRY_INTERVAL_US, StoreOperator,
    evictions::{can_evict, is_joiner},
    reconfiguration::Reconfigurations,
    schedule::PendingChange,
};
use crate::{
    coverage::Sometimes,
    scenario::{AdminRequest, reconfiguration::ReconfigurationKind},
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
                // Later joiners get their placements from the latest rebalance.
                *rebalance = Some(next.kind.clone());
                ring.states().keys().all(|id| {
                    // During a rebalance, a member counts with the placement to which it is moving.
                    let placement = match ring.target_of(id) {
                        Some((target, _)) => target,
                        None => ring.placement_of(id),
                    };
                    let wanted = next.kind.placement(id.0);
                    wanted.as_ref() == Some(placement)
                })
            }
            ReconfigurationKind::RaiseLimits(limits) => {
                ring.limits().key >= limits.key && ring.limits().value >= limits.value
            }
        };

        if is_reflected {
            queue.pop_front();
        } else if !ring.is_joint() {
            // The reconfiguration stays at the front of the queue, and is due again after the retry interval.
            next.at_ms = now_ms + RETRY_INTERVAL_US / 1_000;
            let members = Vec::from_iter(ring.states().keys());
            let member = members[self.random.random_range(0..members.len())];
            world.change(member.0, AdminRequest::Reconfigure(next.kind.clone()));
        }
    }

    /// Requests the changes that are due, and retries those that have not taken effect.
    pub(super) fn request_changes(&mut self, world: &mut World<Store>) {
        let mut pending = std::mem::take(&mut self.pending);
        pending.retain_mut(|pending| self.advance_change(pending, world));
        self.pending = pending;
    }

    /// Requests a change if it is due and still needed. Returns whether it stays pending.
    fn advance_change(&mut self, pending: &mut PendingChange, world: &mut World<Store>) -> bool {
        let now = world.at();
        if pending.at > now {
            return true;
        }

        // A cancellation is scheduled without an epoch. It gets that of the newest ring when it is first
        // requested.
        if let Change::Cancel(epoch) = &mut pending.change
            && !pending.requested
        {
            // Wait until there is a change to cancel.
            if !self.newest.is_joint() && now < self.heal_at_us {
                return true;
            }
            *epoch = self.newest.epoch();
        }

        if self.has_taken_effect(pending) {
            return false;
        }
        if pending.is_dead && self.is_left_to_members(&pending.change) {
            return true;
        }

        match self.newest.allows(&pending.change) {
            Ok(()) => self.request(pending, world),
            // All other members are leaving, so that change must be cancelled first.
            Err(ChangeError::Last(_)) if pending.is_dead => {
                let member = self.draw_member();
                world.change(member.0, AdminRequest::Change(Change::Cancel(self.newest.epoch())));
            }
            Err(_) => {
                world.tally.sometimes(Sometimes::Refused);
                return false;
            }
        }

        pending.at = now + RETRY_INTERVAL_US;
        true
    }

    /// Returns whether a change needs no further request.
    fn has_taken_effect(&self, pending: &PendingChange) -> bool {
        match &pending.change {
            // A dead node must end up evicted, even if its eviction is cancelled.
            Change::Evict(node) if pending.is_dead => !self.newest.members().contains_key(node),
            Change::Join(joiner) => self.instances.contains(&joiner.instance),
            change => self.newest.reflects(change),
        }
    }

    /// Returns whether the members have begun the eviction of a dead node, or can begin it themselves.
    fn is_left_to_members(&self, eviction: &Change) -> bool {
        self.newest.reflects(eviction)
            || (self.detects && is_joiner(&self.newest, eviction))
            || (self.evicts && can_evict(&self.newest, &self.died))
    }

    /// Sends a change to a random member.
    fn request(&mut self, pending: &mut PendingChange, world: &mut World<Store>) {
        if pending.requested {
            world.tally.sometimes(Sometimes::AskedAgain);
        }
        pending.requested = true;
        if let Change::Leave(node) | Change::Evict(node) = &pending.change {
            self.removal_requested.insert(*node);
        }

        let member = self.draw_member();
        world.change(member.0, self.reconfigurations.with_placement(pending.change.clone()));
    }

    fn draw_member(&mut self) -> NodeId {
        let members: Vec<NodeId> = self.newest.members().keys().copied().collect();
        members[self.random.random_range(0..members.len())]
    }
}
