//! Tests of hinted handoff.

use super::*;
use crate::core::record::Hint;

/// Creates a cluster of `nodes` shards that each store up to `max_hints` hints.
fn world(nodes: usize, max_hints: usize) -> World {
    let mut world = World::new(nodes, 3);
    for shard in world.shards.values_mut() {
        shard.config.max_hints = max_hints;
    }
    world
}

fn hints(world: &World, node: u32) -> (usize, usize) {
    world.shards[&NodeId(node)].hints()
}

fn owners(ring: &Ring) -> Vec<NodeId> {
    ring.owners(slot_of_k()).all().to_vec()
}

fn count_notes(world: &World, note: Counter) -> usize {
    world.effects.notes.iter().filter(|count_notes| **count_notes == note).count()
}

/// Returns the joint ring in which a member leaves, and the final ring after it.
fn without(ring: &Ring, node: NodeId) -> (Arc<Ring>, Arc<Ring>) {
    let mut members = ring.members().clone();
    members.get_mut(&node).unwrap().state = MemberState::Leaving;
    let joint = ring.next(members.clone()).unwrap();
    members.remove(&node);
    let last = joint.next(members).unwrap();
    (Arc::new(joint), Arc::new(last))
}

/// Times out a put that reaches no replica, from a coordinator that is not a replica. Returns the coordinator and the
/// cluster.
fn undelivered_put(nodes: usize, is_eligible: impl Fn(NodeId) -> bool) -> (u32, World) {
    let mut world = world(nodes, 8);
    let owners = owners(&ring(nodes, 3));
    let members = (1..=u32::try_from(nodes).unwrap()).map(NodeId);
    let outsider =
        members.into_iter().find(|node| !owners.contains(node) && is_eligible(*node)).unwrap();
    world.put(outsider.0, "v", Level::Quorum);
    world.waiting.clear();
    world.step(outsider.0, Input::Timer(ShardTimer::Timeout));
    assert_eq!(world.replies(), [Reply::Failed(Failure::Timeout)]);
    assert_eq!(hints(&world, outsider.0), (3, 0));
    (outsider.0, world)
}

#[test]
fn large_hint_counts_as_several() {
    let mut world = world(3, 9);
    let hints = &mut world.shards.get_mut(&NodeId(1)).unwrap().hints;
    let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
    let record = Record { version, value: Some(Value::trusted(&"v".repeat(1 << 20))) };
    hints.insert(NodeId(2), Key::trusted("k"), Hint::Kept(record));
    assert!(hints.weight() > 1);
}

#[test]
fn hint_repairs_returning_replica_without_anti_entropy() {
    let mut world = world(3, 8);
    world.put(1, "v", Level::Quorum);
    world.deliver(|_, to, _| to == 2);
    world.deliver(|_, to, _| to == 1);
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
    world.waiting.clear();
    assert_eq!(hints(&world, 1), (0, 1), "n3 may still acknowledge");
    world.step(1, Input::Timer(ShardTimer::Timeout));
    assert_eq!((hints(&world, 1), world.held(3)), ((1, 0), None));
    // n3 is still down.
    world.step(1, Input::Timer(ShardTimer::Hint));
    world.waiting.clear();
    world.step(1, Input::Timer(ShardTimer::Hint));
    world.deliver_all();
    assert_eq!((hints(&world, 1), world.held(3).as_deref()), ((0, 0), Some("v")));
    assert!(matches!(world.effects.entries.last(), Some(Entry::HintsDropped(NodeId(3), _))));
}

#[test]
fn trailing_puts_are_bounded_by_in_flight_limit() {
    let mut world = world(3, 8);
    for _ in 0..3 {
        world.put(1, "v", Level::One);
    }
    assert_eq!(hints(&world, 1), (2, world.shards[&NodeId(1)].config.max_in_flight));
}

#[test]
fn a_hint_is_written_once() {
    let mut world = world(3, 8);
    world.put(1, "v", Level::One);
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    let put = shard.hints.trailing.values().next().unwrap().clone();
    for _ in 0..3 {
        shard.hint(&put, &mut world.effects);
    }
    assert_eq!(count_notes(&world, Counter::HintKept), 2, "one for each of the other owners");
}

#[test]
fn fully_acknowledged_put_leaves_no_hint() {
    let mut world = world(3, 8);
    for level in [Level::One, Level::Quorum, Level::All] {
        world.put(1, "v", level);
        world.deliver_all();
        assert_eq!(hints(&world, 1), (0, 0), "{level}");
    }
    world.step(1, Input::Timer(ShardTimer::Timeout));
    assert_eq!(count_notes(&world, Counter::HintKept), 0);
}

#[test]
fn hint_for_undelivered_write_survives_restart() {
    let (outsider, mut world) = undelivered_put(4, |_| true);
    let entries = std::mem::take(&mut world.effects.entries);
    let mut restarted = shard_of(outsider, 1, &ring(4, 3));
    for entry in &entries {
        if let Entry::Hint(owner, key, hint) = entry {
            assert!(hint.is_kept());
            restarted.restore_hint(*owner, key, hint);
        }
    }
    restarted.start(&mut world.effects);
    world.effects.sent.clear();
    world.shards.insert(NodeId(outsider), restarted);
    world.step(outsider, Input::Timer(ShardTimer::Hint));
    world.deliver_all();
    for owner in owners(&ring(4, 3)) {
        assert_eq!(world.held(owner.0).as_deref(), Some("v"), "{owner}");
    }
    assert_eq!((hints(&world, outsider), world.held(outsider)), ((0, 0), None));
}

#[test]
fn hint_for_former_replica_goes_to_current_replicas() {
    let first = ring(5, 3);
    let left = owners(&first)[0];
    let (joint, last) = without(&first, left);
    let stays_out = |node: NodeId| !owners(&last).contains(&node);
    let (outsider, mut world) = undelivered_put(5, stays_out);
    // Keep only the hint for the leaving replica.
    for owner in owners(&first).into_iter().filter(|owner| *owner != left) {
        let shard = world.shards.get_mut(&NodeId(outsider)).unwrap();
        shard.hints.remove(owner, &Key::trusted("k"));
    }
    world.step(outsider, Input::Ring(joint));
    assert_eq!(hints(&world, outsider), (1, 0), "the target is a replica until the ring is final");
    world.waiting.clear();
    for node in 1..=5 {
        world.step(node, Input::Ring(last.clone()));
    }
    world.waiting.clear();
    world.step(outsider, Input::Timer(ShardTimer::Hint));
    world.deliver_all();
    assert_eq!((hints(&world, outsider), world.held(left.0)), ((0, 0), None));
    for owner in owners(&last) {
        assert_eq!(world.held(owner.0).as_deref(), Some("v"), "{owner}");
    }
    assert!(count_notes(&world, Counter::HintRerouted) > 0);
}

#[test]
fn leave_waits_for_hint_delivery() {
    let (outsider, mut world) = undelivered_put(4, |_| true);
    let (joint, _) = without(&ring(4, 3), NodeId(outsider));
    for node in 1..=4 {
        world.step(node, Input::Ring(joint.clone()));
    }
    world.effects.synced.clear();
    world.step(outsider, Input::Timer(ShardTimer::Pull));
    assert!(!world.shards[&NodeId(outsider)].has_handed_over());
    assert_eq!(world.effects.synced, []);
    // The other two replicas are down.
    let recipient = owners(&joint)[1].0;
    world
        .waiting
        .retain(|(from, to, _)| [outsider, recipient].contains(&to.0) && from.0 == outsider);
    world.deliver(|_, _, name| name == "hints");
    world.deliver(|_, _, name| name == "taken");
    assert_eq!(hints(&world, outsider), (0, 0));
    assert_eq!(world.effects.synced, [joint.epoch()]);
}

#[test]
fn hint_beyond_limit_is_left_to_anti_entropy() {
    let mut world = world(3, 1);
    world.put(1, "v", Level::One);
    world.waiting.clear();
    world.step(1, Input::Timer(ShardTimer::Timeout));
    assert_eq!(hints(&world, 1), (1, 0));
    assert_eq!(count_notes(&world, Counter::HintRefused), 1);
    for node in 1..=3 {
        world.step(node, Input::Timer(ShardTimer::Sync));
    }
    world.deliver_all();
    assert_eq!([2, 3].map(|node| world.held(node)), [Some("v".into()), Some("v".into())]);
}

/// Counting from when the process saw the replica go down would let every restart extend a hint's life.
#[test]
fn hint_age_is_not_reset_by_restart() {
    let (outsider, mut world) = undelivered_put(4, |_| true);
    let mut restarted = shard_of(outsider, 1, &ring(4, 3));
    for entry in &world.effects.entries {
        if let Entry::Hint(owner, key, hint) = entry {
            restarted.restore_hint(*owner, key, hint);
        }
    }
    world.effects.now += 10 * TIMEOUT.0 + 1;
    restarted.start(&mut world.effects);
    world.effects.sent.clear();
    world.shards.insert(NodeId(outsider), restarted);
    world.step(outsider, Input::Timer(ShardTimer::Hint));
    assert_eq!((world.waiting.len(), hints(&world, outsider)), (0, (0, 0)));
    assert_eq!(count_notes(&world, Counter::HintExpired), 3);
}

#[test]
fn hint_round_is_limited_in_pages() {
    let mut world = world(3, 16);
    let version = Version { timestamp: world.effects.now(), node: NodeId(1) };
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    shard.config.bounds.pages = 2;
    for number in 0..7 {
        let hint = Hint::Kept(Record { version, value: Some(Value::trusted("v")) });
        shard.restore_hint(NodeId(2), &Key::trusted(&number.to_string()), &hint);
    }
    let mut waiting = Vec::new();
    for _ in 0..2 {
        world.step(1, Input::Timer(ShardTimer::Hint));
        world.deliver_all();
        waiting.push(hints(&world, 1).0);
    }
    assert_eq!(waiting, [3, 0], "a page holds two hints");
}

/// Otherwise a node under write load could gain hints faster than it delivers them, and never finish leaving.
#[test]
fn leaving_node_sends_all_hints_at_once() {
    let mut world = world(4, 16);
    let (joint, _) = without(&ring(4, 3), NodeId(1));
    let version = Version { timestamp: world.effects.now(), node: NodeId(1) };
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    shard.config.bounds.pages = 1;
    for number in 0..9 {
        let hint = Hint::Kept(Record { version, value: Some(Value::trusted("v")) });
        shard.restore_hint(NodeId(2), &Key::trusted(&number.to_string()), &hint);
    }
    shard.arm_hint_timer(&mut world.effects);
    for node in 1..=4 {
        world.step(node, Input::Ring(joint.clone()));
    }
    world.deliver_all();
    assert_eq!(hints(&world, 1).0, 0);
}

#[test]
fn hint_on_replica_does_not_copy_record() {
    let mut world = world(3, 8);
    world.put(1, "v", Level::One);
    world.step(1, Input::Timer(ShardTimer::Timeout));
    assert_eq!((hints(&world, 1), world.shards[&NodeId(1)].hint_bytes()), ((2, 0), 0));
}

/// Returns a value of which three, but not four, fit within the byte limit for trailing puts.
fn large_value() -> String {
    "v".repeat(9 << 20)
}

#[test]
fn trailing_puts_become_hints_at_byte_limit() {
    let mut world = world(3, 8);
    let value = large_value();
    world.shards.get_mut(&NodeId(1)).unwrap().config.max_in_flight = 100;
    let awaited = [(); 6].map(|()| {
        world.put(1, &value, Level::One);
        world.waiting.clear();
        hints(&world, 1).1
    });
    assert_eq!(awaited, [1, 2, 3, 3, 3, 3]);
}

#[test]
fn finished_trailing_puts_release_their_bytes() {
    let ends: [fn(&mut World); 2] =
        [World::deliver_all, |world| world.step(1, Input::Timer(ShardTimer::Timeout))];
    for end in ends {
        let mut world = world(3, 8);
        let value = large_value();
        for _ in 0..2 {
            world.put(1, &value, Level::One);
            end(&mut world);
            assert_eq!(hints(&world, 1).1, 0);
        }
        for _ in 0..2 {
            world.put(1, "v", Level::One);
        }
        assert_eq!(hints(&world, 1).1, 2);
    }
}

#[test]
fn hint_records_count_as_memory_until_delivered() {
    let (outsider, mut world) = undelivered_put(4, |_| true);
    let bytes = |world: &World| world.shards[&NodeId(outsider)].hint_bytes();
    assert_eq!(bytes(&world), 3 * ("k".len() + "v".len()));
    world.step(outsider, Input::Timer(ShardTimer::Hint));
    world.deliver_all();
    assert_eq!(bytes(&world), 0);
}

#[test]
fn shedding_drops_only_as_many_hints_as_needed() {
    let (node, mut world) = undelivered_put(4, |_| true);
    let shard = world.shards.get_mut(&NodeId(node)).unwrap();
    let each = shard.hint_bytes() / 3;
    let effects = &mut Effects::default();
    assert_eq!(shard.shed_hints(0, effects), 0);
    assert_eq!(shard.shed_hints(each + 1, effects), 2 * each);
    assert_eq!((shard.hints(), effects.entries.len()), ((1, 0), 2));
    assert_eq!(shard.shed_hints(usize::MAX, effects), each);
}
