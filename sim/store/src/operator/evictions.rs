//! Predicts which dead members the cluster evicts without an operator.

use std::collections::BTreeSet;

use kv::core::{
    ring::{Change, MemberState, Ring},
    types::NodeId,
};

/// Returns whether the ring allows automatic eviction of the dead members: it has more than R members to take over
/// their slots, and enough replicas of their data survive. With zones, each also needs a zone that is mostly alive, and that
/// alone can take its place.
pub(super) fn can_evict(ring: &Ring, died: &BTreeSet<NodeId>) -> bool {
    let staying = ring.members().values().filter(|member| member.state.is_new()).count();
    staying > ring.replication()
        && enough_replicas_survive(ring, died)
        && died.iter().all(|dead| zone_takes_over(ring, *dead, died))
}

/// Returns whether at least half of each slot's old replicas are alive.
fn enough_replicas_survive(ring: &Ring, died: &BTreeSet<NodeId>) -> bool {
    ring.owner_sets().all(|owners| {
        let alive = owners.members(owners.old()).filter(|node| !died.contains(node)).count();
        alive >= owners.old().len().div_ceil(2)
    })
}

/// Returns whether a dead member's zone, if it has one, has enough live members to replace it.
fn zone_takes_over(ring: &Ring, dead: NodeId, died: &BTreeSet<NodeId>) -> bool {
    let Some(zone) = ring.zone_of(dead) else { return true };

    let active = ring.states().iter().filter(|(_, state)| *state == MemberState::Active);
    let alive = active.filter(|(id, _)| ring.zone_of(*id) == Some(zone) && !died.contains(id));
    alive.count() >= ring.replication().max(died.len())
}

/// Returns whether a change evicts a joiner. Members drop a dead joiner themselves, even if automatic eviction is off.
pub(super) fn is_joiner(ring: &Ring, change: &Change) -> bool {
    matches!(change, Change::Evict(id) if ring.states().get(*id) == Some(MemberState::Joining))
}
