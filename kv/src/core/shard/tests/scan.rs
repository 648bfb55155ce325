//! Tests of scans, which merge the keys of a majority of a slot's replicas.

use std::collections::BTreeSet;

use super::{
    tombstone_gc::{joined_by_one_that_has, old},
    *,
};
use crate::core::{
    record::{Listed, place_of},
    shard::state::scans::{List, Outcome},
};

impl World {
    /// Scans the test keys' slot through a node, from a hash position. Returns the keys and the next position.
    fn list(&mut self, node: u32, from: u32) -> (BTreeSet<String>, Option<u32>) {
        self.replies();
        self.step(node, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), from));
        self.deliver_all();
        let replies = self.replies();
        let [Reply::Listed(keys, next)] = &replies[..] else { panic!("{replies:?}") };
        (
            keys.iter().map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned()).collect(),
            *next,
        )
    }

    /// Writes a key at QUORUM, delivering the record only to the replicas that satisfy `receives`.
    fn put_of(&mut self, key: &str, value: Option<&str>, hears: impl Fn(u32) -> bool) {
        let request = Request::Put {
            key: Key::trusted(key),
            value: value.map(Value::trusted),
            level: Level::Quorum,
        };
        self.step(1, Input::Request(RequestId(1), slot_of("{k}", RING_SIZE), request));
        self.deliver(|_, to, name| name == "write" && hears(to));
        // The other writes are lost.
        self.waiting.retain(|(_, _, message)| message.body.name() != "write");
        self.deliver_all();
    }
}

#[test]
fn keys_are_asked_for_again_on_the_next_ring() {
    let mut world = World::new(3, 3);
    world.put_of("{k}1", Some("v"), |_| true);
    world.replies();
    world.step(1, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), 0));
    world.waiting.clear();
    let ring = &world.shards[&NodeId(1)].ring;
    let next = Arc::new(ring.next(ring.members().clone()).unwrap());
    (1..=3).for_each(|node| world.step(node, Input::Ring(next.clone())));
    world.deliver_all();
    assert!(matches!(&world.replies()[..], [Reply::Listed(keys, None)] if keys.len() == 1));
}

#[test]
fn silent_owners_are_asked_for_keys_soon_and_then_seldom() {
    let mut world = World::new(3, 3);
    world.step(1, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), 0));
    assert_eq!(world.asks_again(1)[..9], [2, 0, 2, 2, 0, 2, 0, 0, 2]);
}

fn names(all: &[&str]) -> BTreeSet<String> {
    all.iter().map(ToString::to_string).collect()
}

#[test]
fn a_key_is_listed_whoever_missed_it_and_one_that_was_deleted_is_not() {
    let mut world = World::new(3, 3);
    world.put_of("{k}1", Some("v"), |_| true);
    world.put_of("{k}2", Some("v"), |to| to == 2);
    world.put_of("{k}3", Some("v"), |_| true);
    world.put_of("{k}3", None, |to| to == 3);
    for node in 1..=3 {
        assert_eq!(world.list(node, 0), (names(&["{k}1", "{k}2"]), None), "n{node}");
    }
}

/// The old replicas have deleted the key and purged its tombstone, and the incoming replica has a leftover value.
/// (Simulation seed 20008755.)
#[test]
fn a_key_that_was_deleted_is_not_listed_for_what_a_new_owner_has_of_before() {
    let mut world = joined_by_one_that_has(&[old(0, Some("v"))]);
    for node in [4, 1] {
        assert_eq!(world.list(node, 0), (names(&["{k}other"]), None), "n{node}");
    }
}

/// A replica lacks a value that is at its GC horizon, so the scan is repeated.
#[test]
fn a_key_as_old_as_what_was_collected_is_listed() {
    let mut world = World::new(3, 3);
    let value = old(1, Some("v"));
    let slot = slot_of("{k}", RING_SIZE);
    for (node, shard) in &mut world.shards {
        match node.0 {
            1 => shard.restore_horizon(slot, value.version.timestamp),
            _ => shard.restore(&Key::trusted("{k}1"), &value),
        }
    }
    assert_eq!(world.list(1, 0), (names(&["{k}1"]), None));
    assert!(world.effects.notes.contains(&Note::ReadDoubted));
}

#[test]
fn pages_one_after_the_other_have_all_keys_of_a_slot_and_each_once() {
    let mut world = World::new(3, 3);
    let keys: BTreeSet<String> = (0..700).map(|n| format!("{{k}}{n}")).collect();
    keys.iter().for_each(|key| world.put_of(key, Some("v"), |_| true));
    let (mut found, mut next, mut pages) = (BTreeSet::new(), Some(0), 0);
    while let Some(from) = next {
        // Use a different coordinator for each page.
        let (page, more) = world.list(1 + pages % 3, from);
        assert!(page.len() <= 256 && more.is_none_or(|more| more > from));
        for key in page {
            assert!(found.insert(key), "a key was returned twice");
        }
        (next, pages) = (more, pages + 1);
    }
    assert_eq!((found, pages), (keys, 3));
}

/// The replica whose page was truncated may have a tombstone for the key.
#[test]
fn a_key_that_an_owner_left_out_is_not_told() {
    let mut keys = ["{k}1", "{k}2"].map(Key::trusted);
    keys.sort_by_key(|key| place_of(key.as_bytes()));
    let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
    let some = |keys: &[Key]| keys.iter().map(|key| (key.clone(), version, true)).collect();
    let slot = slot_of("{k}", RING_SIZE);
    let mut list =
        List::new((RequestId(1), slot, 0), ring(3, 3).owners(slot).clone(), Timestamp(0));
    let left_out = place_of(keys[1].as_bytes());
    list.hear(NodeId(1), Listed { keys: some(&keys), ..Listed::default() });
    let (keys_of_2, next) = (some(&keys[..1]), Some(left_out));
    list.hear(NodeId(2), Listed { keys: keys_of_2, next, ..Listed::default() });
    let reply = Reply::Listed(vec![keys[0].clone()], Some(left_out));
    assert_eq!(list.outcome(), Some(Outcome::Reply(reply)));
}

#[test]
fn an_answer_about_a_record_says_nothing_of_keys() {
    let mut world = World::new(3, 3);
    world.step(1, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), 0));
    let op = world.shards[&NodeId(1)].pending.keys().next().copied().unwrap();
    let found = KeyAnswer::Found { op, record: None, horizon: Timestamp(0) };
    let message = Message { epoch: Epoch(1), body: found.into() };
    world.step(1, Input::Message(NodeId(2), message));
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Listed(Vec::new(), None)]);
}

#[test]
fn too_few_owners_tell_nothing() {
    let mut world = World::new(3, 3);
    world.put_of("{k}1", Some("v"), |_| true);
    world.replies();
    world.step(1, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), 0));
    for _ in 0..2 {
        world.step(1, Input::Timer(ShardTimer::Timeout));
    }
    assert_eq!(world.replies(), [Reply::Failed(Failure::Timeout)]);
    assert_eq!(world.shards[&NodeId(1)].in_flight(), 0);
}

#[test]
fn who_is_asked_for_a_slot_that_there_is_not_says_nothing() {
    let mut world = World::new(3, 3);
    let op = OpId { shard: 0, sequence: 1 };
    for (slot, answers) in [(RING_SIZE - 1, 1), (RING_SIZE, 0), (u16::MAX, 0)] {
        let request = SlotsRequest::List { op, slot: Slot(slot), from: 0 };
        let (epoch, body) = (Epoch(1), ShardBody::SlotsRequest { shard: 0, request });
        world.step(1, Input::Message(NodeId(2), Message { epoch, body }));
        assert_eq!(std::mem::take(&mut world.waiting).len(), answers, "{slot}");
    }
}

/// A replica whose clock is ahead must not hide live keys from a SCAN at a healthy node.
#[test]
fn an_owner_whose_clock_may_be_off_does_not_say_what_is_over() {
    let mut world = World::new(3, 3);
    world.put_for_a_while(1);
    world.replies();
    world.step(1, Input::List(RequestId(3), slot_of_k(), 0));
    let now = world.effects.now;
    for node in [2, 3] {
        // The replica has measured no peer's clock.
        world.shards.get_mut(&NodeId(node)).unwrap().guard = ClockGuard::new(Micros(80_000));
    }
    world.effects.now = 1_000_000;
    world.deliver(|_, to, _| to != 1);
    world.effects.now = now;
    world.deliver_all();
    let replies = world.replies();
    let [Reply::Listed(keys, None)] = &replies[..] else { panic!("{replies:?}") };
    assert_eq!(keys, &[Key::trusted("k")]);
}

#[test]
fn owners_that_are_far_away_are_asked_for_keys_at_every_other_turn() {
    let mut world = World::new(3, 3);
    world.shards.get_mut(&NodeId(1)).unwrap().config.hedge_after = TIMEOUT;
    world.step(1, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), 0));
    assert_eq!(world.asks_again(1)[..6], [2, 2, 0, 2, 0, 2]);
}
