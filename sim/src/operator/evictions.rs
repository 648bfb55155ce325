//! Predicts which dead members the cluster evicts without an operator.

use std::collections::BTreeSet;

use kv::core::{
    ring::{Change, MemberState, Ring},
    types::NodeId,
};

/// Returns whether the ring allows automatic eviction of the dead members: it has more than R members to take over
/// their slots, and enough replicas of their data survive.
pub(super) fn can_evict(ring: &Ring, died: &BTreeSet<NodeId>) -> bool {
    let stay = ring.members().values().filter(|member| member.state.is_new()).count();
    let enough_left = || {
        ring.owner_sets().all(|owners| {
            let left = owners.members(owners.old()).filter(|node| !died.contains(node)).count();
            left >= owners.old().len().div_ceil(2)
        })
    };
    stay > ring.replication() && enough_left()
}

/// Returns whether a change evicts a joiner. Members drop a dead joiner themselves, even if automatic eviction is off.
pub(super) fn is_joiner(ring: &Ring, change: &Change) -> bool {
    matches!(change, Change::Evict(id) if ring.states().get(*id) == Some(MemberState::Joining))
}
