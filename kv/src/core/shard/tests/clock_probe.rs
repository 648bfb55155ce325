//! Tests of clock probes and their schedule.

use super::*;

/// Fires n1's probe timer `ticks` times without replies, and returns the delay after each.
fn waits(world: &mut World, looks: usize) -> Vec<u64> {
    let look = |_| {
        world.effects.timers.clear();
        world.step(1, Input::Timer(ShardTimer::Probe));
        let mut timers = world.effects.timers.iter();
        timers.find(|(timer, _)| *timer == ShardTimer::Probe).unwrap().1.0
    };
    (0..looks).map(look).collect()
}

impl World {
    /// Replaces n1 with a shard whose clock guard is enabled.
    fn judging(&mut self, shard: u16) {
        let mut config = shard_of(1, 2, &ring(3, 3)).config;
        (config.max_clock_drift, config.probe_every) = (Micros(80_000), Micros(100_000));
        config.shard = shard;
        let shard = Shard::new(config, ring(3, 3), Timestamp(0), Incarnation(1));
        self.shards.insert(NodeId(1), shard);
    }

    /// Delivers probe replies from both of n1's peers.
    fn hear_the_time(&mut self) {
        let epoch = self.shards[&NodeId(1)].epoch();
        for peer in [2, 3] {
            let (sent, now) = (self.effects.uptime(), self.effects.now());
            let body = ShardBody::ProbeReply { shard: 0, sent, now };
            self.step(1, Input::Message(NodeId(peer), Message { epoch, body }));
        }
    }
}

#[test]
fn the_first_shard_asks_for_the_time_and_others_while_they_know_too_little() {
    for (shard, asks) in [(0, [2, 2]), (1, [2, 0])] {
        let mut world = World::new(3, 3);
        world.judging(shard);
        let mut asked = || {
            world.waiting.clear();
            world.step(1, Input::Timer(ShardTimer::Probe));
            let count = world.waiting.len();
            world.hear_the_time();
            count
        };
        assert_eq!([asked(), asked()], asks, "shard {shard}");
    }
}

#[test]
fn a_node_that_starts_writes_as_soon_as_its_peers_told_the_time() {
    let mut world = World::new(3, 3);
    world.judging(0);
    world.shards.get_mut(&NodeId(1)).unwrap().start(&mut world.effects);
    assert_eq!(world.effects.sent.len(), 2, "it probes immediately");
    world.effects.sent.clear();
    world.hear_the_time();
    world.put(1, "v", Level::One);
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
}

#[test]
fn peers_that_do_not_answer_are_asked_in_haste_only_a_few_times() {
    let mut world = World::new(3, 3);
    world.judging(0);
    assert_eq!(waits(&mut world, 6), [5_000, 5_000, 5_000, 5_000, 25_000, 25_000]);
    world.hear_the_time();
    assert_eq!(waits(&mut world, 2), [100_000, 100_000]);
}

/// Otherwise the node could wrongly distrust its own clock, and reject writes.
#[test]
fn the_time_that_an_earlier_incarnation_asked_for_is_not_measured() {
    let mut world = World::new(3, 3);
    world.judging(0);
    let earlier = world.shards[&NodeId(1)].clone();
    let later = Shard::new(earlier.clone().config, ring(3, 3), Timestamp(0), Incarnation(2));
    world.shards.insert(NodeId(1), later.clone());
    for (asker, measured) in [(earlier, 0), (later, 1)] {
        let ShardBody::Probe { shard, sent } = asker.probe_at(world.effects.uptime()) else {
            panic!("expected a probe")
        };
        let body = ShardBody::ProbeReply { shard, sent, now: world.effects.now() };
        world.step(1, Input::Message(NodeId(2), Message { epoch: asker.epoch(), body }));
        assert_eq!(world.shards[&NodeId(1)].clocks().offsets().len(), measured);
    }
}
