//! The newest ring that a node has adopted, for the task that runs its membership.
//!
//! A ring lists the cluster's members, and its *epoch* rises by one with each change. A node may miss some rings.

use std::sync::Arc;

use super::watch;
use crate::core::{
    ring::{Member, MemberState, Placement, Ring},
    types::NodeId,
};

/// The newest ring, and this node's state in it.
#[derive(Clone, Debug)]
pub struct Membership {
    pub ring: Arc<Ring>,
    /// The node's state in the last ring that contained it. A joiner that missed the ring just before its removal may
    /// have been active in that ring, so it counts as evicted.
    pub last: MemberState,
    /// Whether `ring` contains the node.
    pub is_member: bool,
    /// The node's zone and weight in the last ring that contained it.
    pub(crate) placement: Placement,
    /// Whether any ring since the node's start is a rebalance, or may be one that the node has missed.
    pub(crate) may_have_rebalanced: bool,
}

impl Membership {
    /// Returns the value of [`Self::last`] once `ring` is adopted, in which the node is `member`.
    fn state_after(&self, ring: &Ring, member: Option<&Member>) -> MemberState {
        let Some(member) = member else {
            // Only removal in the very next ring proves that a join was cancelled before the node became active.
            let was_joining = self.is_member && self.last == MemberState::Joining;
            let has_missed_a_ring = ring.epoch().0 > self.ring.epoch().0 + 1;
            return if was_joining && has_missed_a_ring { MemberState::Evicted } else { self.last };
        };

        // A leaving node still exits, even if the others evicted it instead of waiting.
        if self.last == MemberState::Leaving && member.state == MemberState::Evicted {
            return MemberState::Leaving;
        }
        member.state
    }
}

/// The sending side of a node's [`Membership`].
pub struct MembershipSender {
    me: NodeId,
    membership: watch::Sender<Membership>,
}

impl MembershipSender {
    /// Starts on `ring`. `was_evicted` matters only if the node is not in that ring.
    pub fn new(me: NodeId, ring: Arc<Ring>, was_evicted: bool) -> Self {
        let is_member = ring.members().contains_key(&me);
        let last = if is_member {
            // The first call of `adopt` replaces this with the state in the ring.
            MemberState::Joining
        } else if was_evicted {
            // A former member that restarts must first hand over its records.
            MemberState::Evicted
        } else {
            MemberState::Leaving
        };

        let placement = ring.placement_of(me).clone();
        let may_have_rebalanced = ring.is_rebalancing();
        let membership = Membership { ring, last, is_member, placement, may_have_rebalanced };
        Self { me, membership: watch::Sender::new(membership) }
    }

    pub fn subscribe(&self) -> watch::Receiver<Membership> {
        self.membership.subscribe()
    }

    /// Publishes a ring, unless another thread has published a newer one.
    pub fn adopt(&self, ring: &Arc<Ring>) {
        self.membership.send_if_modified(|membership| {
            if ring.epoch() < membership.ring.epoch() {
                return false;
            }

            let member = ring.members().get(&self.me);
            membership.last = membership.state_after(ring, member);
            membership.is_member = member.is_some();
            if membership.is_member {
                membership.placement.clone_from(ring.placement_of(self.me));
            }
            membership.may_have_rebalanced |= ring.may_have_rebalanced_since(&membership.ring);
            membership.ring = ring.clone();
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::core::ring::{Change, Joiner, RING_SIZE};

    const ME: NodeId = NodeId(2);

    /// Returns the rings of a one-member cluster through the join and the eviction of a second node.
    fn rings() -> Vec<Arc<Ring>> {
        let nothing = BTreeSet::new();
        let join = Change::Join(Joiner::new("h2:1", 7));

        let mut rings = vec![Ring::form(&["h1:1".into()], 1, RING_SIZE).unwrap()];
        for (changes, is_synced) in [
            (BTreeSet::from([join]), false),
            (nothing.clone(), true),
            (BTreeSet::from([Change::Evict(ME)]), false),
            (nothing, true),
        ] {
            rings.push(rings.last().unwrap().after(&changes, is_synced).unwrap());
        }
        rings.into_iter().map(Arc::new).collect()
    }

    fn membership(first: &Arc<Ring>, then: &[&Arc<Ring>]) -> (MemberState, bool) {
        let sender = MembershipSender::new(ME, first.clone(), false);
        for ring in [first].into_iter().chain(then.iter().copied()) {
            sender.adopt(ring);
        }
        let membership = sender.subscribe().borrow().clone();
        (membership.last, membership.is_member)
    }

    #[test]
    fn join_counts_as_cancelled_only_in_the_next_ring() {
        let rings = rings();
        let [_, joint, joined, evicting, evicted] = &rings[..] else { unreachable!() };
        let cancel = BTreeSet::from([Change::Cancel(joint.epoch())]);
        let cancelled = Arc::new(joint.after(&cancel, false).unwrap());

        assert_eq!(membership(joint, &[]), (MemberState::Joining, true));
        assert_eq!(membership(joint, &[&cancelled]), (MemberState::Joining, false));
        assert_eq!(membership(joint, &[evicted]), (MemberState::Evicted, false));
        assert_eq!(membership(joint, &[joined, evicted]), (MemberState::Active, false));
        let all = membership(joint, &[joined, evicting, evicted]);
        assert_eq!(all, (MemberState::Evicted, false));

        // Later rings do not change the outcome.
        let later = Arc::new(evicted.next(evicted.members().clone()).unwrap());
        let later = Arc::new(later.next(later.members().clone()).unwrap());
        assert_eq!(membership(joint, &[&cancelled, &later]), (MemberState::Joining, false));
    }
}
