//! Tests of clock probes and their schedule.

use super::*;

/// Fires n1's probe timer `ticks` times without replies, and returns the delay after each.
fn probe_delays(world: &mut World, ticks: usize) -> Vec<u64> {
    let tick = |_| {
        world.effects.timers.clear();
        world.step(1, Input::Timer(ShardTimer::Probe));
        let mut timers = world.effects.timers.iter();
        timers.find(|(timer, _)| *timer == ShardTimer::Probe).unwrap().1.0
    };
    (0..ticks).map(tick).collect()
}

impl World {
    /// Replaces n1 with a shard whose clock guard is enabled.
    fn enable_clock_guard(&mut self, shard: u16) {
        let mut config = shard_of(1, 2, &ring(3, 3)).config;
        config.max_clock_drift = Micros(80_000);
        config.probe_every = Micros(100_000);
        config.shard = shard;
        let shard = Shard::new(config, ring(3, 3), Timestamp(0), Incarnation(1));
        self.shards.insert(NodeId(1), shard);
    }

    /// Delivers probe replies from both of n1's peers.
    fn receive_probe_replies(&mut self) {
        let epoch = self.shards[&NodeId(1)].epoch();
        for peer in [2, 3] {
            let sent = self.effects.uptime();
            let now = self.effects.now();
            let body = ShardBody::ProbeReply { shard: 0, sent, now };
            self.step(1, Input::Message(NodeId(peer), Message { epoch, body }));
        }
    }
}

#[test]
fn other_shards_probe_only_until_clocks_are_measured() {
    for (shard, expected) in [(0, [2, 2]), (1, [2, 0])] {
        let mut world = World::new(3, 3);
        world.enable_clock_guard(shard);
        let mut probes_sent = || {
            world.waiting.clear();
            world.step(1, Input::Timer(ShardTimer::Probe));
            let count = world.waiting.len();
            world.receive_probe_replies();
            count
        };
        assert_eq!([probes_sent(), probes_sent()], expected, "shard {shard}");
    }
}

#[test]
fn writes_are_accepted_once_probes_are_answered() {
    let mut world = World::new(3, 3);
    world.enable_clock_guard(0);
    world.shards.get_mut(&NodeId(1)).unwrap().start(&mut world.effects);
    assert_eq!(world.effects.sent.len(), 2, "it probes immediately");
    world.effects.sent.clear();
    world.receive_probe_replies();
    world.put(1, "v", Level::One);
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
}

#[test]
fn fast_probing_slows_after_few_attempts() {
    let mut world = World::new(3, 3);
    world.enable_clock_guard(0);
    assert_eq!(probe_delays(&mut world, 6), [5_000, 5_000, 5_000, 5_000, 25_000, 25_000]);
    world.receive_probe_replies();
    assert_eq!(probe_delays(&mut world, 2), [100_000, 100_000]);
}

/// Otherwise the node could wrongly distrust its own clock, and reject writes.
#[test]
fn probe_reply_to_earlier_incarnation_is_ignored() {
    let mut world = World::new(3, 3);
    world.enable_clock_guard(0);
    let earlier = world.shards[&NodeId(1)].clone();
    let later = Shard::new(earlier.clone().config, ring(3, 3), Timestamp(0), Incarnation(2));
    world.shards.insert(NodeId(1), later.clone());
    for (prober, measured) in [(earlier, 0), (later, 1)] {
        let ShardBody::Probe { shard, sent } = prober.probe_at(world.effects.uptime()) else {
            panic!("expected a probe")
        };
        let body = ShardBody::ProbeReply { shard, sent, now: world.effects.now() };
        world.step(1, Input::Message(NodeId(2), Message { epoch: prober.epoch(), body }));
        assert_eq!(world.shards[&NodeId(1)].clocks().offsets().len(), measured);
    }
}

/// A clock that runs fast never jumps, so only a later probe shows that it is ahead.
#[test]
fn probe_stops_drifting_clock_from_expiring_value_early() {
    const TRUE_TIME: u64 = 200_000;
    const DRIFTED_TIME: u64 = 400_000;

    let mut world = World::new(3, 3);
    world.enable_clock_guard(0);
    world.receive_probe_replies();

    // The value expires 300 ms after the start of the test.
    let value = Some(Value::trusted("v").until(Some(1_300.try_into().unwrap())));
    let put = Request::Put { key: Key::trusted("k"), value, level: Level::All };
    world.step(2, Input::Request(RequestId(1), slot_of_k(), put));
    world.deliver_all();
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));

    // By n1's clocks that time has passed. It probes its peers again, and then its expiry timer fires.
    world.effects.now = TRUE_TIME;
    let now = world.effects.now();
    world.effects.now = DRIFTED_TIME;
    for peer in [2, 3] {
        let body = ShardBody::ProbeReply { shard: 0, sent: world.effects.uptime(), now };
        world.step(1, Input::Message(NodeId(peer), Message { epoch: Epoch(1), body }));
    }
    world.step(1, Input::Timer(ShardTimer::Expire));

    world.effects.now = TRUE_TIME;
    world.get(2, Level::All);
    world.deliver_all();
    assert_eq!(value_of(&world.replies()[0]), Some("v"));
}
