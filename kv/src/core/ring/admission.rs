//! Admission: which of the requested changes a member proposes now. They must pass [the capacity
//! rule](super::capacity), and only a few processes may join at a time.
//!
//! While the ring is joint, a request needs a majority of a slot's new owners, and joiners are among them. Joiners are
//! admitted only as long as the other new owners are a majority, so that their loss alone costs no slot its quorum.
//!
//! The limit is a count, and does not depend on where tokens lie: it still holds when an eviction moves two joiners
//! into one owner set. It restricts what a member proposes. A ring with more joiners is valid, and members accept it.

use std::collections::BTreeSet;

use super::{
    Change, JoinerPlacements, Member, MemberState, Ring,
    capacity::{Forecast, MemoryUse, Overflow},
};
use crate::core::types::NodeId;

/// The requested changes, divided by the capacity rule.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// The changes that may start together.
    pub(crate) admitted: BTreeSet<Change>,
    pub(crate) held_back: Vec<(Change, Overflow)>,
}

impl Ring {
    /// Selects the changes for which the members have the memory. Evictions of the members in `forced` are exempt.
    pub(crate) fn admit(
        &self,
        changes: BTreeSet<Change>,
        forced: &BTreeSet<NodeId>,
        joiners: &JoinerPlacements,
        memory: &MemoryUse,
    ) -> Admission {
        let is_exempt = |change: &Change| match change {
            Change::Join(_) | Change::Leave(_) => false,
            Change::Evict(node) => forced.contains(node),
            Change::Cancel(_) | Change::Client(..) => true,
        };
        if changes.iter().all(is_exempt) {
            return Admission { admitted: changes, held_back: Vec::new() };
        }

        let forecast = Forecast::new(self, memory);
        let check = |changes: &BTreeSet<Change>| match self.proposal(changes, joiners, false) {
            Some(next) => forecast.check(&next),
            None => Ok(()),
        };
        // Changes may fit together although none fits alone, such as the leaves of all members of a zone.
        let together = if forecast.fits_any_change() { Ok(()) } else { check(&changes) };
        let Err(Overflow { is_provisional: may_fit_together, .. }) = together else {
            return Admission { admitted: changes, held_back: Vec::new() };
        };

        let (admitted, others): (BTreeSet<_>, BTreeSet<_>) =
            changes.into_iter().partition(is_exempt);
        let mut admission = Admission { admitted, held_back: Vec::new() };
        for change in others {
            admission.admitted.insert(change.clone());
            let Err(mut overflow) = check(&admission.admitted) else { continue };
            admission.admitted.remove(&change);
            overflow.is_provisional |= may_fit_together;

            // A joiner that is gone must not stay in the ring. If the rest of its change needs it, all of it is
            // cancelled.
            if self.drops_joiner(&change) {
                admission.admitted.insert(Change::Cancel(self.epoch()));
            } else {
                admission.held_back.push((change, overflow));
            }
        }
        admission
    }

    fn drops_joiner(&self, change: &Change) -> bool {
        let mut joiners = self.members().iter().filter(|(_, it)| it.state == MemberState::Joining);
        joiners.any(|(id, member)| match change {
            Change::Evict(node) => node == id,
            Change::Join(joiner) => joiner.displaces(*id, member),
            Change::Leave(_) | Change::Cancel(_) | Change::Client(..) => false,
        })
    }

    /// Returns whether this ring has no more joiners than may run at a time.
    pub(super) fn has_few_joiners(&self) -> bool {
        let count = |state| self.states().values().filter(|other| *other == state).count();
        count(MemberState::Joining) <= max_joiners(count(MemberState::Active), self.replication())
    }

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

        // A joint ring admits only a replacement, and checks the limit itself.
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
                let before = ring(members, replication);
                let mut changes = joins(5);
                changes.extend(other);

                let joint = before.proposal(&changes, &JoinerPlacements::new(), false).unwrap();
                let context = format!("N={members} R={replication} {changes:?}");
                assert!(before.may_be_followed_by(&joint), "{context}");
                assert!(joiners(&joint) > 0, "{context}");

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
        assert_eq!(joiners(&joint), 5);
        assert!(before.may_be_followed_by(&joint));
        assert_eq!(
            joint.proposal(&BTreeSet::new(), &JoinerPlacements::new(), true).unwrap().old_members(),
            8
        );
    }
}
