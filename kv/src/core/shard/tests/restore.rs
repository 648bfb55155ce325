//! Tests of restoring records from a backup.

use super::*;

fn record(micros: u64, value: Option<&str>) -> Record {
    let version = Version { timestamp: Timestamp::from_micros(micros), node: NodeId(9) };
    Record { version, value: value.map(Value::trusted) }
}

fn restore(world: &mut World, record: &Record, level: Level) -> Vec<Reply> {
    let key = Key::trusted("k");
    let record = record.clone();
    let request = Request::Restore { key, record, level };
    world.step(1, Input::Request(RequestId(3), slot_of_k(), request));
    world.deliver_all();
    world.replies()
}

#[test]
fn restore_keeps_version_and_loses_to_newer_record() {
    let mut world = World::new(3, 3);
    let old = record(1_000, Some("old"));
    assert_eq!(restore(&mut world, &old, Level::Quorum), [Reply::Written(old.version)]);
    for shard in world.shards.values() {
        assert_eq!(shard.record("k"), Some(old.clone()));
    }
    world.put(2, "new", Level::Quorum);
    world.deliver_all();
    let written = world.replies();
    for lost in [old, record(2_000, None)] {
        assert_eq!(restore(&mut world, &lost, Level::All), [Reply::Written(lost.version)]);
        assert_eq!(world.held(3).as_deref(), Some("new"));
    }
    // A write after a restore supersedes the restored record, regardless of the wall clock.
    let ahead = record(5_000_000, Some("ahead"));
    restore(&mut world, &ahead, Level::Quorum);
    assert_eq!(world.held(2).as_deref(), Some("ahead"));
    world.put(2, "newest", Level::Quorum);
    world.deliver_all();
    assert_ne!(world.replies(), written);
    assert_eq!(world.held(1).as_deref(), Some("newest"));
}

#[test]
fn a_record_from_the_future_is_refused() {
    let ring = ring(1, 1);
    let mut effects = Effects::default();
    let mut shard = shard_of(1, 1, &ring);
    shard.guard = ClockGuard::new(Micros(80_000));
    // The clock reads 1,000,000, and a record may be ahead by half the skew bound.
    for (micros, is_taken) in [(1_040_000, true), (1_040_001, false), (u64::MAX >> 10, false)] {
        let key = Key::trusted("k");
        let record = record(micros, Some("v"));
        let request = Request::Restore { key, record: record.clone(), level: Level::One };
        shard.handle(Input::Request(RequestId(4), slot_of_k(), request), &mut effects);
        let (_, reply) = effects.replies.pop().unwrap();
        let is_refused = matches!(reply, Reply::Failed(Failure::Clock(ClockError::RecordAhead(_))));
        assert_eq!(reply == Reply::Written(record.version), is_taken, "{micros}");
        assert_eq!(is_refused, !is_taken, "{micros}");
    }
}

#[test]
fn restore_resends_with_backoff() {
    let mut world = World::new(3, 3);
    let request = Request::Restore {
        key: Key::trusted("k"),
        record: record(1_000, Some("v")),
        level: Level::All,
    };
    world.step(1, Input::Request(RequestId(3), slot_of_k(), request));
    assert_eq!(world.resends_per_tick(1)[..9], [2, 2, 0, 2, 0, 0, 0, 2, 0]);
}

/// A premature TOOLATE would make `--as-new-writes` write the old value over a newer one.
#[test]
fn restore_survives_rejection_by_minority() {
    let horizon = Timestamp::from_micros(9_000_000);
    let set_horizon = |world: &mut World, node| {
        world.shards.get_mut(&NodeId(node)).unwrap().restore_horizon(slot_of_k(), horizon);
    };
    let old = record(1_000, Some("old"));
    for is_coordinator_purged in [true, false] {
        let mut world = World::new(3, 3);
        world.put(2, "new", Level::Quorum);
        let down = if is_coordinator_purged { 1 } else { 3 };
        world.deliver(|_, to, _| to != down);
        world.deliver_all_but(down);
        set_horizon(&mut world, down);
        world.replies();
        assert_eq!(restore(&mut world, &old, Level::Quorum), [Reply::Written(old.version)]);
        assert_eq!(world.held(2).as_deref(), Some("new"));
    }
    let mut world = World::new(3, 3);
    for node in [2, 3] {
        set_horizon(&mut world, node);
    }
    let too_late = [Reply::Failed(Failure::TooLate)];
    assert_eq!(restore(&mut world, &old, Level::Quorum), too_late, "a majority rejects it");
}

/// Stores the newer value on a node.
fn seed_newer_value(world: &mut World, node: u32) {
    let new = record(2_000, Some("new"));
    world.shards.get_mut(&NodeId(node)).unwrap().restore(&Key::trusted("k"), &new);
}

/// Creates a cluster in which n1 has the newer value, and the joining n2 has only a GC horizon above it.
fn joining_without_value() -> World {
    let mut world = World::with_joining_node();
    seed_newer_value(&mut world, 1);
    let joiner = world.shards.get_mut(&NodeId(2)).unwrap();
    joiner.restore_horizon(slot_of_k(), Timestamp::from_micros(9_000_000));
    world
}

/// A joining node has not pulled the newer value yet. Its rejection must not make `--as-new-writes` overwrite that
/// value.
#[test]
fn restore_survives_rejection_by_incoming_replica() {
    let mut world = joining_without_value();
    let old = record(1_000, Some("old"));
    assert_eq!(restore(&mut world, &old, Level::Quorum), [], "the outcome is still open");
    seed_newer_value(&mut world, 2);
    world.step(1, Input::Timer(ShardTimer::Hedge));
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Written(old.version)]);
    assert_eq!(world.held(2).as_deref(), Some("new"));
}

/// Without a local retry, the restore would time out.
#[test]
fn restore_retries_locally_after_pull() {
    let mut world = joining_without_value();
    let old = record(1_000, Some("old"));
    let key = Key::trusted("k");
    let level = Level::Quorum;
    let request = Request::Restore { key, record: old.clone(), level };
    world.step(2, Input::Request(RequestId(3), slot_of_k(), request));
    world.deliver_all();
    assert_eq!(world.replies(), [], "the outcome is still open");
    seed_newer_value(&mut world, 2);
    world.step(2, Input::Timer(ShardTimer::Hedge));
    assert_eq!(world.replies(), [Reply::Written(old.version)]);
}
