//! Tests of scans, which merge the keys of a majority of a slot's replicas.

use std::collections::BTreeSet;

use super::{
    tombstone_gc::{joining_with_leftovers, record_at},
    *,
};
use crate::core::{
    record::{Listed, scan_position},
    shard::state::scans::{Outcome, Scan},
};

impl World {
    /// Scans the test keys' slot through a node, from a hash position. Returns the keys and the next position.
    fn scan(&mut self, node: u32, from: u32) -> (BTreeSet<String>, Option<u32>) {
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
    fn put_key(&mut self, key: &str, value: Option<&str>, receives: impl Fn(u32) -> bool) {
        let request = Request::Put {
            key: Key::trusted(key),
            value: value.map(Value::trusted),
            level: Level::Quorum,
        };
        self.step(1, Input::Request(RequestId(1), slot_of("{k}", RING_SIZE), request));
        self.deliver(|_, to, name| name == "write" && receives(to));
        // The other writes are lost.
        self.waiting.retain(|(_, _, message)| message.body.name() != "write");
        self.deliver_all();
    }
}

#[test]
fn scan_restarts_on_new_ring() {
    let mut world = World::new(3, 3);
    world.put_key("{k}1", Some("v"), |_| true);
    world.replies();
    world.step(1, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), 0));
    world.waiting.clear();
    let ring = &world.shards[&NodeId(1)].ring;
    let next = Arc::new(ring.next(ring.members().clone()).unwrap());
    for node in 1..=3 {
        world.step(node, Input::Ring(next.clone()));
    }
    world.deliver_all();
    assert!(matches!(&world.replies()[..], [Reply::Listed(keys, None)] if keys.len() == 1));
}

#[test]
fn scan_hedges_early_then_rarely() {
    let mut world = World::new(3, 3);
    world.step(1, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), 0));
    assert_eq!(world.resends_per_tick(1)[..9], [2, 0, 2, 2, 0, 2, 0, 0, 2]);
}

fn names(all: &[&str]) -> BTreeSet<String> {
    all.iter().map(ToString::to_string).collect()
}

#[test]
fn scan_resolves_missed_writes_and_deletes() {
    let mut world = World::new(3, 3);
    world.put_key("{k}1", Some("v"), |_| true);
    world.put_key("{k}2", Some("v"), |to| to == 2);
    world.put_key("{k}3", Some("v"), |_| true);
    world.put_key("{k}3", None, |to| to == 3);
    for node in 1..=3 {
        assert_eq!(world.scan(node, 0), (names(&["{k}1", "{k}2"]), None), "n{node}");
    }
}

/// The old replicas have deleted the key and purged its tombstone, and the incoming replica has a leftover value.
/// (Simulation seed 20008755.)
#[test]
fn scan_ignores_leftovers_of_incoming_replica() {
    let mut world = joining_with_leftovers(&[record_at(0, Some("v"))]);
    for node in [4, 1] {
        assert_eq!(world.scan(node, 0), (names(&["{k}other"]), None), "n{node}");
    }
}

/// A replica lacks a value that is at its GC horizon, so the scan is repeated.
#[test]
fn scan_returns_key_exactly_at_horizon() {
    let mut world = World::new(3, 3);
    let value = record_at(1, Some("v"));
    let slot = slot_of("{k}", RING_SIZE);
    for (node, shard) in &mut world.shards {
        match node.0 {
            1 => shard.restore_horizon(slot, value.version.timestamp),
            _ => shard.restore(&Key::trusted("{k}1"), &value),
        }
    }
    assert_eq!(world.scan(1, 0), (names(&["{k}1"]), None));
    assert!(world.effects.notes.contains(&Counter::ReadDoubted));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn scan_pages_return_each_key_once() {
    let mut world = World::new(3, 3);
    let keys: BTreeSet<String> = (0..700).map(|n| format!("{{k}}{n}")).collect();
    for key in keys.iter() {
        world.put_key(key, Some("v"), |_| true);
    }
    let mut found = BTreeSet::new();
    let mut next = Some(0);
    let mut pages = 0;
    while let Some(from) = next {
        // Use a different coordinator for each page.
        let (page, more) = world.scan(1 + pages % 3, from);
        assert!(page.len() <= 256);
        assert!(more.is_none_or(|more| more > from));
        for key in page {
            assert!(found.insert(key), "a key was returned twice");
        }
        next = more;
        pages += 1;
    }
    assert_eq!((found, pages), (keys, 3));
}

/// The replica whose page was truncated may have a tombstone for the key.
#[test]
fn scan_page_ends_at_shortest_response() {
    let mut keys = ["{k}1", "{k}2"].map(Key::trusted);
    keys.sort_by_key(|key| scan_position(key.as_bytes()));
    let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
    let live_entries = |keys: &[Key]| keys.iter().map(|key| (key.clone(), version, true)).collect();
    let slot = slot_of("{k}", RING_SIZE);
    let mut scan =
        Scan::new((RequestId(1), slot, 0), ring(3, 3).owners(slot).clone(), Timestamp(0));
    let left_out = scan_position(keys[1].as_bytes());
    scan.add_response(NodeId(1), Listed { keys: live_entries(&keys), ..Listed::default() });
    let keys_of_2 = live_entries(&keys[..1]);
    let next = Some(left_out);
    scan.add_response(NodeId(2), Listed { keys: keys_of_2, next, ..Listed::default() });
    let reply = Reply::Listed(vec![keys[0].clone()], Some(left_out));
    assert_eq!(scan.outcome(), Some(Outcome::Reply(reply)));
}

#[test]
fn scan_ignores_read_response_with_its_id() {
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
fn scan_without_majority_times_out() {
    let mut world = World::new(3, 3);
    world.put_key("{k}1", Some("v"), |_| true);
    world.replies();
    world.step(1, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), 0));
    for _ in 0..2 {
        world.step(1, Input::Timer(ShardTimer::Timeout));
    }
    assert_eq!(world.replies(), [Reply::Failed(Failure::Timeout)]);
    assert_eq!(world.shards[&NodeId(1)].in_flight(), 0);
}

#[test]
fn scan_of_out_of_range_slot_is_ignored() {
    let mut world = World::new(3, 3);
    let op = OpId { shard: 0, sequence: 1 };
    for (slot, answers) in [(RING_SIZE - 1, 1), (RING_SIZE, 0), (u16::MAX, 0)] {
        let request = SlotsRequest::List { op, slot: Slot(slot), from: 0 };
        let epoch = Epoch(1);
        let body = ShardBody::SlotsRequest { shard: 0, request };
        world.step(1, Input::Message(NodeId(2), Message { epoch, body }));
        assert_eq!(std::mem::take(&mut world.waiting).len(), answers, "{slot}");
    }
}

/// A replica whose clock is ahead must not hide live keys from a SCAN at a healthy node.
#[test]
fn scan_ignores_expiry_by_untrusted_clock() {
    let mut world = World::new(3, 3);
    world.put_with_ttl(1);
    world.replies();
    world.step(1, Input::List(RequestId(3), slot_of_k(), 0));
    let now = world.effects.now;
    for node in [2, 3] {
        // The replica has measured no peer's clock.
        let shard = world.shards.get_mut(&NodeId(node)).unwrap();
        shard.guard = ClockGuard::new(Micros(80_000));
        shard.guard.adopt(&shard.ring, NodeId(node));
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
fn scan_hedges_distant_replicas_every_other_tick() {
    let mut world = World::new(3, 3);
    world.shards.get_mut(&NodeId(1)).unwrap().config.hedge_after = TIMEOUT;
    world.step(1, Input::List(RequestId(3), slot_of("{k}", RING_SIZE), 0));
    assert_eq!(world.resends_per_tick(1)[..6], [2, 2, 0, 2, 0, 2]);
}
