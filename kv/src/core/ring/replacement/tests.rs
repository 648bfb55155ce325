//! Tests of replacements, and of the meaning of a joiner's options.

use super::*;
use crate::core::ring::{
    RING_SIZE,
    capacity::tests::{completed, placement, plain, zoned},
};

/// Returns the successor of a ring when a process requests to join at a member's address, without options.
fn replacing(ring: &Ring, member: u32, instance: u64) -> Option<Ring> {
    let joiner = Joiner::new(format!("node{member}:1"), instance);
    let placements =
        [(instance, ring.placement_from(&joiner, &PlacementOptions::default()))].into();
    let changes = [Change::Join(joiner)].into();

    let next = ring.proposal(&changes, &placements, false);
    assert_eq!(ring.is_due_with(&changes, &placements, false), next.is_some());
    next.inspect(|next| assert!(ring.may_be_followed_by(next)))
}

fn after(ring: &Ring, change: Change) -> Ring {
    ring.after(&[change].into(), false).unwrap()
}

/// Returns the new replicas of each slot, with `successor` in the place of `predecessor`.
fn replicas(ring: &Ring, predecessor: u32, successor: u32) -> Vec<BTreeSet<u32>> {
    let renamed = |id: NodeId| if id.0 == predecessor { successor } else { id.0 };
    let owners = (0..ring.size()).map(|slot| ring.owners(Slot(slot)));
    owners.map(|owners| owners.members(owners.new_set()).map(renamed).collect()).collect()
}

#[test]
fn replacement_takes_the_slots_zone_and_weight_of_its_predecessor() {
    let ring = zoned("aabbcc");
    let ring =
        completed(&ring.rebalanced(&[(NodeId(5), placement('c', 2))].into()).unwrap().unwrap());

    let joint = replacing(&ring, 5, 99).unwrap();
    assert_eq!(joint.reporters(), [NodeId(7)].into());
    assert!(!joint.is_rebalancing());

    let replaced = completed(&joint);
    assert_eq!(*replaced.placement_of(NodeId(7)), placement('c', 2));
    assert_eq!(replicas(&replaced, 0, 0), replicas(&ring, 5, 7));
}

#[test]
fn replacement_in_a_plain_ring_moves_nothing_between_the_others() {
    let ring = plain(7, RING_SIZE);
    let joint = replacing(&ring, 5, 99).unwrap();
    assert_eq!(joint.reporters(), [NodeId(8)].into());
    assert_eq!(replicas(&completed(&joint), 0, 0), replicas(&ring, 5, 8));
}

#[test]
fn replacement_enters_a_change_that_waits_for_its_predecessor_or_evicts_it() {
    let ring = zoned("aaabbcc");
    let leaving = after(&ring, Change::Leave(NodeId(1)));
    assert_eq!(replicas(&replacing(&leaving, 2, 99).unwrap(), 0, 0), replicas(&leaving, 2, 8));

    let evicting = after(&ring, Change::Evict(NodeId(2)));
    assert_eq!(replicas(&replacing(&evicting, 2, 99).unwrap(), 0, 0), replicas(&ring, 2, 8));
}

#[test]
fn second_replacement_waits_and_evicts_no_one() {
    let joint = replacing(&zoned("aabbcc"), 5, 99).unwrap();
    assert_eq!(replacing(&joint, 6, 100), None);
    assert!(replacing(&completed(&joint), 6, 100).is_some());
}

#[test]
fn failed_replacement_leaves_the_place_to_the_next_attempt() {
    let ring = zoned("aabbcc");
    let joint = replacing(&ring, 5, 99).unwrap();

    for dropped in [after(&joint, Change::Evict(NodeId(7))), replacing(&joint, 5, 100).unwrap()] {
        assert_eq!(dropped.members(), ring.members());
        assert_eq!(replicas(&replacing(&dropped, 5, 100).unwrap(), 0, 0), replicas(&ring, 5, 8));
    }
}

#[test]
fn forced_ring_gives_a_replacement_its_predecessors_tokens() {
    let ring = zoned("aabbcc");
    let joint = replacing(&ring, 5, 99).unwrap();
    let forced = joint.forced(NodeId(1), &[2, 3, 4].map(NodeId).into()).unwrap();
    assert_eq!(forced.members()[&NodeId(7)].tokens, ring.members()[&NodeId(5)].tokens);
}

#[test]
fn interim_zone_applies_only_until_the_zone_has_members() {
    let options =
        PlacementOptions { zone: "c".parse().ok(), interim_zone: "a".parse().ok(), weight: None };
    for (zones, address, expected) in [
        ("aabb", "new:1", 'a'),
        ("aabba", "node5:1", 'a'),
        ("aabbcc", "node6:1", 'c'),
        ("aabbc", "new:1", 'c'),
        // Its predecessor has not moved yet.
        ("aabbca", "node6:1", 'a'),
    ] {
        let found = zoned(zones).placement_from(&Joiner::new(address, 99), &options);
        assert_eq!(found, placement(expected, 1), "{zones} {address}");
    }
}
