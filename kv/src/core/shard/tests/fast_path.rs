//! Tests of the fast path, which must either match the general coordinator or do nothing.

use proptest::{collection::vec, option, prelude::*};

use super::*;
use crate::core::time::Deadline;

fn local<'a>(key: &'a str, value: Option<&'a str>, level: Level) -> LocalRequest<'a> {
    let slot = slot_of(key, RING_SIZE);
    let value = value.map(str::as_bytes);
    LocalRequest { slot, key: key.as_bytes(), value, level }
}

/// Returns whether a node serves a request for key "k" on the fast path. If not, asserts that no record changed.
fn serves_locally(world: &mut World, node: u32, value: Option<&str>, level: Level) -> bool {
    let shard = world.shards.get_mut(&NodeId(node)).unwrap();
    let before = shard.records();
    let mut effects = Effects::default();
    effects.now = world.effects.now;
    let is_done = shard.local(&local("k", value, level), &mut effects).is_some();
    let has_written = effects.entries.iter().any(|entry| matches!(entry, Entry::Record(..)));
    assert!(is_done || shard.records() == before && !has_written);
    assert!(effects.replies.is_empty());
    is_done
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn fast_path_matches_general_coordinator(
        requests in vec(("[ab]?", option::of("x{0,40}"), 0..3_u64, 0..5_usize), 0..30),
    ) {
        let ring = ring(1, 1);
        let (mut fast, mut general) = (shard_of(1, 1, &ring), shard_of(1, 1, &ring));
        let (mut fast_effects, mut general_effects) = (Effects::default(), Effects::default());
        for (key, value, elapsed, level) in requests {
            fast_effects.now += elapsed;
            general_effects.now += elapsed;
            let request = local(&key, value.as_deref(), Level::EVERY[level]);
            let (key, level) = (Key::trusted(&key), request.level);
            let general_request = match &value {
                Some(value) => Request::Put { key, value: Some(Value::trusted(value)), level },
                None => Request::Get { key, level, at_least: None },
            };
            general.handle(Input::Request(RequestId(1), request.slot, general_request), &mut general_effects);
            let (_, reply) = general_effects.replies.pop().unwrap();
            let expected = match &reply {
                Reply::Written(version) => LocalOutcome::Written(*version),
                Reply::Found(record) => {
                    LocalOutcome::Found(record.as_ref().and_then(|found| found.value.as_ref()).map(Value::as_bytes))
                }
                Reply::Listed(..) | Reply::Failed(_) => panic!("{reply:?}"),
            };
            prop_assert_eq!(fast.local(&request, &mut fast_effects), Some(expected));
        }
        fast.check_invariants();
        prop_assert_eq!(fast.records(), general.records());
        prop_assert_eq!(fast_effects.entries, general_effects.entries);
    }
}

#[test]
fn replicated_fast_path_serves_only_get_at_one() {
    for mut world in [World::new(2, 2), World::with_joining_node()] {
        for level in Level::EVERY {
            assert!(!serves_locally(&mut world, 1, Some("v"), level), "{level}");
            assert_eq!(serves_locally(&mut world, 1, None, level), level == Level::One, "{level}");
        }
    }
    assert!(
        !serves_locally(&mut World::with_joining_node(), 2, None, Level::One),
        "n2 is still joining"
    );
    let mut world = World::new(2, 1);
    let both = [1, 2].map(|node| serves_locally(&mut world, node, None, Level::One));
    assert_eq!(both.iter().filter(|is_done| **is_done).count(), 1, "only one node is a replica");
}

#[test]
fn fast_path_get_hides_expired_value() {
    let mut shard = shard_of(1, 1, &ring(1, 1));
    let start_ms = Effects::default().now().micros() / 1_000;
    let value = Value::trusted("v").until(Some(Deadline::try_from(start_ms + 5).unwrap()));
    let version = Version { timestamp: Timestamp(0), node: NodeId(1) };
    shard.restore(&Key::trusted("k"), &Record { version, value: Some(value) });
    for (now, found) in [(4_000, Some(&b"v"[..])), (6_000, None)] {
        let done = shard
            .local(&local("k", None, Level::Quorum), &mut Effects { now, ..Effects::default() });
        assert_eq!(done, Some(LocalOutcome::Found(found)));
    }
}

#[test]
fn fast_path_declines_put_that_may_be_superseded() {
    let ahead = Timestamp::from_micros(1_000_000);
    let mut world = World::new(1, 1);
    world.shards.get_mut(&NodeId(1)).unwrap().restore_horizon(slot_of_k(), ahead);
    assert!(!serves_locally(&mut world, 1, Some("v"), Level::Quorum), "below the GC horizon");
    let mut world = World::new(1, 1);
    let record = Record { version: Version { timestamp: ahead, node: NodeId(2) }, value: None };
    world.shards.get_mut(&NodeId(1)).unwrap().restore(&Key::trusted("k"), &record);
    assert!(!serves_locally(&mut world, 1, Some("v"), Level::Quorum), "a newer record exists");
}

#[test]
fn fast_path_declines_put_with_untrusted_clock() {
    let mut world = World::new(2, 1);
    let owner = world.shards[&NodeId(1)].ring.owners(slot_of_k()).all()[0];
    assert!(serves_locally(&mut world, owner.0, Some("v"), Level::One));
    world.shards.get_mut(&owner).unwrap().guard = ClockGuard::new(Micros(1_000));
    assert!(!serves_locally(&mut world, owner.0, Some("w"), Level::One));
}
