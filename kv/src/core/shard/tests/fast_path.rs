//! Tests of the fast path, which must either match the general coordinator or do nothing.

use proptest::{collection::vec, option, prelude::*};

use super::*;
use crate::core::time::Deadline;

fn local<'a>(key: &'a str, value: Option<&'a str>, level: Level) -> Local<'a> {
    let (slot, value) = (slot_of(key, RING_SIZE), value.map(str::as_bytes));
    Local { slot, key: key.as_bytes(), value, level }
}

/// Returns whether a node serves a request for key "k" on the fast path. If not, asserts that no record changed.
fn does(world: &mut World, node: u32, value: Option<&str>, level: Level) -> bool {
    let shard = world.shards.get_mut(&NodeId(node)).unwrap();
    let (before, mut effects) = (shard.records(), Effects::default());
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
    fn a_local_request_does_what_a_coordinator_does(
        requests in vec(("[ab]?", option::of("x{0,40}"), 0..3_u64, 0..5_usize), 0..30),
    ) {
        let ring = ring(1, 1);
        let (mut short, mut long) = (shard_of(1, 1, &ring), shard_of(1, 1, &ring));
        let (mut of_short, mut of_long) = (Effects::default(), Effects::default());
        for (key, value, later, level) in requests {
            of_short.now += later;
            of_long.now += later;
            let request = local(&key, value.as_deref(), Level::EVERY[level]);
            let (key, level) = (Key::trusted(&key), request.level);
            let asked = match &value {
                Some(value) => Request::Put { key, value: Some(Value::trusted(value)), level },
                None => Request::Get { key, level, at_least: None },
            };
            long.handle(Input::Request(RequestId(1), request.slot, asked), &mut of_long);
            let (_, reply) = of_long.replies.pop().unwrap();
            let expected = match &reply {
                Reply::Written(version) => Done::Written(*version),
                Reply::Found(record) => {
                    Done::Found(record.as_ref().and_then(|it| it.value.as_ref()).map(Value::as_bytes))
                }
                Reply::Listed(..) | Reply::Failed(_) => panic!("{reply:?}"),
            };
            prop_assert_eq!(short.local(&request, &mut of_short), Some(expected));
        }
        short.check_invariants();
        prop_assert_eq!(short.records(), long.records());
        prop_assert_eq!(of_short.entries, of_long.entries);
    }
}

#[test]
fn with_several_owners_only_a_get_at_one_is_local_and_only_at_an_old_owner() {
    for mut world in [World::new(2, 2), World::joined_by_a_second()] {
        for level in Level::EVERY {
            assert!(!does(&mut world, 1, Some("v"), level), "{level}");
            assert_eq!(does(&mut world, 1, None, level), level == Level::One, "{level}");
        }
    }
    assert!(!does(&mut World::joined_by_a_second(), 2, None, Level::One), "n2 is still joining");
    let mut world = World::new(2, 1);
    let both = [1, 2].map(|node| does(&mut world, node, None, Level::One));
    assert_eq!(both.iter().filter(|is_done| **is_done).count(), 1, "only one node is a replica");
}

#[test]
fn a_local_get_finds_no_value_whose_deadline_has_passed() {
    let mut shard = shard_of(1, 1, &ring(1, 1));
    let start_ms = Effects::default().now().micros() / 1_000;
    let value = Value::trusted("v").until(Some(Deadline::try_from(start_ms + 5).unwrap()));
    let version = Version { timestamp: Timestamp(0), node: NodeId(1) };
    shard.restore(&Key::trusted("k"), &Record { version, value: Some(value) });
    for (now, found) in [(4_000, Some(&b"v"[..])), (6_000, None)] {
        let done = shard
            .local(&local("k", None, Level::Quorum), &mut Effects { now, ..Effects::default() });
        assert_eq!(done, Some(Done::Found(found)));
    }
}

#[test]
fn a_put_is_left_to_the_coordinator_if_something_newer_may_be_there() {
    let ahead = Timestamp::from_micros(1_000_000);
    let mut world = World::new(1, 1);
    world.shards.get_mut(&NodeId(1)).unwrap().restore_horizon(slot_of_k(), ahead);
    assert!(!does(&mut world, 1, Some("v"), Level::Quorum), "below the GC horizon");
    let mut world = World::new(1, 1);
    let record = Record { version: Version { timestamp: ahead, node: NodeId(2) }, value: None };
    world.shards.get_mut(&NodeId(1)).unwrap().restore(&Key::trusted("k"), &record);
    assert!(!does(&mut world, 1, Some("v"), Level::Quorum), "a newer record exists");
}

#[test]
fn a_put_is_left_to_the_coordinator_if_the_clock_was_not_compared() {
    let mut world = World::new(2, 1);
    let owner = world.shards[&NodeId(1)].ring.owners(slot_of_k()).all()[0];
    assert!(does(&mut world, owner.0, Some("v"), Level::One));
    world.shards.get_mut(&owner).unwrap().guard = ClockGuard::new(Micros(1_000));
    assert!(!does(&mut world, owner.0, Some("w"), Level::One));
}
