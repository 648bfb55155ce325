//! Tests of expiry: the visibility of values with a TTL, and their conversion to tombstones.

use super::*;
use crate::core::{
    shard::replica::expiry::{EXPIRY_COST, MIN_STEP_WORK, NEXT_STEP},
    time::Deadline,
};

/// The time at which the value has expired, in microseconds after the start of the test.
const EXPIRED_AT: u64 = 6_000;

impl World {
    /// Stores a value that expires after the fifth millisecond.
    pub(super) fn put_with_ttl(&mut self, node: u32) {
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
fn expired_value_becomes_tombstone_with_same_version() {
    let mut world = World::new(3, 3);
    world.put_with_ttl(1);
    assert!(world.effects.timers.iter().any(|(timer, _)| *timer == ShardTimer::Expire));
    world.effects.now = EXPIRED_AT - 1;
    assert_eq!(world.reads(2).as_deref(), Some("v"));
    world.effects.timers.clear();
    world.step(3, Input::Timer(ShardTimer::Expire));
    assert_eq!(world.effects.timers.len(), 1, "the timer is rearmed");
    assert_eq!(world.held(3).as_deref(), Some("v"));
    world.effects.now = EXPIRED_AT;
    assert_eq!(world.reads(2), None);
    let version = world.shards[&NodeId(3)].version("k");
    let digests = world.shards[&NodeId(3)].digests();
    world.step(3, Input::Timer(ShardTimer::Expire));
    assert_eq!((world.held(3), world.shards[&NodeId(3)].version("k")), (None, version));
    assert_eq!(world.shards[&NodeId(3)].digests(), digests);
    assert_eq!(world.shards[&NodeId(3)].expiry(), (0, 1));
    // The clocks are set back. A read that meets the tombstone leaves it on a majority.
    world.effects.now = 0;
    assert_eq!(world.reads(3), None);
    assert_eq!([1, 2].iter().filter(|node| world.held(**node).is_none()).count(), 1);
    assert_eq!([world.reads(1), world.reads(2)], [None, None]);
    // No value with a TTL is left, so the timer is not rearmed.
    world.effects.timers.clear();
    world.step(3, Input::Timer(ShardTimer::Expire));
    assert!(world.effects.timers.is_empty());
}

/// A single node with `total` values that have a TTL, of which every `nth` has expired.
fn with_expired(total: usize, nth: usize) -> Shard {
    let mut shard = shard_of(1, 1, &ring(1, 1));
    for number in 0..total {
        let deadline = if number % nth == 0 { 1_005 } else { 9_999 };
        let value = Value::trusted("v").until(Some(Deadline::try_from(deadline).unwrap()));
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        let record = Record { version, value: Some(value) };
        shard.restore(&Key::trusted(&format!("{number:06}")), &record);
    }
    shard
}

/// Runs one expiry step. Returns the number of values expired so far, and the delay before the next step.
fn expiry_step(shard: &mut Shard) -> (usize, Micros) {
    let mut effects = Effects { now: EXPIRED_AT, ..Effects::default() };
    shard.handle(Input::Timer(ShardTimer::Expire), &mut effects);
    (shard.expiry().1, effects.timers[0].1)
}

#[test]
fn expiry_step_grows_with_the_backlog_and_stays_bounded() {
    let [small, large] = [MIN_STEP_WORK, 4 * MIN_STEP_WORK].map(|total| {
        let (expired, delay) = expiry_step(&mut with_expired(total, 1));
        assert_eq!(delay, NEXT_STEP);
        assert!(expired <= 2 * total / EXPIRY_COST, "{expired} of {total}");
        expired
    });
    assert!(large >= 3 * small, "{small}, {large}");
}

#[test]
fn few_expired_values_among_many_are_found_in_one_step() {
    let (expired, delay) = expiry_step(&mut with_expired(50_000, 1_000));
    assert_eq!(expired, 50, "{expired}, {delay:?}");
    assert!(delay > NEXT_STEP, "{expired}, {delay:?}");
}

#[test]
fn expiry_waits_while_clock_is_untrusted() {
    let mut world = World::new(3, 3);
    world.put_with_ttl(1);
    world.effects.now = EXPIRED_AT;
    world.shards.get_mut(&NodeId(3)).unwrap().guard = ClockGuard::new(Micros(1));
    world.step(3, Input::Timer(ShardTimer::Expire));
    assert_eq!(world.held(3).as_deref(), Some("v"));
    assert!(world.effects.timers.iter().any(|(timer, _)| *timer == ShardTimer::Expire));
}

/// Regression test for simulation seed 1638.
#[test]
fn clock_jump_expires_nothing() {
    for nodes in [1, 3] {
        let mut world = World::new(nodes, nodes);
        let mut config = world.shards[&NodeId(1)].config.clone();
        config.max_clock_drift = Micros(800);
        let shard = Shard::new(config, ring(nodes, nodes), Timestamp(0), Incarnation(1));
        world.shards.insert(NodeId(1), shard);
        let epoch = world.shards[&NodeId(1)].epoch();
        for peer in 2..=u32::try_from(nodes).unwrap() {
            let sent = world.effects.uptime();
            let now = world.effects.now();
            let body = ShardBody::ProbeReply { shard: 0, sent, now };
            world.step(1, Input::Message(NodeId(peer), Message { epoch, body }));
        }
        world.put_with_ttl(1);
        assert_eq!(world.held(1).as_deref(), Some("v"));
        world.effects.jumped_by = EXPIRED_AT;
        world.step(1, Input::Timer(ShardTimer::Expire));
        assert_eq!(world.held(1).as_deref(), Some("v"), "{nodes} nodes");
    }
}

#[test]
fn gc_query_reports_unexpired_value_as_lacking() {
    let mut world = World::new(3, 3);
    world.put_with_ttl(1);
    let version = world.shards[&NodeId(1)].version("k").unwrap();
    let tombstones = vec![(slot_of_k(), vec![(Key::trusted("k"), version)])];
    let mut lacks = |now| {
        world.effects.now = now;
        let request = SlotsRequest::Tombstones { round: 1, slots: tombstones.clone() };
        let body = ShardBody::SlotsRequest { shard: 0, request };
        let epoch = world.shards[&NodeId(2)].epoch();
        world.receive(2, NodeId(1), Message { epoch, body: body.into() });
        let (_, _, answer) = world.waiting.pop().unwrap();
        match answer.body {
            Body::Shard(ShardBody::SlotsAnswer {
                answer: SlotsAnswer::Held { slots, .. }, ..
            }) => slots[0].1.len(),
            other => panic!("{other}"),
        }
    };
    assert_eq!(lacks(EXPIRED_AT - 1), 1);
    assert_eq!(lacks(EXPIRED_AT), 0, "an expired value counts as the tombstone");
    assert_eq!(world.held(2), None, "a replica that confirms a tombstone drops the value");
}

#[test]
fn anti_entropy_sends_no_expired_value() {
    for (now, expected) in [(EXPIRED_AT - 1, Some("v")), (EXPIRED_AT, None)] {
        let mut world = World::new(2, 2);
        world.put_with_ttl(1);
        world.shards.insert(NodeId(2), shard_of(2, 1, &ring(2, 2)));
        world.wait(now);

        world.step(2, Input::Timer(ShardTimer::Sync));
        world.deliver_all();

        assert_eq!(world.held(2).as_deref(), expected);
    }
}

#[test]
fn expiry_timer_is_armed_after_restart() {
    let mut world = World::new(1, 1);
    world.put_with_ttl(1);
    let record = world.shards[&NodeId(1)].record("k").unwrap();
    let mut restarted = shard_of(1, 1, &ring(1, 1));
    let mut effects = Effects::default();
    restarted.restore(&Key::trusted("k"), &record);
    restarted.start(&mut effects);
    assert!(effects.timers.iter().any(|(timer, _)| *timer == ShardTimer::Expire));
}

#[test]
fn early_expiry_frees_values_at_a_limited_rate() {
    let mut shard = with_expired(10, 2);
    for (now, expired) in [(EXPIRED_AT - 1, 0), (EXPIRED_AT, 0), (EXPIRED_AT + NEXT_STEP.0, 5)] {
        shard.expire_early(&mut Effects { now, ..Effects::default() });
        assert_eq!(shard.expiry().1, expired);
    }
}
