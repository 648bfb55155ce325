//! Tests of LINEARIZABLE puts, which query the replicas' versions first.

use super::*;

#[test]
fn linearizable_put_supersedes_majority_versions() {
    let mut world = World::new(3, 3);
    // n2 and n3 hold a version far ahead of n1's clock.
    world.effects.now = 5_000_000;
    world.put(2, "ahead", Level::One);
    world.deliver(|_, to, name| name == "write" && to == 3);
    world.waiting.clear();
    world.effects = Effects::default();
    world.put(1, "v", Level::Linearizable);
    assert!(world.waiting.iter().all(|(_, _, message)| message.body.name() == "read"));
    assert_eq!(world.held(1), None, "nothing is written before the versions are known");
    world.deliver(|_, to, _| to == 3);
    world.deliver(|from, to, _| (from, to) == (3, 1));
    world.deliver_all();
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
    assert_eq!([1, 2, 3].map(|node| world.held(node)), [1; 3].map(|_| Some("v".to_string())));
}

#[test]
fn linearizable_put_without_majority_is_unavailable_and_writes_nothing() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::Linearizable);
    world.step(1, Input::Timer(ShardTimer::Hedge));
    assert_eq!(world.waiting.len(), 4, "the silent replicas are queried again");
    world.step(1, Input::Timer(ShardTimer::Timeout));
    assert_eq!(world.replies(), [Reply::Failed(Failure::Unavailable)]);
    world.deliver_all();
    assert_eq!([1, 2, 3].map(|node| world.held(node)), [None, None, None]);
}

#[test]
fn linearizable_put_times_out_in_write_phase() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::Linearizable);
    world.deliver(|_, _, name| name == "read");
    world.deliver(|from, _, _| from == 2);
    world.step(1, Input::Timer(ShardTimer::Timeout));
    assert_eq!(world.replies(), [Reply::Failed(Failure::Timeout)]);
}

#[test]
fn linearizable_put_requeries_on_new_ring_until_versioned() {
    let mut world = World::new(3, 3);
    let first = world.shards[&NodeId(1)].ring.clone();
    let next = Arc::new(first.next(first.members().clone()).unwrap());
    world.put(1, "v", Level::Linearizable);
    for node in 1..=3 {
        world.step(node, Input::Ring(next.clone()));
    }
    // The queries from the earlier epoch are fenced, and the restarted ones are answered.
    world.deliver(|_, _, name| name == "read");
    assert_eq!(world.deliver(|_, _, name| name == "fenced"), 2);
    assert_eq!(world.deliver(|_, _, name| name == "found"), 2);
    let version = world.shards[&NodeId(1)].version("k");
    let last = Arc::new(next.next(next.members().clone()).unwrap());
    for node in 1..=3 {
        world.step(node, Input::Ring(last.clone()));
    }
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Written(version.unwrap())], "the version stays");
}
