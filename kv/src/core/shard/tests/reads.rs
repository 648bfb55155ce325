//! Tests of reads: replica selection, read repair and hedging.

use super::*;

#[test]
fn a_quorum_read_that_finds_owners_differ_repairs_a_majority_before_it_answers() {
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
    assert!(world.effects.notes.contains(&Note::ReadRepaired));
    assert!(world.replies().is_empty(), "the repair is in flight");
    world.deliver(|_, _, name| name == "write");
    world.deliver(|_, _, name| name == "written");
    assert_eq!(world.replies().iter().find_map(value_of), Some("v"));
    let holders = owners.iter().filter(|node| world.held(node.0).is_some()).count();
    assert!(holders >= 2, "a majority holds it");
}

/// A replica lacks a value that is at its GC horizon, so the read is repeated.
#[test]
fn who_is_asked_once_more_has_as_much_time_as_before() {
    let mut world = World::new(3, 3);
    let (key, value) = (Key::trusted("k"), Some(Value::trusted("v")));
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
    assert!(world.effects.notes.contains(&Note::ReadDoubted));
    // The first tick covers only earlier requests.
    assert_eq!(world.asks_again(1)[..10], [0, 2, 2, 0, 2, 0, 0, 0, 2, 0]);
}

#[test]
fn a_session_read_goes_from_owner_to_owner_until_one_is_new_enough() {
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
    assert!(world.effects.notes.contains(&Note::SessionBehind));
}

#[test]
fn a_session_read_that_finds_every_owner_older_says_so() {
    let mut world = World::new(3, 3);
    let lost = Version { timestamp: Timestamp::from_micros(1), node: NodeId(9) };
    world.get_at_least(1, Some(lost));
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Failed(Failure::Stale)]);
    assert!(world.effects.notes.contains(&Note::SessionStale));
    assert_eq!(world.shards[&NodeId(1)].in_flight(), 0);
}

#[test]
fn a_read_does_not_wait_for_an_owner_that_did_not_answer_lately() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::All);
    world.deliver_all();
    world.replies();
    let asked = |world: &mut World, silent: &[u32]| {
        let silent = Arc::new(silent.iter().copied().map(NodeId).collect());
        world.step(1, Input::Silent(silent));
        let mut asked = BTreeSet::new();
        for _ in 0..10 {
            world.get(1, Level::Quorum);
            asked.extend(world.waiting.iter().map(|(_, to, _)| to.0));
            world.deliver_all();
        }
        asked
    };
    assert_eq!(asked(&mut world, &[2]), BTreeSet::from([3]));
    assert_eq!(asked(&mut world, &[2, 3]), BTreeSet::from([2, 3]), "a quorum needs a silent one");
    assert_eq!(asked(&mut world, &[]), BTreeSet::from([2, 3]));
    assert_eq!(world.replies().len(), 30);
}

/// The coordinator rejects its own read repair. Without a second read it would time out.
#[test]
fn who_takes_over_meanwhile_that_deletes_were_forgotten_reads_once_more() {
    let mut world = World::joined_by_a_second();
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
fn silent_owners_are_asked_once_at_once_and_again_when_the_largest_answer_could_have_come() {
    let requests: [fn(&mut World); 2] =
        [|world| world.get(1, Level::Quorum), |world| world.put(1, "v", Level::Linearizable)];
    for request in requests {
        let mut world = World::new(3, 3);
        // A value may have 200 bytes, and a link carries ten per microsecond, so a response may take ten ticks.
        world.shards.get_mut(&NodeId(1)).unwrap().config.hedge_after = Micros(2);
        request(&mut world);
        assert_eq!(world.asks_again(1), [2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 2, 0, 2, 0, 0]);
    }
}
