//! Replacements: a process that joins at a dead member's address takes over that member's slots.
//!
//! No data then moves between the other members, so the change waits for none of them. That matters when several
//! members of one zone are lost.
//!
//! The two members cannot have the same tokens, because a ring's tokens are distinct. The joiner gets its predecessor's as a
//! target, which counts only on the new side.

use std::collections::{BTreeMap, BTreeSet};

use super::{Change, Joiner, JoinerPlacements, Member, MemberState, Placement, Ring, Weight, Zone};
use crate::core::types::{NodeId, Slot};

/// The options with which a process asks for a zone and a weight.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PlacementOptions {
    pub(crate) zone: Option<Zone>,
    /// The zone to join for as long as `zone` has no members.
    pub(crate) interim_zone: Option<Zone>,
    pub(crate) weight: Option<Weight>,
}

impl Ring {
    /// Returns the member that a joiner replaces, unless that member is still joining itself and so has no place yet.
    pub(crate) fn predecessor_of(&self, joiner: &Joiner) -> Option<NodeId> {
        let mut members = self.members().iter();
        let found =
            members.find(|(id, member)| member.state.is_old() && joiner.displaces(**id, member));
        found.map(|(id, _)| *id)
    }

    /// Returns the placement that a joiner's options mean in this ring. What they leave open comes from its
    /// predecessor.
    pub(crate) fn placement_from(&self, joiner: &Joiner, options: &PlacementOptions) -> Placement {
        let PlacementOptions { zone, interim_zone, weight } = options;
        let inherited = self.predecessor_of(joiner).map(|id| self.new_placement_of(id));
        let inherited_zone = inherited.and_then(|placement| placement.zone.as_ref());

        // The options stay the same after the rebalance that ends the interim, so the ring must show which zone they
        // mean.
        let has_members = |zone| self.states().keys().any(|id| self.zone_of(id) == Some(zone));
        let has_started = zone.as_ref().is_some_and(has_members);
        let interim_zone =
            interim_zone.as_ref().filter(|interim| !has_started || inherited_zone == Some(interim));

        let zone = interim_zone.or(zone.as_ref()).or(inherited_zone);
        let weight = weight.or(inherited.map(|placement| placement.weight));
        Placement::new(zone.cloned(), weight.unwrap_or_default())
    }

    /// Returns the next ring, in which a joiner takes over from its predecessor. Returns `None` if it has none, or asks
    /// for another zone or weight.
    pub(super) fn with_replacement(&self, joiner: &Joiner, placement: &Placement) -> Option<Ring> {
        let predecessor = self.predecessor_of(joiner)?;
        if self.new_placement_of(predecessor) != placement {
            return None;
        }

        let id = self.value.next_id;
        let mut members = self.members().clone();
        let mut sections = self.value.sections.clone();
        let occupied: BTreeSet<Slot> =
            members.values().flat_map(|member| member.tokens.iter().copied()).collect();
        let inherited = match self.target_of(predecessor) {
            Some((_, tokens)) => tokens.to_vec(),
            None => members[&predecessor].tokens.clone(),
        };

        sections.placements.insert(id, placement.clone());
        sections.targets.insert(id, (placement.clone(), inherited));
        // Every member needs a token, even if a target overrides it.
        let tokens = vec![(0..self.size()).map(Slot).find(|slot| !occupied.contains(slot))?];

        // Under another name, the address may be that of several members.
        for (other, member) in &mut members {
            if joiner.displaces(*other, member) {
                if !member.state.is_old() {
                    return None;
                }
                member.state = MemberState::Evicted;
            }
        }
        let Joiner { address, client, instance, .. } = joiner.clone();
        members
            .insert(id, Member { address, client, instance, state: MemberState::Joining, tokens });
        self.successor(members, sections).ok()
    }

    /// Returns the successor of this joint ring in which one of the joiners in `changes` takes over from a member that
    /// the change waits for, or that it removes. Other replacements wait until the ring is final.
    pub(super) fn replacement_during_change(
        &self,
        changes: &BTreeSet<Change>,
        placements: &JoinerPlacements,
    ) -> Option<Ring> {
        changes.iter().find_map(|change| {
            let Change::Join(joiner) = change else { return None };
            let predecessor = self.predecessor_of(joiner)?;
            let is_evicted = self.states().get(predecessor) == Some(MemberState::Evicted);
            let is_urgent = is_evicted || self.waits_for(predecessor);
            if !is_urgent || self.reflects(change) || self.allows(change).is_err() {
                return None;
            }

            let next = self.with_replacement(joiner, &self.placement_for(joiner, placements)?)?;
            next.has_few_joiners().then_some(next)
        })
    }

    /// Gives the replacements among `members` their predecessors' tokens, for a ring that drops all targets.
    pub(super) fn apply_inherited_tokens(&self, members: &mut BTreeMap<NodeId, Member>) {
        for id in self.states().keys().filter(|id| !self.members()[id].state.is_old()) {
            let Some((_, inherited)) = self.target_of(id) else { continue };
            let is_taken = |token| members.values().any(|member| member.tokens.contains(token));
            if !inherited.iter().any(is_taken)
                && let Some(member) = members.get_mut(&id)
            {
                member.tokens = inherited.to_vec();
            }
        }
    }

    /// Gives a place back to the member that a dropped joiner was replacing. Its slots would otherwise move to the
    /// other members, and the next attempt could not inherit its zone and weight.
    pub(super) fn restore_predecessor(
        &self,
        joiner: NodeId,
        members: &mut BTreeMap<NodeId, Member>,
    ) {
        let Some(dropped) = self.members().get(&joiner).filter(|it| !it.state.is_old()) else {
            return;
        };
        let inherited = self.target_of(joiner).map(|(_, tokens)| tokens);

        for member in members.values_mut().filter(|member| member.state == MemberState::Evicted) {
            if member.address == dropped.address || inherited == Some(&member.tokens[..]) {
                member.state = MemberState::Active;
            }
        }
    }
}

#[cfg(test)]
mod tests;
