//! Which dead members the cluster evicts without an operator.

use std::collections::BTreeSet;

use kv::core::{
    ring::{Change, MemberState, Ring},
    types::NodeId,
};

/// Whether the members evict who died, as far as the ring goes: there is one more than R who could take over,
/// and enough are left who have what the dead held.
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

/// Whether a change evicts a joiner. Members drop a dead one themselves, even where they evict no member.
pub(super) fn is_joiner(ring: &Ring, change: &Change) -> bool {
    matches!(change, Change::Evict(id) if ring.states().get(*id) == Some(MemberState::Joining))
}
