//! Batched reads through a coordinator that is not a replica, and batched restores.

use super::*;
use crate::core::{message::batch::MAX_BATCH_ITEMS, time::Deadline, types::Limits};

/// Returns four nodes, and the one that is no replica of the key.
fn with_outsider() -> (World, u32) {
    let mut world = World::new(4, 3);
    for shard in world.shards.values_mut() {
        shard.config.max_in_flight = 1_000;
    }
    let owners = world.shards[&NodeId(1)].ring.owners(slot_of_k());
    let outsider = (1..=4).find(|node| owners.position(NodeId(*node)).is_none()).unwrap();
    (world, outsider)
}

fn record(timestamp: u64, value: Option<Value>) -> Record {
    Record { version: Version { timestamp: Timestamp(timestamp), node: NodeId(1) }, value }
}

fn text(timestamp: u64, value: &str) -> Record {
    record(timestamp, Some(Value::trusted(value)))
}

impl World {
    fn add_reads(&mut self, node: u32, count: usize, level: Level) {
        self.run(node, |shard, env| {
            for id in 0..count as u64 {
                let get = Request::Get { key: Key::trusted("k"), level, at_least: None };
                shard.handle_in_batch(Input::Request(RequestId(id), slot_of_k(), get), env);
            }
        });
    }

    /// Sends reads in a batch. Returns the receiver of each message.
    fn read_batch(&mut self, node: u32, count: usize, level: Level) -> Vec<u32> {
        self.add_reads(node, count, level);
        self.run(node, |shard, env| shard.send_batches(env));
        self.waiting.iter().map(|(_, to, _)| to.0).collect()
    }

    fn merge_k(&mut self, node: u32, record: &Record) {
        self.run(node, |shard, env| _ = shard.merge(slot_of_k(), &Key::trusted("k"), record, env));
    }

    /// Delivers the messages to a node, and then its responses.
    fn round_trip(&mut self, node: u32) {
        self.deliver(|_, to, _| to == node);
        self.deliver(|from, _, _| from == node);
    }
}

#[test]
fn fetches_take_one_round_trip_to_each_replica_of_the_level() {
    let until =
        |millis: u64| Some(Value::trusted("v").until(Some(Deadline::try_from(millis).unwrap())));
    let cases = [None, Some(text(5, "")), Some(record(5, None)), Some(record(5, until(9_000)))];
    let expired = (Some(record(5, until(1))), Some(record(5, None)));
    for (held, found) in cases.map(|held| (held.clone(), held)).into_iter().chain([expired]) {
        for (level, count) in [(Level::One, 1), (Level::Quorum, 2), (Level::All, 3)] {
            let (mut world, outsider) = with_outsider();
            let asked = world.read_batch(outsider, 10, level);
            assert_eq!(asked.len(), count);
            for replica in asked {
                assert_eq!(world.replies(), []);
                for record in held.iter() {
                    world.merge_k(replica, record);
                }
                world.deliver(|_, to, _| to == replica);
                assert_eq!(world.deliver(|from, _, _| from == replica), 1);
            }
            assert_eq!(world.replies(), vec![Reply::Found(found.clone()); 10]);
            let shard = &world.shards[&NodeId(outsider)];
            assert_eq!(shard.batches, Default::default());
            assert!(held.is_none() || shard.has_seen(Timestamp(5)));
        }
    }
}

#[test]
fn fetch_repairs_the_stale_replica_before_it_replies() {
    let large = "x".repeat(3_000);
    for (value, stale) in [("new", 0), ("new", 1), (&large, 0), (&large, 1)] {
        let (mut world, outsider) = with_outsider();
        let asked = world.read_batch(outsider, 1, Level::Quorum);
        world.merge_k(asked[stale], &text(5, "old"));
        world.merge_k(asked[1 - stale], &text(6, value));
        for replica in asked.iter() {
            world.round_trip(*replica);
        }
        assert_eq!(world.replies(), []);
        world.deliver_all();
        assert_eq!(world.replies(), [Reply::Found(Some(text(6, value)))]);
        assert_eq!(world.held(asked[stale]).as_deref(), Some(value));
    }
}

#[test]
fn fetched_large_value_travels_in_its_own_response() {
    let (mut world, outsider) = with_outsider();
    let asked = world.read_batch(outsider, 2, Level::One);
    world.merge_k(asked[0], &text(5, &"x".repeat(3_000)));
    world.deliver(|_, _, _| true);
    assert_eq!(world.deliver(|_, _, name| name == "found"), 2);
    assert_eq!((world.replies().len(), world.waiting.len()), (2, 0));
}

#[test]
fn fetches_are_batched_whatever_the_value_limit() {
    for value in [200, Limits::MAX.value] {
        let (mut world, outsider) = with_outsider();
        let ring = Arc::into_inner(ring(4, 3)).unwrap().with_limits(Limits { key: 50, value });
        world.run(outsider, |shard, _| shard.ring = Arc::new(ring.unwrap()));
        world.read_batch(outsider, 1, Level::One);
        assert_eq!(world.deliver(|_, _, name| name == "batch"), 1);
    }
}

#[test]
fn fetch_counts_a_duplicate_response_once() {
    let (mut world, outsider) = with_outsider();
    let asked = world.read_batch(outsider, 1, Level::Quorum);
    world.waiting.extend(world.waiting.clone());
    world.round_trip(asked[0]);
    assert_eq!(world.replies(), []);
    world.round_trip(asked[1]);
    assert_eq!(world.replies(), [Reply::Found(None)]);
}

#[test]
fn hedged_fetch_counts_responses_from_before_and_after() {
    let (mut world, outsider) = with_outsider();
    let asked = world.read_batch(outsider, 1, Level::Quorum);
    for replica in asked.iter() {
        world.merge_k(*replica, &text(5, "v"));
    }
    world.round_trip(asked[0]);
    world.step(outsider, Input::Timer(ShardTimer::Hedge));
    assert_eq!(world.waiting.extract_if(.., |it| it.2.body.name() == "read").count(), 2);
    world.round_trip(asked[1]);
    assert_eq!(world.replies(), [Reply::Found(Some(text(5, "v")))]);
}

#[test]
fn fetch_rereads_a_value_below_another_replicas_gc_horizon() {
    for purged in 0..2 {
        let (mut world, outsider) = with_outsider();
        let asked = world.read_batch(outsider, 1, Level::Quorum);
        world.run(asked[purged], |shard, _| shard.restore_horizon(slot_of_k(), Timestamp(9)));
        world.merge_k(asked[1 - purged], &text(5, "deleted"));
        for replica in asked.iter() {
            world.round_trip(*replica);
        }
        assert!(world.effects.notes.contains(&Counter::ReadDoubted));
    }
}

#[test]
fn batch_from_an_older_epoch_gets_no_response() {
    let (mut world, outsider) = with_outsider();
    let asked = world.read_batch(outsider, 1, Level::One);
    let ring = world.shards[&NodeId(1)].ring.clone();
    world.step(asked[0], Input::Ring(Arc::new(ring.next(ring.members().clone()).unwrap())));
    world.deliver(|_, _, name| name == "batch");
    assert!(world.waiting.is_empty());
    assert!(world.effects.notes.contains(&Counter::Fenced));
}

#[test]
fn full_batches_are_sent_together_with_the_open_one() {
    let (mut world, outsider) = with_outsider();
    world.add_reads(outsider, 2 * MAX_BATCH_ITEMS + 1, Level::One);
    assert!(world.waiting.is_empty());
    assert_eq!(world.read_batch(outsider, 0, Level::One).len(), 3);
    world.deliver_all();
    assert_eq!(world.replies().len(), 2 * MAX_BATCH_ITEMS + 1);
}

#[test]
fn batched_restore_keeps_its_version_whatever_a_replica_holds() {
    let restored = text(5, "restored");
    for held in [None, Some(restored.clone()), Some(text(9, "newer"))] {
        let mut world = World::new(3, 3);
        if let Some(held) = &held {
            world.merge_k(2, held);
        }
        world.run(1, |shard, env| {
            let key = Key::trusted("k");
            let restore = Request::Restore { key, record: restored.clone(), level: Level::All };
            shard.handle_in_batch(Input::Request(RequestId(1), slot_of_k(), restore), env);
            shard.send_batches(env);
        });

        assert_eq!(world.deliver(|_, to, name| to == 2 && name == "batch"), 1);
        world.deliver_all();
        assert_eq!(world.replies(), [Reply::Written(restored.version)], "{held:?}");
    }
}

#[test]
fn detached_read_does_not_count_the_ack_of_another_item() {
    let mut world = World::new(3, 3);
    world.put(2, "old", Level::All);
    world.deliver_all();
    world.put(2, "new", Level::Quorum);
    world.deliver_all_but(1);
    assert!(matches!(world.replies()[..], [Reply::Written(_), Reply::Written(_)]));

    // n1 reads two keys in one batch. Its peer agrees only on the second.
    world.run(1, |shard, env| {
        for (id, key) in (0..).zip(["k", "{k}other"]) {
            let get = Request::Get { key: Key::trusted(key), level: Level::Quorum, at_least: None };
            shard.handle_in_batch(Input::Request(RequestId(id), slot_of_k(), get), env);
        }
        shard.send_batches(env);
    });
    assert_eq!(world.deliver(|_, _, name| name == "batch"), 1);

    // The acknowledgement overtakes the response with the newer record.
    assert_eq!(world.deliver(|_, _, name| name != "found"), 1);
    assert_eq!(world.replies(), [Reply::Found(None)]);

    world.deliver_all();
    assert_eq!(value_of(&world.replies()[0]), Some("new"));
}
