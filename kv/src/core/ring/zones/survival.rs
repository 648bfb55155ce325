//! The loss of a zone: what it would cost, and how it differs from the loss of a member.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    placement::{Side, Zone},
    rule::Rule,
};
use crate::core::{
    ring::{MemberState, NodeSet, Ring},
    types::NodeId,
};

/// The cost of losing one zone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ZoneLoss {
    /// The zone.
    pub zone: Zone,
    /// Its members.
    pub members: BTreeSet<NodeId>,
    /// The number of slots whose other replicas are not a majority, in the old or the new set.
    pub slots_without_quorum: usize,
    /// The number of slots without another old replica.
    pub slots_lost: usize,
    /// Whether the other members are a majority. They need one to change the ring, and to resume after a pause or a
    /// restart.
    pub keeps_majority: bool,
}

impl Ring {
    fn members_by_zone(&self) -> BTreeMap<&Zone, BTreeSet<NodeId>> {
        let mut zones: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (zone, id) in self.states().keys().filter_map(|id| Some((self.zone_of(id)?, id))) {
            zones.entry(zone).or_default().insert(id);
        }
        zones
    }

    /// Returns what the loss of each zone would cost, in the order of their names.
    pub fn zone_losses(&self) -> Vec<ZoneLoss> {
        let sets = self.set_sizes();
        let loss = |(zone, members): (&Zone, BTreeSet<NodeId>)| {
            let mut slots_without_quorum = 0;
            let mut slots_lost = 0;
            for (owners, slots) in &sets {
                let others = owners.positions(|id| !members.contains(id));
                let has_quorum = |set: NodeSet| 2 * set.and(others).len() > set.len();
                if !has_quorum(owners.old()) || !has_quorum(owners.new_set()) {
                    slots_without_quorum += slots;
                }
                if owners.old().and(others).is_empty() {
                    slots_lost += slots;
                }
            }

            let others = self.states().keys().filter(|id| !members.contains(id)).collect();
            let zone = zone.clone();
            let keeps_majority = self.is_majority(&others);
            ZoneLoss { zone, members, slots_without_quorum, slots_lost, keeps_majority }
        };
        self.members_by_zone().into_iter().map(loss).collect()
    }

    /// Returns whether the ring has zones and, whichever of them is lost, every slot keeps its quorum and a majority of
    /// the members remains.
    pub fn survives_zone_loss(&self) -> bool {
        let is_survived = |loss: &ZoneLoss| loss.slots_without_quorum == 0 && loss.keeps_majority;
        self.has_zones() && self.zone_losses().iter().all(is_survived)
    }

    /// Returns the active members of the zones that are having an outage: more than half of them are among `down`. A
    /// cluster in one zone has none.
    pub(crate) fn members_in_outage(&self, down: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let zones = self.members_by_zone();
        let has_several = zones.len() > 1;
        let in_outage = zones.into_values().filter_map(|mut members| {
            members.retain(|id| self.states().get(*id) == Some(MemberState::Active));
            let is_down = 2 * members.intersection(down).count() > members.len();
            (has_several && is_down).then_some(members)
        });
        in_outage.flatten().collect()
    }

    /// Returns whether the rest of a member's zone, without the members in `gone`, can hold as many replicas of each
    /// slot as the zone does now. In a cluster with at most one zone it always can.
    pub(crate) fn zone_can_replace(&self, node: NodeId, gone: &BTreeSet<NodeId>) -> bool {
        if !self.has_zones() {
            return true;
        }

        let seats = Vec::from_iter(self.value.seats(Side::New));
        let rule = Rule::new(seats.iter().map(|seat| seat.placement), self.replication());
        let zones = seats.iter().map(|seat| seat.id).zip(rule.zone_of());
        let Some((_, own)) = zones.clone().find(|(id, _)| *id == node) else { return true };
        let remaining = zones.filter(|(id, zone)| *zone == own && !gone.contains(id)).count();
        rule.zones() == 1 || remaining >= *rule.copies(*own).end()
    }
}
