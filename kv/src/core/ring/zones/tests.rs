//! Tests of placement, token allocation and rebalancing.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::core::{
    canonical,
    ring::{Change, Joiner, Member, MemberState, RING_SIZE, Ring},
    types::{Limits, NodeId, Slot},
};

fn placement(zone: usize, weight: u8) -> Placement {
    Placement::new(format!("z{zone}").parse().ok(), weight.try_into().unwrap())
}

fn plain(members: usize, replication: usize, size: u16) -> Ring {
    let addresses = Vec::from_iter((1..=members).map(|n| format!("node{n}:1")));
    Ring::form(&addresses, replication, size).unwrap()
}

/// Returns the ring after a change, which must be a legal one.
fn then(ring: &Ring, changes: &[Change], is_synced: bool) -> Ring {
    let next = ring.after(&changes.iter().cloned().collect(), is_synced).unwrap();
    assert!(ring.may_be_followed_by(&next));
    next
}

fn rebalancing(ring: &Ring, placements: &[Placement]) -> Option<Ring> {
    let placements = ring.states().keys().zip(placements.iter().cloned()).collect();
    let joint = ring.rebalanced(&placements).unwrap()?;
    assert!(joint.is_joint());
    assert!(ring.may_be_followed_by(&joint));
    Some(joint)
}

fn rebalanced(ring: &Ring, placements: &[Placement]) -> Ring {
    rebalancing(ring, placements).map_or(ring.clone(), |joint| then(&joint, &[], true))
}

/// Returns a ring whose members have these zones, and the default weight.
fn zoned(zones: &[usize], replication: usize) -> Ring {
    let placements = Vec::from_iter(zones.iter().map(|zone| placement(*zone, 1)));
    rebalanced(&plain(zones.len(), replication, RING_SIZE), &placements)
}

fn joining(ring: &Ring, placement: Placement) -> Ring {
    let instance = ring.epoch().0;
    let join = [Change::Join(Joiner::new(format!("joiner{instance}:1"), instance))].into();
    let joint = ring.proposal(&join, &[(instance, placement)].into(), false).unwrap();
    assert!(ring.may_be_followed_by(&joint));
    joint
}

/// Returns the members that gain or lose any slot in a joint ring.
fn gainers_and_losers(joint: &Ring) -> [BTreeSet<NodeId>; 2] {
    [true, false].map(|gains| {
        let differ = joint.owner_sets().flat_map(|owners| {
            let old = owners.old();
            let new = owners.new_set();
            owners.members(if gains { new.without(old) } else { old.without(new) })
        });
        differ.collect()
    })
}

/// Returns the largest deviation of a share from its entitlement, as a fraction of that.
fn max_deviation(ring: &Ring) -> f64 {
    let pairs = ring.shares().into_values().zip(ring.entitlements().into_values());
    pairs.map(|(share, due)| (share as f64 / due - 1.0).abs()).fold(0.0, f64::max)
}

/// Returns a ring with these zones and tokens. Each token is a member's index, in ring order.
fn with_tokens(zones: &[usize], tokens: &[usize], replication: usize) -> Ring {
    let size = (zones.len() + tokens.len()) as u16;
    let mut value = plain(zones.len(), replication, size).value;
    let owners = Vec::from_iter(tokens.iter().map(|it| it % zones.len()).chain(0..zones.len()));
    for (index, (id, member)) in value.members.iter_mut().enumerate() {
        member.tokens =
            (0..size).filter(|at| owners[usize::from(*at)] == index).map(Slot).collect();
        value.sections.placements.insert(*id, placement(zones[index], 1));
    }
    value.normalized().try_into().unwrap()
}

/// Applies the rule as it is defined.
fn by_definition(ring: &Ring, slot: Slot) -> Vec<NodeId> {
    let distance = |member: &Member| member.tokens.iter().map(|at| at.0.wrapping_sub(slot.0)).min();
    let mut order = Vec::from_iter(ring.states().keys());
    order.sort_by_key(|id| distance(&ring.members()[id]));
    let rank = |at: usize| {
        order[..at].iter().filter(|id| ring.zone_of(**id) == ring.zone_of(order[at])).count()
    };
    let mut ranked = Vec::from_iter((0..order.len()).map(|at| (rank(at), at)));
    ranked.sort_unstable();
    ranked.into_iter().take(ring.replication()).map(|(_, at)| order[at]).collect()
}

#[test]
fn rule_takes_members_by_rank_and_then_by_position() {
    // a1 a2 b1 a3 c1 b2
    let replicas = |replication| {
        let ring = with_tokens(&[0, 0, 1, 0, 2, 1], &[], replication);
        Vec::from_iter(ring.owners(Slot(0)).all().iter().map(|id| id.0))
    };
    assert_eq!([replicas(3), replicas(5)], [vec![1, 3, 5], vec![1, 3, 5, 2, 6]]);
}

proptest! {
    #![proptest_config(crate::core::tests::cases(1_000))]

    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn rule_spreads_replicas_evenly_and_a_departure_changes_only_its_own_sets(
        zones in prop::collection::vec(0_usize..5, 2..=12),
        tokens in prop::collection::vec(0_usize..12, 0..20),
        replication in 1_usize..=7,
    ) {
        let ring = with_tokens(&zones, &tokens, replication);
        let one_zone = with_tokens(&vec![0; zones.len()], &tokens, replication);
        let no_zones = plain(zones.len(), replication, ring.size()).next(ring.members().clone()).unwrap();
        for slot in (0..ring.size()).map(Slot) {
            let replicas = ring.owners(slot).all();
            prop_assert_eq!(replicas, by_definition(&ring, slot));
            prop_assert_eq!(one_zone.owners(slot), no_zones.owners(slot));
            let held = |id| replicas.iter().filter(|it| ring.zone_of(**it) == ring.zone_of(id)).count();
            let max_held = replicas.iter().map(|id| held(*id)).max().unwrap();
            let mut unused = ring.states().keys().filter(|id| !replicas.contains(id));
            prop_assert!(unused.all(|id| max_held < held(id) + 2));
        }
        // Read backwards, this is a join.
        let joint = then(&ring, &[Change::Evict(NodeId(1))], false);
        prop_assert!(gainers_and_losers(&joint)[1].is_subset(&[NodeId(1)].into()));
    }
}

/// A name, and the placement of each member by its index.
type Pattern = (&'static str, fn(usize) -> Placement);

const PATTERNS: [Pattern; 6] = [
    ("three zones", |at| placement(at % 3, 1)),
    ("three zones in runs", |at| placement(at / 2 % 3, 1)),
    ("three unequal zones with weights", |at| {
        placement([0, 1, 2, 0, 0, 1][at % 6], [1, 2, 1, 4, 1][at % 5])
    }),
    ("two zones", |at| placement(at % 2, 1)),
    ("five zones with weights", |at| placement(at % 5, [1, 2, 3][at % 3])),
    ("weights without zones", |at| Placement { zone: None, ..placement(0, [1, 2, 1, 3][at % 4]) }),
];

#[test]
#[ignore = "takes too long for CI; run by `cargo verify --long`"]
fn campaign_rebalance_brings_every_share_within_a_tenth_of_its_entitlement() {
    let sizes = (3..=16).chain([25, 40, 100]);
    for ((name, pattern), members) in
        PATTERNS.into_iter().flat_map(|it| sizes.clone().map(move |n| (it, n)))
    {
        for replication in if members <= 16 { vec![1, 3, 5] } else { vec![3] } {
            let placements = Vec::from_iter((0..members).map(pattern));
            let deviation =
                max_deviation(&rebalanced(&plain(members, replication, RING_SIZE), &placements));
            assert!(deviation <= 0.1, "{name}, N={members}, R={replication}: {deviation}");
        }
    }
}

#[test]
#[ignore = "takes too long for CI; run by `cargo verify --long`"]
fn campaign_join_moves_data_only_to_the_joiner_and_shares_stay_within_a_tenth_or_return_there() {
    check_joins_up_to(30);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn join_campaign_grows_each_pattern_to_a_hundred_members() {
    check_joins_up_to(100);
}

fn check_joins_up_to(max_members: usize) {
    for (name, pattern) in PATTERNS {
        let mut ring = rebalanced(&plain(3, 3, RING_SIZE), &Vec::from_iter((0..3).map(pattern)));
        for members in 3..max_members {
            let joint = joining(&ring, pattern(members));
            assert_eq!(gainers_and_losers(&joint)[0], [NodeId(members as u32 + 1)].into());
            ring = then(&joint, &[], true);
            // A joiner cannot move slots between the others, which unequal weights or two zones may call for.
            if max_deviation(&ring) > 0.1 && !matches!(name, "three zones" | "three zones in runs")
            {
                ring = rebalanced(&ring, &[]);
            }
            let deviation = max_deviation(&ring);
            assert!(deviation <= 0.1, "{name}, N={}: {deviation}", members + 1);
        }
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn joins_in_any_order_end_balanced_and_survive_the_loss_of_a_zone() {
    for order in
        ["001122", "012012", "011202", "000111222", "001211202", "012222001", "0000011111222"]
    {
        let mut zones = order.bytes().map(|zone| placement(usize::from(zone - b'0'), 1));
        let first = rebalanced(&plain(1, 3, RING_SIZE), &[zones.next().unwrap()]);
        let ring = zones.fold(first, |ring, next| then(&joining(&ring, next), &[], true));
        assert!(max_deviation(&ring) <= 0.1, "{order}: {:?}", ring.shares());
        assert!(ring.survives_zone_loss(), "{order}: {:?}", ring.shares());
    }
}

#[test]
fn entitlement_is_a_part_of_the_zone_and_at_most_one_copy() {
    let entitlements = |placements: &[Placement]| {
        let ring = rebalanced(&plain(placements.len(), 3, 1_200), placements);
        Vec::from_iter(ring.entitlements().into_values().map(|slots| slots.round() as usize))
    };

    let by_zone = [placement(0, 1), placement(0, 3), placement(1, 9), placement(2, 1)];
    assert_eq!(entitlements(&by_zone), [300, 900, 1_200, 1_200]);
    assert_eq!(
        entitlements(&[1, 1, 2, 100].map(|weight| placement(0, weight))),
        [600, 600, 1_200, 1_200]
    );
}

#[test]
fn weight_change_moves_little_more_than_it_must_and_a_second_rebalance_nothing() {
    let ring = zoned(&[0, 1, 2, 0, 1, 2, 0, 1, 2], 3);
    let joint = rebalancing(&ring, &[placement(0, 2)]).unwrap();

    let moved =
        joint.set_sizes().into_iter().map(|(owners, slots)| owners.pullers().count() * slots);
    let needed = usize::from(RING_SIZE) / 2 - usize::from(RING_SIZE) / 3;
    assert!(moved.sum::<usize>() < needed * 3 / 2);
    assert_eq!(rebalancing(&then(&joint, &[], true), &[]), None);
}

#[test]
fn rebalance_keeps_the_old_replicas_until_it_completes_or_is_cancelled() {
    let ring = plain(6, 3, 256);
    let joint = rebalancing(&ring, &[0, 0, 1, 1, 2, 2].map(|zone| placement(zone, 1))).unwrap();

    let done = then(&joint, &[], true);
    let cancelled = then(&joint, &[Change::Cancel(joint.epoch())], false);

    for slot in (0..256).map(Slot) {
        let owners = joint.owners(slot);
        assert!(owners.members(owners.old()).eq(ring.owners(slot).all().iter().copied()));
        assert_eq!(
            BTreeSet::from_iter(owners.members(owners.new_set())),
            done.owners(slot).all().iter().copied().collect()
        );
        assert_eq!(cancelled.owners(slot), ring.owners(slot));
    }

    assert!(!cancelled.has_zones());
    assert!(cancelled.may_have_raised_limits());
    assert!(!joint.reporters().is_empty());

    let mut shortcut = done.value.clone();
    shortcut.epoch = joint.epoch();
    assert!(!ring.may_be_followed_by(&shortcut.try_into().unwrap()));

    let evicted = then(&then(&joint, &[Change::Evict(NodeId(1))], false), &[], true);
    assert!(evicted.survives_zone_loss());
    assert!(!evicted.has(NodeId(1)));
    assert!(!evicted.is_joint());
}

#[test]
fn new_placement_during_a_rebalance_is_the_target() {
    let joint =
        rebalancing(&zoned(&[0, 1, 2], 3), &[placement(0, 1), placement(1, 1), placement(3, 2)])
            .unwrap();
    assert_eq!(*joint.placement_of(NodeId(3)), placement(2, 1));
    assert_eq!(*joint.new_placement_of(NodeId(3)), placement(3, 2));
}

#[test]
fn rebalance_and_join_refuse_a_member_without_a_zone() {
    let some = plain(3, 3, 64).rebalanced(&[(NodeId(2), placement(0, 1))].into());
    assert_eq!(some, Err(ReconfigurationError::WithoutZone(vec![NodeId(1), NodeId(3)])));
    let unknown = plain(3, 3, 64).rebalanced(&[(NodeId(9), placement(0, 1))].into());
    assert_eq!(unknown, Err(ReconfigurationError::NoMember(NodeId(9))));
    assert_eq!(
        zoned(&[0, 1, 2], 3).after(&[Change::Join(Joiner::new("new:1", 9))].into(), false),
        None
    );
    assert!(
        !joining(&plain(3, 3, 64), placement(0, 1)).may_have_raised_limits(),
        "a ring without zones ignores the joiner's"
    );
}

#[test]
fn zone_loss_is_computed_from_the_replica_sets() {
    let losses = |zones: &[usize]| {
        let loss =
            |it: ZoneLoss| (it.slots_without_quorum > 0, it.slots_lost > 0, it.keeps_majority);
        Vec::from_iter(zoned(zones, 3).zone_losses().into_iter().map(loss))
    };
    assert_eq!(
        losses(&[0, 0, 0, 1, 2]),
        [(false, false, false), (false, false, true), (false, false, true)]
    );
    assert_eq!(losses(&[0, 0, 1]), [(true, false, false), (false, false, true)]);
    assert_eq!(losses(&[0, 0, 0]), [(true, true, false)]);
}

#[test]
fn outage_takes_most_of_a_zone_and_a_replacement_comes_from_the_same_zone() {
    let ring = zoned(&[0, 0, 0, 1, 1, 2], 3);
    let ids = |ids: &[u32]| BTreeSet::from_iter(ids.iter().copied().map(NodeId));

    assert_eq!(ring.members_in_outage(&ids(&[1, 4])), ids(&[]));
    assert_eq!(ring.members_in_outage(&ids(&[1, 2, 6])), ids(&[1, 2, 3, 6]));
    assert_eq!(zoned(&[0; 4], 3).members_in_outage(&ids(&[1, 2, 3])), ids(&[]));

    assert_eq!(
        [1, 4, 6].map(|id| ring.zone_can_replace(NodeId(id), &ids(&[id]))),
        [true, true, false]
    );
    assert!(!zoned(&[0, 0, 1, 1], 3).zone_can_replace(NodeId(1), &ids(&[1])));
}

#[test]
fn limits_only_rise_and_keep_the_cluster_id() {
    let ring = plain(3, 3, 64);
    let limits = Limits { key: 50, value: 1_000 };
    let raised = ring.with_raised_limits(limits).unwrap().unwrap();

    assert!(ring.may_be_followed_by(&raised));
    assert!(raised.may_have_raised_limits());
    assert!(!raised.is_joint());
    assert_eq!(
        (raised.cluster(), raised.limits(), raised.members()),
        (ring.cluster(), limits, ring.members())
    );

    assert_eq!(raised.with_raised_limits(limits), Ok(None));
    let lower = Limits { key: 60, value: 999 };
    assert_eq!(raised.with_raised_limits(lower), Err(ReconfigurationError::Lowered(limits)));

    let mut lowered = raised.next(raised.members().clone()).unwrap().value;
    lowered.limits = lower;
    assert!(!raised.may_be_followed_by(&lowered.try_into().unwrap()));
    assert!(ring.with_raised_limits(Limits { key: 513, ..limits }).is_err());
}

#[test]
fn sections_keep_their_bytes_and_unknown_ones_are_rejected() {
    let mut value = plain(1, 1, 2).value;
    let released = postcard::to_stdvec(&value).unwrap();
    value.sections.placements = BTreeMap::from([(NodeId(1), placement(7, 2))]);
    value.sections.targets = BTreeMap::from([(NodeId(1), (placement(8, 3), vec![Slot(1)]))]);

    let ring = Ring::try_from(value.normalized()).unwrap();
    let mut bytes = postcard::to_stdvec(&ring).unwrap();

    let sections = b"\x02\x01\x07\x01\x01\x01\x02z7\x02\x02\x09\x01\x01\x01\x02z8\x03\x01\x01";
    // The policy has grown by two bytes.
    assert_eq!(bytes[released.len() + 2..], sections[..]);
    assert_eq!(canonical::decode::<Ring>(&bytes).unwrap(), ring);
    assert_eq!(serde_json::from_value::<Ring>(serde_json::to_value(&ring).unwrap()).unwrap(), ring);
    assert_eq!(ring.members()[&NodeId(1)].state, MemberState::Active);

    bytes[released.len() + 3] = 9;
    assert!(canonical::decode::<Ring>(&bytes).is_err());
}
