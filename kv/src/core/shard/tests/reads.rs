//! Tests of reads: replica selection, read repair and hedging.

use super::*;

#[test]
fn read_repair_reaches_majority_before_reply() {
    let mut world = World::new(4, 3);
    let owners = world.shards[&NodeId(1)].ring.owners(ring(4, 3).slot_of("k")).all().to_vec();
    let outsider = (1..=4).find(|node| !owners.contains(&NodeId(*node))).unwrap();
    let holder = owners[0].0;
    // Only the holder gets the write.
    world.put(outsider, "v", Level::One);
    world.deliver(|_, to, name| name == "write" && to == holder);
    world.waiting.clear();
    world.get(outsider, Level::Quorum);
    // Hedge, so that every replica is queried. The first tick covers only the write.
    world.step(outsider, Input::Timer(ShardTimer::Hedge));
    world.step(outsider, Input::Timer(ShardTimer::Hedge));
    world.deliver(|_, _, name| name == "read");
    world.effects.notes.clear();
    while world.deliver(|from, _, name| name == "found" && from == holder) > 0 {}
    world.deliver(|_, _, name| name == "found");
    assert!(world.effects.notes.contains(&Counter::ReadRepaired));
    assert!(world.replies().is_empty(), "the repair is in flight");
    world.deliver(|_, _, name| name == "write");
    world.deliver(|_, _, name| name == "written");
    assert_eq!(world.replies().iter().find_map(value_of), Some("v"));
    let holders = owners.iter().filter(|node| world.held(node.0).is_some()).count();
    assert!(holders >= 2, "a majority holds it");
}

/// A replica lacks a value that is at its GC horizon, so the read is repeated.
#[test]
fn repeated_read_restarts_hedge_backoff() {
    let mut world = World::new(3, 3);
    let key = Key::trusted("k");
    let value = Some(Value::trusted("v"));
    let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
    for (node, shard) in &mut world.shards {
        match node.0 {
            1 => shard.restore_horizon(slot_of_k(), version.timestamp),
            _ => shard.restore(&key, &Record { version, value: value.clone() }),
        }
    }
    world.get(1, Level::Quorum);
    world.deliver(|_, _, name| name == "read");
    world.deliver(|_, _, name| name == "found");
    assert!(world.effects.notes.contains(&Counter::ReadDoubted));
    // The first tick covers only earlier requests.
    assert_eq!(world.resends_per_tick(1)[..10], [0, 2, 2, 0, 2, 0, 0, 0, 2, 0]);
}

#[test]
fn session_read_tries_replicas_until_one_is_current() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::One);
    world.waiting.clear();
    let version = world.shards[&NodeId(1)].version("k");
    world.replies();
    // n2 and n3 have nothing, which is a valid result for a session that has seen nothing.
    world.get_at_least(2, None);
    assert_eq!(world.replies(), [Reply::Found(None)]);
    world.get_at_least(2, version);
    world.deliver(|_, _, name| name == "read");
    if world.waiting.iter().any(|(from, ..)| *from == NodeId(3)) {
        world.deliver(|from, _, _| from == 3);
        assert!(world.replies().is_empty(), "n3 is too old as well");
    }
    world.deliver_all();
    assert_eq!(world.replies().iter().find_map(value_of), Some("v"));
    assert!(world.effects.notes.contains(&Counter::SessionBehind));
}

#[test]
fn session_read_fails_stale_when_all_replicas_are_older() {
    let mut world = World::new(3, 3);
    let lost = Version { timestamp: Timestamp::from_micros(1), node: NodeId(9) };
    world.get_at_least(1, Some(lost));
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Failed(Failure::Stale)]);
    assert!(world.effects.notes.contains(&Counter::SessionStale));
    assert_eq!(world.shards[&NodeId(1)].in_flight(), 0);
}

#[test]
fn read_avoids_silent_replicas() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::All);
    world.deliver_all();
    world.replies();
    let queried = |world: &mut World, silent: &[u32]| {
        let silent = Arc::new(silent.iter().copied().map(NodeId).collect());
        world.step(1, Input::Silent(silent));
        let mut queried = BTreeSet::new();
        for _ in 0..10 {
            world.get(1, Level::Quorum);
            queried.extend(world.waiting.iter().map(|(_, to, _)| to.0));
            world.deliver_all();
        }
        queried
    };
    assert_eq!(queried(&mut world, &[2]), BTreeSet::from([3]));
    assert_eq!(queried(&mut world, &[2, 3]), BTreeSet::from([2, 3]), "a quorum needs a silent one");
    assert_eq!(queried(&mut world, &[]), BTreeSet::from([2, 3]));
    assert_eq!(world.replies().len(), 30);
}

/// The coordinator rejects its own read repair. Without a second read it would time out.
#[test]
fn read_repeats_when_local_horizon_advances() {
    let mut world = World::with_joining_node();
    let version = Version { timestamp: Timestamp::from_micros(1_000), node: NodeId(1) };
    let value = Record { version, value: Some(Value::trusted("v")) };
    world.shards.get_mut(&NodeId(1)).unwrap().restore(&Key::trusted("k"), &value);
    world.get(2, Level::Quorum);
    let reader = world.shards.get_mut(&NodeId(2)).unwrap();
    reader.restore_horizon(slot_of_k(), Timestamp::from_micros(9_000));
    world.deliver_all();
    assert_eq!(world.replies().iter().map(value_of).collect::<Vec<_>>(), [Some("v")]);
    assert_eq!(world.held(2).as_deref(), Some("v"));
}

#[test]
fn read_hedges_early_then_allows_for_largest_response() {
    let requests: [fn(&mut World); 2] =
        [|world| world.get(1, Level::Quorum), |world| world.put(1, "v", Level::Linearizable)];
    for request in requests {
        let mut world = World::new(3, 3);
        // A stored record has 200 bytes, and a link carries ten per microsecond, so a response may take ten ticks.
        let shard = world.shards.get_mut(&NodeId(1)).unwrap();
        let version = Version { timestamp: Timestamp::from_micros(1), node: NodeId(1) };
        let value = Some(Value::trusted(&"x".repeat(199)));
        shard.restore(&Key::trusted("k"), &Record { version, value });
        shard.config.hedge_after = Micros(2);
        request(&mut world);
        assert_eq!(world.resends_per_tick(1), [2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0]);
    }
}
