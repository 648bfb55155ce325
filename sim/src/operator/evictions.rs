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
    let stay = ring.members().values().filter(|member| member.state.is_new()).count();
    let enough_left = || {
        ring.owner_sets().all(|owners| {
            let left = owners.members(owners.old()).filter(|node| !died.contains(node)).count();
            left >= owners.old().len().div_ceil(2)
        })
    };
    let zone_takes_over = |dead: &NodeId| {
        let is_peer = |id: &NodeId| ring.zone_of(*id) == ring.zone_of(*dead);
        let active = ring.states().iter().filter(|(_, state)| *state == MemberState::Active);
        let alive = active.map(|(id, _)| id).filter(is_peer).filter(|id| !died.contains(id));
        ring.zone_of(*dead).is_none() || alive.count() >= ring.replication().max(died.len())
    };
    stay > ring.replication() && enough_left() && died.iter().all(zone_takes_over)
}

/// Returns whether a change evicts a joiner. Members drop a dead joiner themselves, even if automatic eviction is off.
pub(super) fn is_joiner(ring: &Ring, change: &Change) -> bool {
    matches!(change, Change::Evict(id) if ring.states().get(*id) == Some(MemberState::Joining))
}
