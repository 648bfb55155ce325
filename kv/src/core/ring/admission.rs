//! Join admission: how many processes may join at a time.
//!
//! While the ring is joint, a request needs a majority of a slot's new owners, and joiners are among them. Joiners are
//! admitted only as long as the other new owners are a majority, so that their loss alone costs no slot its quorum.
//!
//! The limit is a count, and does not depend on where tokens lie: it still holds when an eviction moves two joiners into
//! one owner set. It restricts what a member proposes. A ring with more joiners is valid, and members accept it.

use std::collections::BTreeSet;

use super::{Change, JoinerPlacements, Member, Ring};
use crate::core::types::NodeId;

impl Ring {
    /// Returns the ring that a member proposes: [`Ring::after`], limited to the joins that may run at a time. The other
    /// joins wait for a later ring.
    pub(crate) fn proposal(
        &self,
        changes: &BTreeSet<Change>,
        joiners: &JoinerPlacements,
        is_synced: bool,
    ) -> Option<Ring> {
        let is_pending = |change: &&Change| {
            matches!(change, Change::Join(_))
                && !self.reflects(change)
                && self.allows(change).is_ok()
        };
        let mut joins: Vec<&Change> = changes.iter().filter(is_pending).collect();
        // A joint ring admits no joiner.
        if self.is_joint() || joins.len() <= 1 {
            return self.after_with(changes, joiners, is_synced);
        }
        // Each leave, eviction and replacement may take a member out of the new owner sets.
        let departs = |(id, member): &(&NodeId, &Member)| {
            changes.iter().any(|change| match change {
                Change::Leave(node) | Change::Evict(node) => node == *id,
                Change::Join(joiner) => joiner.displaces(**id, member),
                Change::Cancel(_) | Change::Client(..) => false,
            })
        };
        let staying = self.members().iter().filter(|member| !departs(member)).count();
        let deferred = joins.split_off(max_joiners(staying, self.replication()).min(joins.len()));
        let admitted = changes.iter().filter(|change| !deferred.contains(change));
        self.after_with(&admitted.cloned().collect(), joiners, is_synced)
    }
}

/// Returns the maximum number of joiners that are a minority of every new owner set, given `staying` other members. A
/// set of one or two has no minority, but one joiner is admitted anyway, or such a cluster could never grow.
fn max_joiners(staying: usize, replication: usize) -> usize {
    ((replication - 1) / 2).min(staying.saturating_sub(1)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ring::{Joiner, Owners};

    fn ring(members: u32, replication: usize) -> Ring {
        let addresses: Vec<String> = (1..=members).map(|n| format!("node{n}:1")).collect();
        Ring::form(&addresses, replication, 1_024).unwrap()
    }

    fn joins(count: u64) -> BTreeSet<Change> {
        (1..=count).map(|n| Change::Join(Joiner::new(format!("joiner{n}:1"), n))).collect()
    }

    fn joiners(ring: &Ring) -> usize {
        ring.states().values().filter(|state| !state.is_old()).count()
    }

    fn has_quorum_without_joiners(ring: &Ring, owners: &Owners) -> bool {
        let others =
            owners.members(owners.new_set()).filter(|id| ring.members()[id].state.is_old());
        2 * others.count() > owners.new_set().len()
    }

    #[test]
    fn admitted_joiners_are_a_minority_of_every_owner_set() {
        for (members, replication) in (1..=7).flat_map(|n| (1..=8).map(move |r| (n, r))) {
            let replacement = Change::Join(Joiner::new("node1:1", 99));
            let others = [Change::Leave(NodeId(1)), Change::Evict(NodeId(1)), replacement];
            for other in others.map(Some).into_iter().chain([None]) {
                let (before, mut changes) = (ring(members, replication), joins(5));
                changes.extend(other);
                let joint = before.proposal(&changes, &JoinerPlacements::new(), false).unwrap();
                let context = format!("N={members} R={replication} {changes:?}");
                assert!(before.may_be_followed_by(&joint) && joiners(&joint) > 0, "{context}");
                for owners in joint.owner_sets() {
                    let is_unavoidable = owners.new_set().len() <= 2 && joiners(&joint) == 1;
                    let has_quorum = has_quorum_without_joiners(&joint, owners);
                    assert!(has_quorum || is_unavoidable, "{context}");
                }
            }
        }
    }

    #[test]
    fn larger_owner_sets_admit_more_joiners_at_a_time() {
        let admitted = |(members, replication)| {
            joiners(
                &ring(members, replication)
                    .proposal(&joins(5), &JoinerPlacements::new(), false)
                    .unwrap(),
            )
        };
        let sizes = [(9, 1), (9, 2), (9, 3), (9, 4), (9, 5), (9, 7), (1, 7), (2, 7), (3, 7)];
        assert_eq!(sizes.map(admitted), [1, 1, 1, 1, 2, 3, 1, 1, 2]);
    }

    #[test]
    fn refused_join_does_not_take_the_turn_of_another() {
        let joint = ring(3, 3).proposal(&joins(1), &JoinerPlacements::new(), false).unwrap();
        let cancelled = joint
            .proposal(&[Change::Cancel(joint.epoch())].into(), &JoinerPlacements::new(), false)
            .unwrap();
        let next = cancelled.proposal(&joins(3), &JoinerPlacements::new(), false).unwrap();
        assert_eq!(next.members()[&NodeId(5)].instance, 2);
    }

    #[test]
    fn ring_with_more_joiners_than_admitted_is_still_valid() {
        let before = ring(3, 3);
        let joint = before.after(&joins(5), false).unwrap();
        assert!(joiners(&joint) == 5 && before.may_be_followed_by(&joint));
        assert_eq!(
            joint.proposal(&BTreeSet::new(), &JoinerPlacements::new(), true).unwrap().old_members(),
            8
        );
    }
}
