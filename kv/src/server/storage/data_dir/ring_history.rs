//! The rings in a journal, which show a member's last address, whether it left or was evicted, and past rebalances.

use std::{collections::BTreeMap, sync::Arc};

use crate::core::{
    env::Entry,
    ring::{MemberState, Ring},
    types::{Epoch, NodeId},
};

/// The membership history in a journal.
#[derive(Default)]
pub struct RingHistory {
    latest: Option<Arc<Ring>>,
    members: BTreeMap<NodeId, LastSeen>,
    /// Whether any ring is a rebalance, or may be one that the member has missed.
    pub may_have_rebalanced: bool,
}

/// A member in the last ring that contains it.
struct LastSeen {
    epoch: Epoch,
    state: MemberState,
    address: String,
}

impl RingHistory {
    /// Records an entry, if it is a ring.
    pub(super) fn record(&mut self, entry: &Entry) {
        let Entry::Ring(ring) = entry else { return };
        let epoch = ring.epoch();
        let latest = self.latest.get_or_insert_with(|| ring.clone());
        self.may_have_rebalanced |= ring.may_have_rebalanced_since(latest);
        if epoch > latest.epoch() {
            *latest = ring.clone();
        }

        for (id, member) in ring.members() {
            // Compaction appends old rings again, so they may come out of order.
            let last = self.members.get(id);
            if last.is_some_and(|last| last.epoch > epoch) {
                continue;
            }

            // A leaving node still exits, even if the others evicted it instead of waiting.
            let was_leaving = last.is_some_and(|last| last.state == MemberState::Leaving);
            let state = match member.state {
                MemberState::Evicted if was_leaving => MemberState::Leaving,
                state => state,
            };
            self.members.insert(*id, LastSeen { epoch, state, address: member.address.clone() });
        }
    }

    /// Returns a member's peer address in the newest ring that contains it.
    pub(super) fn address(&self, member: NodeId) -> Option<String> {
        self.members.get(&member).map(|last| last.address.clone())
    }

    /// Returns whether a member was removed without requesting to leave. A member that was down may have missed the ring that
    /// marked it `Evicted`, and a ring remembers only the latest cancelled joins.
    pub(super) fn evicted(&self, me: NodeId) -> bool {
        let Some(last) = self.members.get(&me) else { return false };
        let is_gone = self.latest.as_ref().is_some_and(|latest| latest.epoch() > last.epoch);
        is_gone && last.state != MemberState::Leaving
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use super::*;
    use crate::core::ring::{Change, Joiner, RING_SIZE, Ring};

    /// Otherwise the node would exit as if it had left, although no operator removed it.
    #[test]
    fn member_that_missed_its_eviction_ring_counts_as_evicted() {
        let nothing = BTreeSet::new();
        let first = Ring::form(&["h1:1", "h2:1", "h3:1"].map(String::from), 1, RING_SIZE).unwrap();
        let rings_after = |change: Change| {
            let joint = first.after(&BTreeSet::from([change]), false).unwrap();
            let without = joint.after(&nothing, true).unwrap();
            [Arc::new(joint), Arc::new(without)]
        };
        let me = NodeId(2);
        let evicted = |seen: &[&Arc<Ring>]| {
            let mut rings = RingHistory::default();
            for ring in seen {
                rings.record(&Entry::Ring((*ring).clone()));
            }
            rings.evicted(me)
        };

        let first = &Arc::new(first.clone());
        let [joint, without] = &rings_after(Change::Evict(me));
        assert!(evicted(&[first, joint, without]));
        assert!(evicted(&[first, without]), "it missed the joint ring");

        let next = BTreeSet::from([Change::Leave(NodeId(3))]);
        let later = &Arc::new(without.after(&next, false).unwrap());
        assert!(evicted(&[first, joint, without, later]), "later rings change nothing");
        assert!(!evicted(&[first, joint]), "it is still a member");

        let [joint, without] = &rings_after(Change::Leave(me));
        assert!(!evicted(&[first, joint, without]));

        let alone = Ring::form(&["h1:1".into()], 1, RING_SIZE).unwrap();
        let joint = alone.after(&[Change::Join(Joiner::new("h2:1", 7))].into(), false).unwrap();
        let cancelled = joint.after(&[Change::Evict(me)].into(), false).unwrap();
        assert!(evicted(&[&Arc::new(joint), &Arc::new(cancelled)]), "a joiner has not left");
    }
}
