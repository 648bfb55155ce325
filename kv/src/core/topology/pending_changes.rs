//! Pending changes: those requested at this member, and the evictions that it derives from the failure detector.

use std::collections::BTreeSet;

use super::state::Topology;
use crate::core::{
    ring::{Change, Joiner, Member, MemberState},
    types::{Epoch, NodeId},
};

/// The maximum number of pending joins per node, apart from one replacement for each member. Further ones are dropped,
/// and their joiners retry.
pub(super) const MAX_PENDING_JOINS: usize = 64;

impl Topology {
    /// Records a requested change.
    pub(super) fn request_change(&mut self, change: Change) {
        if self.ring.reflects(&change) {
            return;
        }

        if let Change::Join(joiner) = &change {
            if self.ring.is_join_cancelled(joiner.instance) {
                return;
            }

            // Of two processes at one address, the latest to make a request is the live one.
            let is_same_address =
                |c: &Change| matches!(c, Change::Join(j) if j.address == joiner.address);
            self.pending.retain(|wanted, _| !is_same_address(wanted));
            if !self.has_capacity_for(joiner) {
                return;
            }
        }

        if let Change::Client(node, _) = &change {
            // A member announces a new address when it has moved.
            let is_same_member =
                |c: &Change| matches!(c, Change::Client(member_id, _) if member_id == node);
            self.pending.retain(|wanted, _| !is_same_member(wanted));
        }

        self.pending.insert(change, self.ring.epoch());
        // Each member may have one replacement beyond the limit.
        assert_bound!(
            MAX_PENDING_JOINS,
            self.pending.keys().filter(|change| matches!(change, Change::Join(_))).count(),
            knob!(MAX_PENDING_JOINS) + self.ring.members().len()
        );
    }

    /// Returns whether a join may become pending. The first to replace a member always may: the change in progress may
    /// be waiting for that dead member, and the other joins for that change, so they would never free their capacity.
    fn has_capacity_for(&self, joiner: &Joiner) -> bool {
        let pending = self.pending.keys().filter_map(|change| match change {
            Change::Join(other) => Some(other),
            Change::Leave(_) | Change::Evict(_) | Change::Cancel(_) | Change::Client(..) => None,
        });
        let is_first_to_replace = |(id, member): (&NodeId, &Member)| {
            joiner.displaces(*id, member)
                && !pending.clone().any(|other| other.displaces(*id, member))
        };
        pending.clone().count() < knob!(MAX_PENDING_JOINS)
            || self.ring.members().iter().any(is_first_to_replace)
    }

    /// Removes a change that is no longer requested.
    pub(super) fn withdraw(&mut self, change: &Change) {
        self.pending.remove(change);
        if let Change::Join(joiner) = change {
            let own = self.ring.members().get(&self.config.node);
            self.has_withdrawn |= own.is_some_and(|own| own.instance == joiner.instance);
        }
    }

    /// Returns the changes that this member wants, whether or not they fit.
    pub(super) fn wanted_changes(&self) -> BTreeSet<Change> {
        let mut changes = self.evictions();
        changes.extend(self.dropped_joiners().map(Change::Evict));

        // A join requested before this ring was decided may come from an earlier process at the address of the current
        // joiner.
        let is_late = |change: &Change, requested_at: Epoch| {
            let joins = matches!(change, Change::Join(_));
            joins && self.ring.is_joint() && requested_at < self.ring.epoch()
        };
        let others =
            self.pending.iter().filter(|(change, requested_at)| !is_late(change, **requested_at));
        changes.extend(others.map(|(change, _)| change.clone()));

        // The ring may have gained zones since a join was requested.
        changes.retain(|change| !self.ring.lacks_zone(change, &self.joiner_placements));
        changes
    }

    /// Returns the joiners to drop: dead ones, and this node if it has withdrawn.
    pub(super) fn dropped_joiners(&self) -> impl Iterator<Item = NodeId> + '_ {
        let own = self.has_withdrawn.then_some(self.config.node);
        let all = self.dead_joiners.iter().copied().chain(own);
        all.filter(|id| self.ring.states().get(*id) == Some(MemberState::Joining))
    }

    /// Returns the evictions of members that appear permanently down. An active member is evicted only if another
    /// member, of its own zone if it has one, can take over its slots. The capacity rule applies later.
    pub(super) fn evictions(&self) -> BTreeSet<Change> {
        if self.gone.is_empty() {
            return BTreeSet::new();
        }
        let members = self.ring.members();

        // A join may fail, so joiners normally do not count as replacements. But a change that waits for a dead active
        // member can complete only by evicting it; in that case live joiners count.
        let is_active =
            |id: &NodeId| members.get(id).is_some_and(|member| member.state == MemberState::Active);
        let counts_joiners =
            self.ring.is_joint() && self.ring.reporters().intersection(&self.gone).any(is_active);
        let stays = |(id, member): &(&NodeId, &Member)| match member.state {
            MemberState::Active => true,
            MemberState::Joining => {
                counts_joiners && !self.gone.contains(id) && !self.dead_joiners.contains(id)
            }
            MemberState::Leaving | MemberState::Evicted => false,
        };
        let stay = members.iter().filter(stays).count();

        // Evict no active member if some slot would keep too few replicas, because the change could not complete.
        let mut spare = if self.ring.can_lose(&self.gone) {
            stay.saturating_sub(self.ring.replication())
        } else {
            0
        };

        let is_due = |node: &&NodeId| match members.get(node).map(|member| member.state) {
            Some(MemberState::Active) if !self.ring.zone_can_replace(**node, &self.gone) => false,
            Some(MemberState::Active) if spare == 0 => false,
            Some(MemberState::Active) => {
                spare -= 1;
                true
            }
            Some(MemberState::Joining | MemberState::Leaving) => true,
            Some(MemberState::Evicted) | None => false,
        };
        self.gone.iter().filter(is_due).map(|node| Change::Evict(*node)).collect()
    }
}
