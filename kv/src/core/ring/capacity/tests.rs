//! Tests of the capacity rule.

use proptest::prelude::*;

use super::*;
use crate::core::{
    ring::{Joiner, JoinerPlacements, Placement, RING_SIZE, Weight},
    types::Slot,
};

/// The size of every slot in these tests.
pub(crate) const SLOT_BYTES: u64 = 1_000;

pub(crate) fn placement(zone: char, weight: u8) -> Placement {
    Placement::new(zone.to_string().parse().ok(), Weight::try_from(weight).unwrap())
}

pub(crate) fn plain(members: usize, size: u16) -> Ring {
    let addresses = Vec::from_iter((1..=members).map(|n| format!("node{n}:1")));
    Ring::form(&addresses, 3, size).unwrap()
}

pub(crate) fn completed(joint: &Ring) -> Ring {
    joint.after(&BTreeSet::new(), true).unwrap()
}

fn placed(placements: &[Placement], size: u16) -> Ring {
    let ring = plain(placements.len(), size);
    let placements = ring.states().keys().zip(placements.iter().cloned()).collect();
    completed(&ring.rebalanced(&placements).unwrap().unwrap())
}

/// Returns a ring with three replicas. Each letter is the zone of a member.
pub(crate) fn zoned(zones: &str) -> Ring {
    placed(&Vec::from_iter(zones.chars().map(|zone| placement(zone, 1))), RING_SIZE)
}

/// Returns the reports of members that hold their old slots. They have one limit, of which the fullest uses `percent`.
pub(crate) fn filled(ring: &Ring, percent: u64) -> MemoryUse {
    let old_slots = |id: NodeId| slots(ring).filter(|slot| ring.owners(*slot).is_old(id)).count();
    let limit =
        ring.states().keys().map(old_slots).max().unwrap() as u64 * SLOT_BYTES * 100 / percent;

    let mut memory = MemoryUse { default_limit: limit, ..MemoryUse::default() };
    for (id, held) in ring.held_slots() {
        let report = MemoryReport {
            bytes: old_slots(id) as u64 * SLOT_BYTES,
            limit,
            epoch: ring.epoch(),
            slots_to_pull: held - old_slots(id),
            slots_to_hand_over: 0,
        };
        memory.reports.insert(id, report);
        memory.limits.insert(id, limit);
    }
    memory
}

fn slots(ring: &Ring) -> impl Iterator<Item = Slot> {
    (0..ring.size()).map(Slot)
}

fn without(mut memory: MemoryUse, dead: &[u32]) -> MemoryUse {
    memory.down = dead.iter().copied().map(NodeId).collect();
    memory.reports.retain(|id, _| !dead.contains(&id.0));
    memory
}

fn check(ring: &Ring, change: Change, memory: &MemoryUse) -> Result<(), Overflow> {
    Forecast::new(ring, memory).check(&ring.after(&[change].into(), false).unwrap())
}

fn joining(ring: &Ring, address: &str, placement: Placement) -> Ring {
    let change = Change::Join(Joiner::new(address, 99));
    ring.proposal(&[change].into(), &[(99, placement)].into(), false).unwrap()
}

#[test]
fn eviction_that_overfills_a_zone_mate_names_it_and_a_limit_that_suffices() {
    let ring = zoned("aabbcc");
    let mut memory = without(filled(&ring, 70), &[2]);
    let eviction = Change::Evict(NodeId(2));

    let overflow = check(&ring, eviction.clone(), &memory).unwrap_err();
    assert_eq!(overflow.members, [NodeId(1)].into());
    assert_eq!(overflow.peak, u64::from(RING_SIZE) * SLOT_BYTES);
    assert!(!overflow.is_provisional);

    memory.limits.insert(NodeId(1), overflow.sufficient_limit);
    assert_eq!(check(&ring, eviction, &memory), Ok(()));
}

#[test]
fn member_that_lags_counts_as_full_as_its_fellow_replicas() {
    let ring = zoned("aabbcc");
    let mut memory = filled(&ring, 70);
    memory.reports.get_mut(&NodeId(1)).unwrap().bytes = 0;

    let overflow = check(&ring, Change::Leave(NodeId(2)), &memory).unwrap_err();
    assert_eq!(overflow.peak, u64::from(RING_SIZE) * SLOT_BYTES);
}

#[test]
fn replacement_in_a_full_cluster_needs_the_limit_of_its_predecessor() {
    let ring = plain(3, 512);
    let next = joining(&ring, "node2:1", Placement::default());
    let mut memory = without(filled(&ring, 103), &[2]);

    for (limit, fits) in [(memory.default_limit, true), (memory.default_limit - 1, false)] {
        memory.joiner_limits.insert(99, limit);
        assert_eq!(Forecast::new(&ring, &memory).check(&next).is_ok(), fits, "{limit}");
    }
}

/// In a rebalance a member can both gain and lose slots. With a higher limit it is less full, so those that take over from
/// it may hold less.
#[test]
fn advice_also_names_members_that_only_just_fit() {
    let ring = plain(6, 512);
    let placements = ring.states().keys().zip("aabbcc".chars().map(|zone| placement(zone, 1)));
    let next = ring.rebalanced(&placements.collect()).unwrap().unwrap();

    for percent in 85..100 {
        let mut memory = filled(&ring, 10);
        for (id, slots) in next.held_slots() {
            memory.limits.insert(id, slots as u64 * SLOT_BYTES * 100 / percent);
        }
        memory.limits.insert(NodeId(1), memory.reports[&NodeId(1)].bytes);

        let overflow = Forecast::new(&ring, &memory).check(&next).unwrap_err();
        for id in overflow.members {
            let before = memory.limits.insert(id, overflow.sufficient_limit).unwrap();
            assert!(before <= overflow.sufficient_limit, "{id} at {percent}%");
        }

        // The data may grow a little while the members restart.
        for report in memory.reports.values_mut() {
            report.bytes += report.bytes / 100;
        }
        assert_eq!(Forecast::new(&ring, &memory).check(&next), Ok(()), "at {percent}%");
    }
}

#[test]
fn every_kind_of_change_has_the_same_margin() {
    let ring = zoned("aabbcc");
    let leaving = ring.after(&[Change::Leave(NodeId(2))].into(), false).unwrap();
    let evicting = ring.after(&[Change::Evict(NodeId(2))].into(), false).unwrap();
    let rebalancing = ring.rebalanced(&[(NodeId(1), placement('a', 3))].into()).unwrap().unwrap();
    let growing = joining(&ring, "new:1", placement('b', 1));
    let replacing = joining(&ring, "node2:1", placement('a', 1));

    for (next, gainer) in
        [(leaving, 1), (evicting, 1), (rebalancing, 1), (growing, 7), (replacing, 7)]
    {
        let peak = next.held_slots()[&NodeId(gainer)] as u64 * SLOT_BYTES;
        let fits = |percent: u64| {
            let mut memory = filled(&ring, 10);
            memory.limits.insert(NodeId(gainer), peak * 100 / percent);
            Forecast::new(&ring, &memory).check(&next).is_ok()
        };
        assert_eq!([89, 91].map(fits), [true, false], "{next:?}");
    }
}

#[test]
fn nearly_full_cluster_can_grow_and_replace_a_member_with_nodes_of_the_same_size() {
    for (ring, placement) in
        [(zoned("aabbcc"), placement('a', 1)), (plain(30, RING_SIZE), Placement::default())]
    {
        let fits = |address, percent| {
            let mut memory = without(filled(&ring, percent), &[2]);
            memory.joiner_limits.insert(99, memory.default_limit);
            Forecast::new(&ring, &memory).check(&joining(&ring, address, placement.clone())).is_ok()
        };

        assert!(fits("new:1", 97));
        assert!(fits("node2:1", 97));

        // A replacement may hold what its predecessor did, unless its limit is lower.
        assert!(fits("node2:1", 105));
        let mut memory = without(filled(&ring, 105), &[2]);
        memory.joiner_limits.insert(99, memory.default_limit - 1);
        let next = joining(&ring, "node2:1", placement.clone());
        assert!(Forecast::new(&ring, &memory).check(&next).is_err());
    }
}

#[test]
fn change_that_waits_for_a_dead_member_must_fit_without_it() {
    let ring = zoned("aaabbcc");
    let memory = filled(&ring, 50);
    assert_eq!(check(&ring, Change::Leave(NodeId(1)), &memory), Ok(()));

    let overflow = check(&ring, Change::Leave(NodeId(1)), &without(memory, &[2])).unwrap_err();
    assert_eq!(overflow.member, NodeId(3));
    assert_eq!(overflow.also_evicted, [NodeId(2)].into());
}

#[test]
fn slots_that_are_not_dropped_yet_delay_a_change_but_do_not_refuse_it() {
    let ring = zoned("aaabbcc");
    let mut memory = filled(&ring, 70);
    assert_eq!(check(&ring, Change::Leave(NodeId(1)), &memory), Ok(()));

    let report = memory.reports.get_mut(&NodeId(2)).unwrap();
    report.bytes += 2_000 * SLOT_BYTES;
    report.slots_to_hand_over = 2_000;
    assert!(check(&ring, Change::Leave(NodeId(1)), &memory).unwrap_err().is_provisional);

    // They cannot be dropped while one of their replicas is down.
    let memory = without(memory, &[7]);
    assert!(!check(&ring, Change::Leave(NodeId(1)), &memory).unwrap_err().is_provisional);
}

#[test]
fn changes_that_will_fit_only_together_all_wait_for_the_dropped_slots() {
    let ring = zoned("aaabbbcc");
    let mut memory = filled(&ring, 65);
    let leaves = BTreeSet::from([7, 8].map(|id| Change::Leave(NodeId(id))));
    let held_back = |memory: &MemoryUse| {
        ring.admit(leaves.clone(), &BTreeSet::new(), &JoinerPlacements::new(), memory).held_back
    };
    assert_eq!(held_back(&memory), []);

    let report = memory.reports.get_mut(&NodeId(1)).unwrap();
    report.bytes += 5_000 * SLOT_BYTES;
    report.slots_to_hand_over = 5_000;

    let waiting = held_back(&memory);
    assert_eq!(waiting.len(), 2);
    assert!(waiting.iter().all(|(_, overflow)| overflow.is_provisional));
}

#[test]
fn dead_joiner_cancels_a_change_that_does_not_fit_without_it() {
    let ring = zoned("aabbcc");
    let changes = [Change::Join(Joiner::new("new:1", 99)), Change::Leave(NodeId(2))];
    let joint = ring.proposal(&changes.into(), &[(99, placement('a', 1))].into(), false).unwrap();
    let drop_joiner = BTreeSet::from([Change::Evict(NodeId(7))]);
    let admitted = |percent| {
        let memory = filled(&joint, percent);
        joint
            .admit(drop_joiner.clone(), &BTreeSet::new(), &JoinerPlacements::new(), &memory)
            .admitted
    };

    assert_eq!(admitted(30), drop_joiner);
    assert_eq!(admitted(70), [Change::Cancel(joint.epoch())].into());
}

/// A zone and a weight.
fn any_placement() -> impl Strategy<Value = Placement> {
    (prop::sample::select(vec!['a', 'b', 'c', 'd']), 1..4_u8)
        .prop_map(|(zone, weight)| placement(zone, weight))
}

/// A change of the members n1 to n4, with the placement of its joiner.
fn any_change(instance: u64) -> impl Strategy<Value = (Change, Placement)> {
    let change = (0..4, 1..=4_u32).prop_map(move |(kind, node)| match kind {
        0 => Change::Leave(NodeId(node)),
        1 => Change::Evict(NodeId(node)),
        2 => Change::Join(Joiner::new(format!("node{node}:1"), instance)),
        _ => Change::Join(Joiner::new(format!("new{instance}:1"), instance)),
    });
    (change, any_placement())
}

proptest! {
    #![proptest_config(crate::core::tests::cases(64))]

    /// The first change is in progress in half of the cases.
    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn admitted_changes_fit_by_a_direct_count_of_slots(
        placements in prop::collection::vec(any_placement(), 4..8),
        first in prop::option::of(any_change(100)),
        requests in (any_change(101), any_change(102)),
        percent in 30..85_u64,
    ) {
        let mut ring = placed(&placements, 512);
        if let Some((change, placement)) = first {
            ring = ring.proposal(&[change].into(), &[(100, placement)].into(), false).unwrap_or(ring);
        }
        let mut memory = filled(&ring, percent);
        let limit = memory.default_limit;
        memory.joiner_limits = [(101, limit), (102, limit)].into();
        let ((one, one_placement), (other, other_placement)) = requests;
        let joiners = JoinerPlacements::from([(101, one_placement), (102, other_placement)]);

        let count = |next: &Ring, id: NodeId| {
            let holds = |ring: &Ring, slot| ring.owners(slot).position(id).is_some();
            let gains = slots(&ring).any(|slot| holds(next, slot) && !holds(&ring, slot));
            let peak = slots(&ring).filter(|slot| holds(next, *slot) || holds(&ring, *slot)).count();
            (gains, peak as u64 * SLOT_BYTES)
        };
        // A member that the first change overfills may pass its fill on.
        let fullest = ring.held_slots().into_values().max().unwrap() as u64 * SLOT_BYTES;
        let allowed = (limit * 9 / 10).max(fullest + limit / 100).min(limit);

        let admission = ring.admit([one, other].into(), &BTreeSet::new(), &joiners, &memory);
        if let Some(next) = ring.proposal(&admission.admitted, &joiners, false) {
            prop_assert!(ring.may_be_followed_by(&next));
            for (id, peak) in Forecast::new(&ring, &memory).peaks(&next) {
                let (gains, bytes) = count(&next, id);
                prop_assert_eq!(peak.bytes, bytes);
                prop_assert!(!gains || bytes <= allowed + 1, "{} would hold {} of {}", id, bytes, limit);
            }
        }
        for (_, overflow) in admission.held_back {
            prop_assert!(overflow.peak >= limit * 9 / 10, "{:?}", overflow);
        }
    }

    #[test]
    fn counts_by_range_match_counts_by_slot(members in 1..6_usize, size in 16..2_000_u16) {
        let ring = plain(members, size);
        let next = plain(members + 1, size);

        let runs = ring.paired_with(&next).into_iter();
        let by_range = runs.flat_map(|(before, after, length)| vec![(before, after); length]);
        let by_slot = slots(&ring).map(|slot| (ring.owners(slot), next.owners(slot)));
        prop_assert!(by_range.eq(by_slot));

        for (owners, count) in ring.set_sizes() {
            prop_assert_eq!(count, slots(&ring).filter(|slot| **ring.owners(*slot) == *owners).count());
        }
    }
}
