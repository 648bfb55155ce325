//! The ring changes that concern zones, weights and limits.
//!
//! A *rebalance* is a joint ring with the same members on both sides. Its new side has other zones, weights or tokens.

use std::{
    collections::BTreeMap,
    hash::{Hash as _, Hasher as _},
};

use xxhash_rust::xxh3::Xxh3;

use super::{
    balancer::Balancer,
    entitlement,
    placement::{Placement, Seat, Side, Zone},
    rule::Rule,
};
use crate::core::{
    ring::{Member, Ring, RingError, RingValue, features::Feature},
    types::{Limits, NodeId, Slot},
};

/// Moving tokens alone is worth a ring change if it lowers the largest deviation of a share by this much.
const MIN_IMPROVEMENT: f64 = 0.02;

/// The reason that a change of zones, weights or limits is rejected. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReconfigurationError {
    /// The ring is joint.
    #[error("a membership change is in progress; retry when it has completed")]
    Changing,
    /// The node is not a member.
    #[error("{0} is not a member of the ring")]
    NoMember(NodeId),
    /// These members would have no zone, while others have one.
    #[error("every member needs a zone once any has one; name one for {}, as in `orrery rebalance --zone NODES=NAME`", .0.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" "))]
    WithoutZone(Vec<NodeId>),
    /// A limit is below the ring's, which are these.
    #[error(
        "limits cannot be lowered, because stored keys and values may already be that long; --max-key is {} and --max-value is {}",
        .0.key, .0.value
    )]
    Lowered(Limits),
    /// The resulting ring would be invalid.
    #[error(transparent)]
    Ring(#[from] RingError),
}

impl Ring {
    /// Returns the zone and weight that place a member in the old replica sets, or a joiner in the new ones.
    pub fn placement_of(&self, node: NodeId) -> &Placement {
        self.value.sections.placements.get(&node).unwrap_or(Placement::DEFAULT)
    }

    /// Returns the placement and the tokens that the change in progress gives a member, if it changes them. That is a
    /// rebalance, or the replacement of a member.
    pub fn target_of(&self, node: NodeId) -> Option<(&Placement, &[Slot])> {
        self.value.sections.targets.get(&node).map(|(placement, tokens)| (placement, &tokens[..]))
    }

    /// Returns the placement that a member has once the change in progress completes.
    pub(crate) fn new_placement_of(&self, node: NodeId) -> &Placement {
        self.target_of(node).map_or_else(|| self.placement_of(node), |(placement, _)| placement)
    }

    /// Returns a member's zone. During a rebalance that is the new one.
    pub fn zone_of(&self, node: NodeId) -> Option<&Zone> {
        self.new_placement_of(node).zone.as_ref()
    }

    /// Returns whether the members have zones, or are getting them.
    #[inline]
    pub fn has_zones(&self) -> bool {
        !self.zones.is_empty()
    }

    /// Returns whether two members have different zones.
    #[inline]
    pub(crate) fn crosses_zones(&self, one: NodeId, other: NodeId) -> bool {
        self.zones.get(one).zip(self.zones.get(other)).is_some_and(|(one, other)| one != other)
    }

    /// Returns whether any member has a zone, or a weight other than the default.
    pub fn has_placements(&self) -> bool {
        !self.value.sections.placements.is_empty()
    }

    /// Returns whether a rebalance is in progress.
    pub fn is_rebalancing(&self) -> bool {
        self.value.sections.targets.keys().any(|id| self.members()[id].state.is_old())
    }

    /// Returns whether this ring is a rebalance, or one may lie between `earlier` and it. A cancelled rebalance leaves
    /// nothing but two epochs and the feature of sections, so this counts the epochs that other changes must have taken.
    pub(crate) fn may_have_rebalanced_since(&self, earlier: &Ring) -> bool {
        let has_admitted = self.value.next_id != earlier.value.next_id;
        let other_epochs = if has_admitted && !self.is_joint() {
            2 // The ring with the joiner, and the final one.
        } else {
            u64::from(has_admitted || earlier.is_joint())
        };

        let has_spare_epochs = self.epoch().0 >= earlier.epoch().0 + other_epochs + 2;
        self.is_rebalancing() || (has_spare_epochs && self.value.policy.has(Feature::Sections))
    }

    /// Returns whether the limits may differ from those of the first ring. They cannot before a change has needed sections,
    /// which the encoding keeps from then on.
    pub fn may_have_raised_limits(&self) -> bool {
        self.value.policy.has(Feature::Sections)
    }

    /// Returns the joint ring that gives these members their placements, and every member its entitlement. Returns
    /// `None` if the ring already does.
    ///
    /// # Errors
    ///
    /// The ring is joint, a node is not a member, or only some members would have zones.
    pub fn rebalanced(
        &self,
        placements: &BTreeMap<NodeId, Placement>,
    ) -> Result<Option<Self>, ReconfigurationError> {
        if self.is_joint() {
            return Err(ReconfigurationError::Changing);
        }
        if let Some(unknown) = placements.keys().find(|node| !self.has(**node)) {
            return Err(ReconfigurationError::NoMember(*unknown));
        }

        let before = Vec::from_iter(self.value.seats(Side::Old));
        let mut seats = before.clone();
        for seat in &mut seats {
            seat.placement = placements.get(&seat.id).unwrap_or(seat.placement);
        }
        let without_zone = seats.iter().filter(|seat| seat.placement.zone.is_none());
        let without_zone = Vec::from_iter(without_zone.map(|seat| seat.id));
        if (1..seats.len()).contains(&without_zone.len()) {
            return Err(ReconfigurationError::WithoutZone(without_zone));
        }

        // New placements always need a ring change, but moving tokens alone must be worth the transfer.
        let mut balancer = Balancer::new(&seats, self.replication(), self.size());
        let deviation = balancer.max_deviation();
        let tokens = balancer.rebalance();
        if seats == before && deviation - balancer.max_deviation() < MIN_IMPROVEMENT {
            return Ok(None);
        }

        // The targets form the new side of the joint ring, and the old side stays as it is.
        let mut sections = self.value.sections.clone();
        for ((before, seat), tokens) in before.into_iter().zip(seats).zip(tokens) {
            if before != (Seat { tokens: &tokens, ..seat }) {
                sections.targets.insert(seat.id, (seat.placement.clone(), tokens));
            }
        }
        Ok(Some(self.successor(self.members().clone(), sections)?))
    }

    /// Returns the next ring, with higher limits on keys and values. Returns `None` if the ring already has these.
    ///
    /// # Errors
    ///
    /// The ring is joint, or a limit is below the ring's or above [`Limits::MAX`].
    pub fn with_raised_limits(&self, limits: Limits) -> Result<Option<Self>, ReconfigurationError> {
        if limits == self.limits() {
            return Ok(None);
        }
        if limits.key < self.limits().key || limits.value < self.limits().value {
            return Err(ReconfigurationError::Lowered(self.limits()));
        }
        if self.is_joint() {
            return Err(ReconfigurationError::Changing);
        }

        let next = self.next(self.members().clone())?.value;
        let policy = next.policy.with(Feature::Sections);
        Ok(Some(RingValue { policy, limits, ..next }.try_into()?))
    }

    /// Returns the final ring that follows this joint one, in which only `members` remain.
    pub(in crate::core::ring) fn settle(
        &self,
        mut members: BTreeMap<NodeId, Member>,
        side: Side,
    ) -> Result<Self, RingError> {
        let mut sections = self.value.sections.clone();
        for (id, (placement, tokens)) in std::mem::take(&mut sections.targets) {
            if let Some(member) = members.get_mut(&id).filter(|_| side == Side::New) {
                member.tokens = tokens;
                sections.placements.insert(id, placement);
            }
        }
        self.successor(members, sections)
    }

    /// Allocates the tokens of a process that joins `members`.
    pub(in crate::core::ring) fn tokens_for(
        &self,
        members: &BTreeMap<NodeId, Member>,
        placement: &Placement,
    ) -> Vec<Slot> {
        let stays = |seat: &Seat<'_>| members.get(&seat.id).is_some_and(|it| it.state.is_new());
        let joiner = Seat { id: self.value.next_id, placement, tokens: &[] };
        let seats = Vec::from_iter(self.value.seats(Side::New).filter(stays).chain([joiner]));
        let occupied = members.values().flat_map(|member| member.tokens.iter().copied());
        Balancer::new(&seats, self.replication(), self.size()).join(occupied)
    }

    /// Returns the number of slots of which each member is a replica, once the change in progress completes.
    pub fn shares(&self) -> BTreeMap<NodeId, usize> {
        let mut shares = BTreeMap::from_iter(self.value.seats(Side::New).map(|seat| (seat.id, 0)));
        for (owners, slots) in self.set_sizes() {
            for id in owners.members(owners.new_set()) {
                *shares.entry(id).or_default() += slots;
            }
        }
        shares
    }

    /// Returns the number of slots to which each member of [`Ring::shares`] is entitled: its weight's part of what its
    /// zone holds, and at most one full copy.
    pub fn entitlements(&self) -> BTreeMap<NodeId, f64> {
        let shares = self.shares();
        let size = f64::from(self.size());
        let placements = self.value.seats(Side::New).map(|seat| seat.placement);
        let (rule, weights) = self.rule_and_weights(placements);

        let mut copies = vec![0.0; rule.zones()];
        for (zone, slots) in rule.zone_of().iter().zip(shares.values()) {
            copies[*zone] += *slots as f64 / size;
        }

        let parts = entitlement::of_members(&rule, &weights, &copies);
        shares.into_keys().zip(parts.into_iter().map(|part| part * size)).collect()
    }

    /// Returns a hash of all that determines the old replica sets. Only a change that completes alters it.
    pub(crate) fn layout_hash(&self) -> u64 {
        let mut hasher = Xxh3::new();
        for Seat { id, placement, tokens } in self.value.seats(Side::Old) {
            (id, placement, tokens).hash(&mut hasher);
        }
        hasher.finish()
    }

    fn rule_and_weights<'a>(&self, all: impl Iterator<Item = &'a Placement>) -> (Rule, Vec<f64>) {
        let all = Vec::from_iter(all);
        let weights = all.iter().map(|it| f64::from(it.weight.get())).collect();
        (Rule::new(all, self.replication()), weights)
    }
}
