//! Tests of puts that meet a newer version on a replica. They are reissued at QUORUM and ALL, and at no other level.

use super::*;

/// A time far ahead of n1's clock.
const AHEAD: u64 = 5_000_000;

/// Creates a cluster in which n2 and `writer` hold "ahead", written with a fast clock, and n1 has not seen it.
fn ahead(nodes: usize, writer: u32) -> (World, Version) {
    let mut world = World::new(nodes, nodes);
    world.effects.now = AHEAD;
    world.effects.replies = Vec::new();
    world.put(writer, "ahead", Level::One);
    world.deliver(|_, to, name| name == "write" && to == 2);
    world.waiting.clear();
    world.effects = Effects::default();
    let version = world.shards[&NodeId(2)].version("k").unwrap();
    assert_eq!(world.shards[&NodeId(1)].version("k"), None);
    (world, version)
}

/// Returns whether a write was reissued, and asserts that it happened at most once.
fn reissued(world: &World) -> bool {
    let count = world.effects.notes.iter().filter(|note| **note == Counter::WriteReissued).count();
    assert!(count <= 1, "a write is reissued at most once");
    count == 1
}

/// Returns a newer ring with the same members.
fn next_ring(world: &World) -> Arc<Ring> {
    let ring = &world.shards[&NodeId(1)].ring;
    Arc::new(ring.next(ring.members().clone()).unwrap())
}

fn written(replies: &[Reply]) -> Version {
    match replies {
        [Reply::Written(version)] => *version,
        other => panic!("{other:?}"),
    }
}

#[test]
fn quorum_put_with_slow_clock_supersedes_earlier_write() {
    let (mut world, ahead) = ahead(3, 3);
    world.put(1, "v", Level::Quorum);
    assert_eq!(world.held(1), Some("v".into()));
    assert!(!reissued(&world));
    world.deliver(|_, to, _| to == 2);
    world.deliver(|from, _, _| from == 2);
    assert!(reissued(&world), "n2 reports a newer version");
    assert!(world.replies().is_empty(), "no other owner has the second version");
    world.deliver(|_, to, _| to == 2);
    world.deliver(|from, _, _| from == 2);
    assert!(written(&world.replies()) > ahead);
    world.deliver_all();
    assert_eq!([1, 2, 3].map(|node| world.held(node)), [1; 3].map(|_| Some("v".to_string())));
}

#[test]
fn put_at_all_is_reissued_after_all_acks() {
    let (mut world, ahead) = ahead(3, 3);
    world.put(1, "v", Level::All);
    world.deliver(|_, to, _| to == 2);
    world.deliver(|from, _, _| from == 2);
    assert!(!reissued(&world), "n3 has not acknowledged yet");
    world.deliver_all();
    assert!(reissued(&world));
    assert!(written(&world.replies()) > ahead);
}

#[test]
fn no_reissue_when_clocks_agree() {
    let mut world = World::new(3, 3);
    for (node, level) in [(1, Level::Quorum), (2, Level::Quorum), (3, Level::All)] {
        world.put(node, "v", level);
        world.deliver_all();
        written(&world.replies());
    }
    assert!(!reissued(&world));
}

#[test]
fn reissued_write_ignores_acks_of_first_attempt() {
    let (mut world, _) = ahead(3, 3);
    world.put(1, "v", Level::Quorum);
    world.deliver(|_, _, name| name == "write");
    world.deliver(|from, _, _| from == 2);
    assert!(reissued(&world));
    assert_eq!(world.deliver(|from, _, name| name == "written" && from == 3), 1);
    assert!(world.replies().is_empty(), "n3 has the first version only");
    assert!(world.effects.notes.contains(&Counter::LateAnswer));
    world.deliver_all();
    written(&world.replies());
}

#[test]
fn reissue_happens_once_despite_concurrent_newer_write() {
    let (mut world, first) = ahead(3, 3);
    world.put(1, "v", Level::Quorum);
    world.deliver(|_, to, _| to == 2);
    world.deliver(|from, _, _| from == 2);
    assert!(reissued(&world));
    let waiting = std::mem::take(&mut world.waiting);
    world.effects.now = 2 * AHEAD;
    world.put(3, "later", Level::One);
    world.deliver(|_, to, name| name == "write" && to == 2);
    let later = world.shards[&NodeId(2)].version("k").unwrap();
    world.waiting = waiting;
    world.effects.replies = Vec::new();
    world.deliver(|_, to, _| to == 2);
    world.deliver(|from, _, _| from == 2);
    let version = written(&world.replies());
    assert!(first < version);
    assert!(version < later);
    assert!(reissued(&world));
}

#[test]
fn newer_version_reported_on_older_ring_still_causes_reissue() {
    let (mut world, ahead) = ahead(5, 3);
    world.put(1, "v", Level::Quorum);
    world.deliver(|_, to, _| to == 2);
    world.deliver(|from, _, _| from == 2);
    let next = next_ring(&world);
    for node in 1..=5 {
        world.step(node, Input::Ring(next.clone()));
    }
    // Neither n4 nor n5 holds a newer version.
    world.deliver(|_, to, name| name == "write" && (to == 4 || to == 5));
    world.deliver(|from, _, name| name == "written" && (from == 4 || from == 5));
    assert!(reissued(&world));
    world.deliver_all();
    assert!(written(&world.replies()) > ahead);
}

#[test]
fn coordinators_own_newer_version_causes_reissue_after_ring_change() {
    let (mut world, ahead) = ahead(3, 2);
    world.put(1, "v", Level::Quorum);
    world.waiting.clear();
    let record = world.shards[&NodeId(2)].record("k").unwrap();
    let body = ShardBody::Delta { slot: slot_of_k(), records: vec![(Key::trusted("k"), record)] };
    world.step(1, Input::Message(NodeId(2), Message { epoch: Epoch(1), body }));
    let next = next_ring(&world);
    for node in 1..=3 {
        world.step(node, Input::Ring(next.clone()));
    }
    world.deliver(|_, to, name| name == "write" && to == 3);
    world.deliver(|from, _, name| name == "written" && from == 3);
    assert!(reissued(&world), "n3 holds nothing newer, but n1 does");
    world.deliver_all();
    assert!(written(&world.replies()) > ahead);
}

#[test]
fn reissued_write_keeps_its_version_across_ring_change() {
    let (mut world, ahead) = ahead(3, 3);
    world.put(1, "v", Level::Quorum);
    world.deliver(|_, to, _| to == 2);
    world.deliver(|from, _, _| from == 2);
    let second = world.shards[&NodeId(1)].version("k").unwrap();
    assert!(reissued(&world));
    assert!(second > ahead);
    let next = next_ring(&world);
    for node in 1..=3 {
        world.step(node, Input::Ring(next.clone()));
    }
    world.deliver_all();
    assert_eq!(written(&world.replies()), second);
    assert!(reissued(&world));
}

#[test]
fn linearizable_put_survives_late_version_response() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::Linearizable);
    world.deliver(|_, _, name| name == "read");
    world.deliver(|from, _, name| name == "found" && from == 2);
    assert_eq!(world.held(1).as_deref(), Some("v"), "n1 and n2 are a majority");
    world.deliver(|from, _, name| name == "found" && from == 3);
    world.deliver_all();
    written(&world.replies());
}

#[test]
fn version_responses_from_older_ring_do_not_count() {
    let mut world = World::new(5, 5);
    world.put(1, "v", Level::Linearizable);
    world.deliver(|_, to, name| name == "read" && to == 2);
    world.deliver(|from, _, name| name == "found" && from == 2);
    let next = next_ring(&world);
    for node in 1..=5 {
        world.step(node, Input::Ring(next.clone()));
    }
    world.deliver(|_, to, name| name == "read" && to == 3);
    world.deliver(|from, _, name| name == "found" && from == 3);
    assert_eq!(world.held(1), None, "n1 and n3 are not a majority");
    world.deliver_all();
    written(&world.replies());
}

#[test]
fn one_and_linearizable_puts_are_never_reissued() {
    let (mut world, ahead) = ahead(3, 3);
    world.put(1, "v", Level::One);
    world.deliver_all();
    assert!(written(&world.replies()) < ahead, "ONE promises no order");
    // At LINEARIZABLE, a newer write arrives after the version query.
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::Linearizable);
    world.deliver(|_, to, name| name == "read" && to == 2);
    world.deliver(|from, _, name| name == "found" && from == 2);
    world.effects.now = AHEAD;
    let waiting = std::mem::take(&mut world.waiting);
    world.put(3, "ahead", Level::One);
    world.deliver(|_, to, name| name == "write" && to == 2);
    world.waiting = waiting;
    world.effects.replies = Vec::new();
    world.deliver_all();
    let version = written(&world.replies());
    assert!(version < world.shards[&NodeId(2)].version("k").unwrap());
    assert!(!reissued(&world));
}

#[test]
fn late_ack_still_advances_clock() {
    let (mut world, ahead) = ahead(3, 3);
    let newer = Some(ahead);
    let answer = KeyAnswer::Written { op: OpId { shard: 0, sequence: 9 }, again: false, newer };
    let message = Message { epoch: Epoch(1), body: answer.into() };
    world.step(1, Input::Message(NodeId(2), message));
    assert!(world.effects.notes.contains(&Counter::LateAnswer));
    world.put(1, "v", Level::One);
    assert!(written(&world.replies()) > ahead);
}

#[test]
fn pause_prevents_reissue() {
    let (mut world, _) = ahead(3, 3);
    world.put(1, "v", Level::Quorum);
    world.step(1, Input::Paused);
    assert_eq!(
        world.replies(),
        [Reply::Failed(Failure::Timeout)],
        "the write may have taken effect"
    );
    world.deliver_all();
    assert!(!reissued(&world));
    assert!(world.replies().is_empty());
    // A put that already has its second version completes.
    let (mut world, ahead) = self::ahead(3, 3);
    world.put(1, "v", Level::Quorum);
    world.deliver(|_, to, _| to == 2);
    world.deliver(|from, _, _| from == 2);
    assert!(reissued(&world));
    world.step(1, Input::Paused);
    world.deliver_all();
    assert!(written(&world.replies()) > ahead);
}

/// A new version could overwrite what the client has written since.
#[test]
fn abandoned_put_gets_no_new_version() {
    let (mut world, ahead) = ahead(3, 3);
    world.put(1, "given up", Level::Quorum);
    world.step(1, Input::GivenUp(RequestId(2)..=RequestId(9)));
    assert!(world.replies().is_empty(), "the range excludes this request");
    world.step(1, Input::GivenUp(RequestId(0)..=RequestId(1)));
    assert_eq!(
        world.replies(),
        [Reply::Failed(Failure::Timeout)],
        "the write may have taken effect"
    );
    world.deliver_all();
    assert!(!reissued(&world));
    assert!(world.replies().is_empty());
    assert_eq!(world.shards[&NodeId(2)].version("k"), Some(ahead));
    // A put without a version is not written.
    world.put(1, "given up", Level::Linearizable);
    world.step(1, Input::GivenUp(RequestId(1)..=RequestId(1)));
    assert_eq!(world.replies(), [Reply::Failed(Failure::Unavailable)]);
    world.deliver_all();
    assert_eq!(world.held(3).as_deref(), Some("ahead"));
}

/// Submits two writes to a key's only replica while it hands the key over to the other member. No message is delivered
/// yet.
fn two_writes_while_a_slot_moves() -> (World, u32, Arc<Ring>) {
    let mut world = World::new(2, 1);
    let owner = *world.owners().first().unwrap();
    let joint = super::rebalance::leaving(&world.shards[&NodeId(owner)], owner);
    for node in 1..=2 {
        world.step(node, Input::Ring(joint.clone()));
    }
    world.waiting.clear();
    world.put(owner, "first", Level::Quorum);
    world.put(owner, "second", Level::Quorum);
    (world, owner, joint)
}

/// Of two pipelined writes, the first must not win while the key's only replica hands it over.
#[test]
fn sole_replica_keeps_write_order_during_handover() {
    let (mut world, ..) = two_writes_while_a_slot_moves();
    // The second write overtakes the first.
    world.waiting.reverse();
    world.deliver_all();
    assert_eq!(world.replies().len(), 2);
    assert!(!reissued(&world));
    assert_eq!([1, 2].map(|node| world.held(node).unwrap()), ["second"; 2]);
}

/// The order must also hold if the ring change completes before the other member has acknowledged.
#[test]
fn sole_replica_keeps_write_order_after_handover_completes() {
    let (mut world, owner, joint) = two_writes_while_a_slot_moves();
    world.waiting.clear();
    let mut members = joint.members().clone();
    members.remove(&NodeId(owner));
    let last = Arc::new(joint.next(members).unwrap());
    for node in 1..=2 {
        world.step(node, Input::Ring(last.clone()));
    }
    assert_eq!(
        world.replies(),
        [Reply::Failed(Failure::Timeout)],
        "the write may have taken effect"
    );
    world.deliver_all();
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
    assert_eq!(world.held(3 - owner).as_deref(), Some("second"));
}

/// The other member is already the only replica, and has acknowledged a write that the later one must supersede.
#[test]
fn former_sole_replica_reissues_above_new_replicas_write() {
    let mut world = World::new(2, 1);
    let owner = *world.owners().first().unwrap();
    let next_owner = 3 - owner;
    let joint = super::rebalance::leaving(&world.shards[&NodeId(owner)], owner);
    let mut members = joint.members().clone();
    members.remove(&NodeId(owner));
    let last = Arc::new(joint.next(members).unwrap());
    for node in 1..=2 {
        world.step(node, Input::Ring(joint.clone()));
    }
    world.deliver_all();
    world.step(next_owner, Input::Ring(last.clone()));
    world.effects.now = AHEAD;
    world.put(next_owner, "first", Level::Quorum);
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
    world.effects.now = 0;
    world.put(owner, "second", Level::Quorum);
    world.step(owner, Input::Ring(last));
    world.deliver_all();
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
    assert_eq!(world.held(next_owner).as_deref(), Some("second"));
}
