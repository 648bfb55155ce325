//! Values that have a deadline: who sees them, and what becomes of them.

use super::*;
use crate::core::{shard::expire::AT_ONCE, time::Deadline};

/// When the value is over: so many microseconds after the beginning.
const OVER: u64 = 6_000;

impl World {
    /// Stores a value that is over in the sixth millisecond.
    pub(super) fn put_for_a_while(&mut self, node: u32) {
        let deadline = Deadline::try_from(1_005).unwrap();
        let value = Some(Value::trusted("v").until(Some(deadline)));
        let put = Request::Put { key: Key::trusted("k"), value, level: Level::Quorum };
        self.step(node, Input::Request(RequestId(1), slot_of_k(), put));
        self.deliver_all();
    }

    fn reads(&mut self, node: u32) -> Option<String> {
        self.replies();
        self.get(node, Level::Quorum);
        self.deliver_all();
        value_of(&self.replies()[0]).map(str::to_string)
    }
}

#[test]
fn a_value_is_read_until_its_deadline_and_becomes_a_tombstone_of_its_version() {
    let mut world = World::new(3, 3);
    world.put_for_a_while(1);
    assert!(world.effects.timers.iter().any(|(timer, _)| *timer == ShardTimer::Expire));
    world.effects.now = OVER - 1;
    assert_eq!(world.reads(2).as_deref(), Some("v"));
    world.effects.timers.clear();
    world.step(3, Input::Timer(ShardTimer::Expire));
    assert_eq!(world.effects.timers.len(), 1, "it looks again");
    assert_eq!(world.held(3).as_deref(), Some("v"));
    world.effects.now = OVER;
    assert_eq!(world.reads(2), None);
    let version = world.shards[&NodeId(3)].version("k");
    let digests = world.shards[&NodeId(3)].digests();
    world.step(3, Input::Timer(ShardTimer::Expire));
    assert_eq!((world.held(3), world.shards[&NodeId(3)].version("k")), (None, version));
    assert_eq!(world.shards[&NodeId(3)].digests(), digests);
    assert_eq!(world.shards[&NodeId(3)].expiry(), (0, 1));
    // One has a tombstone, and the others have a value: nothing is repaired.
    world.effects.notes.clear();
    assert_eq!(world.reads(1), None);
    assert!(!world.effects.notes.contains(&Note::ReadRepaired));
    // Nothing is left to be over: the timer rests.
    world.effects.timers.clear();
    world.step(3, Input::Timer(ShardTimer::Expire));
    assert!(world.effects.timers.is_empty());
}

#[test]
fn where_more_than_a_quarter_was_over_the_next_look_is_sooner() {
    let next_look = |over: usize| {
        let mut world = World::new(1, 1);
        let shard = world.shards.get_mut(&NodeId(1)).unwrap();
        // The last ones are looked at first, and one too many is there.
        for number in 0..=AT_ONCE {
            let deadline = if number > AT_ONCE - over { 1_005 } else { 9_999 };
            let value = Value::trusted("v").until(Some(Deadline::try_from(deadline).unwrap()));
            let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
            let record = Record { version, value: Some(value) };
            shard.restore(&Key::trusted(&format!("{number:03}")), &record);
        }
        world.effects.now = OVER;
        world.step(1, Input::Timer(ShardTimer::Expire));
        assert_eq!(world.shards[&NodeId(1)].expiry().1, over);
        world.effects.timers[0].1
    };
    assert!(next_look(AT_ONCE / 4 + 1) < next_look(AT_ONCE / 4));
}

#[test]
fn who_doubts_its_clock_ends_nothing() {
    let mut world = World::new(3, 3);
    world.put_for_a_while(1);
    world.effects.now = OVER;
    world.shards.get_mut(&NodeId(3)).unwrap().guard = ClockGuard::new(Micros(1));
    world.step(3, Input::Timer(ShardTimer::Expire));
    assert_eq!(world.held(3).as_deref(), Some("v"));
    assert!(world.effects.timers.iter().any(|(timer, _)| *timer == ShardTimer::Expire));
}

/// Found by seed 1638 of the simulation.
#[test]
fn a_clock_that_jumps_for_a_moment_ends_nothing() {
    for nodes in [1, 3] {
        let mut world = World::new(nodes, nodes);
        let mut config = world.shards[&NodeId(1)].config.clone();
        config.max_clock_drift = Micros(800);
        let shard = Shard::new(config, ring(nodes, nodes), Timestamp(0), Incarnation(1));
        world.shards.insert(NodeId(1), shard);
        let epoch = world.shards[&NodeId(1)].epoch();
        for peer in 2..=u32::try_from(nodes).unwrap() {
            let (sent, now) = (world.effects.uptime(), world.effects.now());
            let body = ShardBody::ProbeReply { shard: 0, sent, now };
            world.step(1, Input::Message(NodeId(peer), Message { epoch, body }));
        }
        world.put_for_a_while(1);
        assert_eq!(world.held(1).as_deref(), Some("v"));
        world.effects.jumped_by = OVER;
        world.step(1, Input::Timer(ShardTimer::Expire));
        assert_eq!(world.held(1).as_deref(), Some("v"), "{nodes} nodes");
    }
}

#[test]
fn an_owner_that_shows_a_value_says_that_it_lacks_the_tombstone() {
    let mut world = World::new(3, 3);
    world.put_for_a_while(1);
    let version = world.shards[&NodeId(1)].version("k").unwrap();
    let tombstones = vec![(slot_of_k(), vec![(Key::trusted("k"), version)])];
    let mut lacks = |now| {
        world.effects.now = now;
        let request = SlotsRequest::Tombstones { round: 1, slots: tombstones.clone() };
        let body = ShardBody::SlotsRequest { shard: 0, request };
        let epoch = world.shards[&NodeId(2)].epoch();
        world.hear(2, NodeId(1), Message { epoch, body: body.into() });
        let (_, _, answer) = world.waiting.pop().unwrap();
        match answer.body {
            Body::Shard(ShardBody::SlotsAnswer {
                answer: SlotsAnswer::Held { slots, .. }, ..
            }) => slots[0].1.len(),
            other => panic!("{other}"),
        }
    };
    assert_eq!(lacks(OVER - 1), 1);
    assert_eq!(lacks(OVER), 0, "it is over here too, though still a value");
}

#[test]
fn a_shard_that_restarts_with_values_that_have_deadlines_looks_for_them_unasked() {
    let mut world = World::new(1, 1);
    world.put_for_a_while(1);
    let record = world.shards[&NodeId(1)].record("k").unwrap();
    let (mut restarted, mut effects) = (shard_of(1, 1, &ring(1, 1)), Effects::default());
    restarted.restore(&Key::trusted("k"), &record);
    restarted.start(&mut effects);
    assert!(effects.timers.iter().any(|(timer, _)| *timer == ShardTimer::Expire));
}
