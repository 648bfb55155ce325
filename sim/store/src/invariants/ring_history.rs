//! Ring history invariant: each epoch has one ring, each ring is a legal successor of the previous one, and a member id
//! identifies one process forever. Checked for each ring that becomes durable on a node, from the member list alone and
//! not with the ring's own validation.
//!
//! Also P12 safe-reconfiguration for joins: no ring admits joiners whose loss alone would cost a slot its quorum.
//!
//! A *joint* ring describes a change in progress, and has two *sides*: the members before it and after it. A
//! *final* ring has no change in progress. A *coverage event* records that the run has reached a case of interest.

use std::{collections::BTreeMap, sync::Arc};

use kv::core::{
    ring::{Member, MemberState, Ring},
    types::{Epoch, NodeId, Slot},
};
use sim_engine::{Violation, low_level::world::INVARIANT};

use super::ownership::{self, new_side, old_side};
use crate::{coverage::Sometimes, properties::catalog::Guarantee};

/// The rings of a run that are durable on some node.
pub struct Rings {
    by_epoch: BTreeMap<Epoch, Arc<Ring>>,
    /// The address and instance behind each member id.
    processes: BTreeMap<NodeId, (String, u64)>,
}

impl Rings {
    /// Starts the history with the initial ring. Also returns that ring's violation, if any.
    pub fn new(first: &Arc<Ring>) -> (Self, Option<Violation>) {
        let by_epoch = BTreeMap::from([(first.epoch(), first.clone())]);
        let mut rings = Self { by_epoch, processes: BTreeMap::new() };
        let violation = ownership::check(first).and_then(|()| rings.check_member_ids(first)).err();
        (rings, violation)
    }

    /// Returns the ring of an epoch.
    pub fn at(&self, epoch: Epoch) -> Option<&Arc<Ring>> {
        self.by_epoch.get(&epoch)
    }

    /// Returns the newest ring.
    pub fn last(&self) -> &Arc<Ring> {
        self.by_epoch.values().next_back().expect("a run begins with a ring")
    }

    /// Returns the minimum size of a replica set, old or new, over all rings.
    pub fn least_owners(&self) -> usize {
        let owner_count = |ring: &Arc<Ring>| {
            let count = |include: fn(MemberState) -> bool| {
                ring.members().values().filter(|member| include(member.state)).count()
            };
            let members = count(MemberState::is_old).min(count(MemberState::is_new));
            members.min(ring.replication())
        };
        self.by_epoch.values().map(owner_count).min().unwrap_or(0)
    }

    /// Returns whether every ring had at least two members that were not joining.
    pub(crate) fn always_had_peers(&self) -> bool {
        self.by_epoch.values().all(|ring| ring.old_members() >= 2)
    }

    /// Checks and records a ring that became durable on a node. If it is new, returns the coverage events of the
    /// transition.
    pub fn take(&mut self, ring: &Arc<Ring>) -> Result<Vec<Sometimes>, Violation> {
        let epoch = ring.epoch();
        if let Some(known) = self.at(epoch) {
            return if known == ring {
                Ok(Vec::new())
            } else {
                Err(invariant_violation(format!(
                    "conflicting rings for epoch {epoch}: {known:?} and {ring:?}"
                )))
            };
        }

        let previous_epoch = epoch.0.checked_sub(1).map(Epoch);
        let Some(before) = previous_epoch.and_then(|previous| self.at(previous)) else {
            return Err(invariant_violation(format!(
                "skipped epoch: ring {epoch} has no predecessor: {ring:?}"
            )));
        };
        let Some(events) = transition_events(before, ring) else {
            return Err(invariant_violation(format!(
                "illegal ring transition: {ring:?} may not follow {before:?}"
            )));
        };
        ownership::check(ring)?;
        check_admission(before, ring)?;
        self.check_member_ids(ring)?;

        self.by_epoch.insert(epoch, ring.clone());
        Ok(events)
    }

    /// Records the process behind each new member id, and checks that each known id still has the same one.
    fn check_member_ids(&mut self, ring: &Ring) -> Result<(), Violation> {
        for (id, Member { address, instance, .. }) in ring.members() {
            let process = (address.clone(), *instance);
            let known = self.processes.entry(*id).or_insert_with(|| process.clone());
            if *known != process {
                return Err(invariant_violation(format!(
                    "reused member id: {id} was {known:?} and is now {process:?}"
                )));
            }
        }
        Ok(())
    }
}

fn invariant_violation(message: String) -> Violation {
    Violation::new(INVARIANT, message)
}

/// Checks that, in each slot, a majority of the new replicas is not joining. A set of one or two replicas has no
/// minority, so there one joiner at a time is allowed.
fn check_admission(before: &Ring, after: &Ring) -> Result<(), Violation> {
    let admits_nobody = after.members().keys().all(|id| before.has(*id));
    if admits_nobody {
        return Ok(());
    }
    Guarantee::SafeReconfiguration.count_checks(1);

    let is_joining = |id: &NodeId| after.members()[id].state == MemberState::Joining;
    let has_one_joiner = after.members().keys().filter(|id| is_joining(id)).count() == 1;
    for slot in (0..after.size()).map(Slot) {
        let owners = after.owners(slot);
        let size = owners.new_set().len();
        let joiners = owners.members(owners.new_set()).filter(is_joining).count();

        let keeps_quorum = 2 * (size - joiners) > size;
        let is_exempt = has_one_joiner && size <= 2;
        if !keeps_quorum && !is_exempt {
            let message = format!(
                "unsafe join: ring {} admits joiners whose loss would cost slot {} its quorum ({joiners} of its {size} new replicas)",
                after.epoch(),
                slot.0
            );
            return Err(Violation::new("P12", message));
        }
    }
    Ok(())
}

/// Returns the coverage events of a transition between two rings, or `None` if the transition is illegal.
fn transition_events(before: &Ring, after: &Ring) -> Option<Vec<Sometimes>> {
    if !keeps_settings(before, after) {
        return None;
    }

    // Between two final rings, only client addresses, features and limits may change.
    let changes_address = moves_client_address(before, after);
    let raises_limits = before.limits() != after.limits();
    if !before.is_joint() && !after.is_joint() {
        let is_upgraded = after.has_conditional_writes() && !before.has_conditional_writes();
        let keeps_members = old_side(after) == old_side(before);
        let changes_something = changes_address || is_upgraded || raises_limits;
        if !keeps_members || !changes_something {
            return None;
        }
        return Some(if changes_address { vec![Sometimes::ClientsMoved] } else { Vec::new() });
    }

    // Addresses and limits change nowhere else.
    if changes_address || raises_limits {
        return None;
    }

    let mut events =
        if after.is_joint() { joint_events(before, after)? } else { final_events(before, after)? };
    if members_in(before, MemberState::Joining).any(|id| !after.members().contains_key(id)) {
        events.push(Sometimes::JoinerDropped);
    }
    Some(events)
}

/// Returns whether a transition keeps the cluster's shape and features, and at most raises its limits.
fn keeps_settings(before: &Ring, after: &Ring) -> bool {
    let keeps_shape = before.cluster() == after.cluster()
        && before.size() == after.size()
        && before.replication() == after.replication();
    let loses_feature = (before.has_conditional_writes() && !after.has_conditional_writes())
        || (before.may_have_raised_limits() && !after.may_have_raised_limits());

    let from = before.limits();
    let to = after.limits();
    let lowers_limit = to.key < from.key || to.value < from.value;
    // Only a ring with sections can carry new limits.
    let can_hold_limits = from == to || after.may_have_raised_limits();

    keeps_shape && !loses_feature && !lowers_limit && can_hold_limits
}

/// Returns whether an existing member gets another client address.
fn moves_client_address(before: &Ring, after: &Ring) -> bool {
    let mut members = after.members().iter();
    members.any(|(id, new)| before.members().get(id).is_some_and(|old| old.client != new.client))
}

/// Returns the events of a transition to a joint ring, which must keep the old side.
fn joint_events(before: &Ring, after: &Ring) -> Option<Vec<Sometimes>> {
    if old_side(after) != old_side(before) {
        return None;
    }

    let mut events = Vec::new();
    if before.is_joint() {
        events.push(Sometimes::JointAfterJoint);
    }
    if members_in(after, MemberState::Joining).count() > 1 {
        events.push(Sometimes::SeveralJoined);
    }
    Some(events)
}

/// Returns the events of a transition from a joint ring to a final one, which must be one of its two sides.
fn final_events(joint: &Ring, after: &Ring) -> Option<Vec<Sometimes>> {
    let members = old_side(after);
    // A return to the old side cancels the change.
    if members == old_side(joint) {
        return Some(vec![Sometimes::GivenUp]);
    }
    if members != new_side(joint) {
        return None;
    }

    let mut events = vec![Sometimes::Finished];
    if members_in(joint, MemberState::Leaving).next().is_some() {
        events.push(Sometimes::Left);
    }
    Some(events)
}

fn members_in(ring: &Ring, state: MemberState) -> impl Iterator<Item = &NodeId> {
    ring.members().iter().filter(move |(_, member)| member.state == state).map(|(id, _)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first() -> Arc<Ring> {
        let addresses: Vec<String> = (1..=4).map(|node| format!("node{node}:1")).collect();
        Arc::new(Ring::form(&addresses, 3, 128).unwrap())
    }

    fn with(ring: &Ring, node: u32, state: MemberState) -> Arc<Ring> {
        let mut members = ring.members().clone();
        members.get_mut(&NodeId(node)).unwrap().state = state;
        Arc::new(ring.next(members).unwrap())
    }

    fn without(ring: &Ring, node: u32) -> Arc<Ring> {
        let mut members = ring.members().clone();
        members.remove(&NodeId(node));
        Arc::new(ring.next(members).unwrap())
    }

    #[test]
    fn legal_ring_transitions_yield_coverage_events() {
        let (mut rings, violation) = Rings::new(&first());
        assert_eq!(violation, None);

        let joint = with(&first(), 4, MemberState::Leaving);
        assert_eq!(rings.take(&joint), Ok(vec![]));
        let evicted = with(&joint, 3, MemberState::Evicted);
        assert_eq!(rings.take(&evicted), Ok(vec![Sometimes::JointAfterJoint]));

        let cancelled = {
            let mut members = evicted.members().clone();
            for member in members.values_mut() {
                member.state = MemberState::Active;
            }
            Arc::new(evicted.next(members).unwrap())
        };
        assert_eq!(rings.take(&cancelled), Ok(vec![Sometimes::GivenUp]));
        assert_eq!(rings.take(&cancelled), Ok(vec![]), "a known ring yields no events");

        let joint = with(&cancelled, 4, MemberState::Leaving);
        assert_eq!(rings.take(&joint), Ok(vec![]));
        let done = rings.take(&without(&joint, 4));
        assert_eq!(done, Ok(vec![Sometimes::Finished, Sometimes::Left]));
    }

    #[test]
    fn conflicting_and_skipped_rings_are_rejected() {
        let (mut rings, _) = Rings::new(&first());
        rings.take(&with(&first(), 4, MemberState::Leaving)).unwrap();
        let other = rings.take(&with(&first(), 3, MemberState::Leaving)).unwrap_err();
        assert!(other.what.starts_with("conflicting rings for epoch e2"), "{other}");

        let (mut rings, _) = Rings::new(&first());
        let leap = rings.take(&without(&first(), 4)).unwrap_err();
        assert!(leap.what.contains("may not follow"), "{leap}");

        let joint = with(&first(), 4, MemberState::Leaving);
        let skipped = rings.take(&without(&joint, 4)).unwrap_err();
        assert!(skipped.what.contains("has no predecessor"), "{skipped}");
    }

    #[test]
    fn client_address_change_must_be_the_only_change() {
        let (mut rings, _) = Rings::new(&first());
        let moved = |ring: &Ring, state| {
            let mut members = ring.members().clone();
            let member = members.get_mut(&NodeId(2)).unwrap();
            member.client = "client2:1".into();
            member.state = state;
            Arc::new(ring.next(members).unwrap())
        };

        let both = rings.take(&moved(&first(), MemberState::Leaving)).unwrap_err();
        assert!(both.what.contains("may not follow"), "{both}");

        let advertised = moved(&first(), MemberState::Active);
        assert!(first().may_be_followed_by(&advertised));
        assert_eq!(rings.take(&advertised), Ok(vec![Sometimes::ClientsMoved]));

        let nothing = Arc::new(advertised.next(advertised.members().clone()).unwrap());
        assert!(!advertised.may_be_followed_by(&nothing));
        let idle = rings.take(&nothing).unwrap_err();
        assert!(idle.what.contains("may not follow"), "{idle}");
    }

    #[test]
    fn admission_check_rejects_joiners_that_a_quorum_depends_on() {
        use kv::core::ring::{Change, Joiner};
        let holds = |replication, joiners: u64| {
            let addresses: Vec<String> = (1..=3).map(|node| format!("node{node}:1")).collect();
            let first = Arc::new(Ring::form(&addresses, replication, 1_024).unwrap());
            let join = |n| Change::Join(Joiner::new(format!("joiner{n}:1"), n));
            let joint = first.after(&(1..=joiners).map(join).collect(), false).unwrap();
            let (mut rings, _) = Rings::new(&first);
            rings.take(&Arc::new(joint)).is_ok()
        };

        assert!(holds(1, 1));
        assert!(holds(2, 1));
        assert!(holds(3, 1));
        assert!(holds(5, 2));
        assert!(!holds(1, 2));
        assert!(!holds(2, 2));
        assert!(!holds(3, 2));
        assert!(!holds(5, 3));
    }

    #[test]
    fn reused_member_id_is_rejected() {
        let (mut rings, _) = Rings::new(&first());
        let joins = |ring: &Ring, instance| {
            let mut members = ring.members().clone();
            let taken = |slot: &Slot| ring.members().values().any(|m| m.tokens.contains(slot));
            let free = (0..ring.size()).map(Slot).find(|slot| !taken(slot)).unwrap();
            let address = "node5:1".into();
            let tokens = vec![free];
            let client = String::new();
            let state = MemberState::Joining;
            let joins = Member { address, client, instance, state, tokens };
            members.insert(NodeId(5), joins);
            Arc::new(ring.next(members).unwrap())
        };

        let joint = joins(&first(), 7);
        rings.take(&joint).unwrap();
        let cancelled = without(&joint, 5);
        let events = rings.take(&cancelled).unwrap();
        assert_eq!(events, [Sometimes::GivenUp, Sometimes::JoinerDropped]);

        let reused = rings.take(&joins(&cancelled, 8)).unwrap_err();
        assert!(reused.what.starts_with("reused member id: n5 was"), "{reused}");
    }
}
