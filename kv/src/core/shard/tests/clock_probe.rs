//! Tests of clock probes and their schedule.

use super::*;
use crate::core::{
    correction::Correction,
    ring::{Change, Joiner},
};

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

const HOUR_US: u64 = 3_600_000_000;

/// Returns a guarded shard of one node of a ring.
fn guarded_shard(node: u32, ring: &Arc<Ring>, high_water_mark: Timestamp) -> Shard {
    let config = ShardConfig { max_clock_drift: Micros(80_000), ..shard_of(node, 1, ring).config };
    Shard::new(config, ring.clone(), high_water_mark, Incarnation(1))
}

/// Delivers the probe replies of peers whose clocks read `now`.
fn measure(shard: &mut Shard, peers: &[u32], now: Timestamp, effects: &mut Effects) {
    for peer in peers {
        let body = ShardBody::ProbeReply { shard: 0, sent: effects.uptime(), now };
        let message = Message { epoch: shard.epoch(), body };
        shard.handle(Input::Message(NodeId(*peer), message), effects);
    }
}

#[test]
fn joiners_neither_outvote_the_members_nor_finish_joining_with_a_wrong_clock() {
    let join = |number| Change::Join(Joiner::new(format!("joiner{number}:1"), number));
    let joint = Arc::new(ring(3, 3).after(&(1..=4).map(join).collect(), false).unwrap());
    let correct = Effects::default().now();
    let wrong = correct.plus(Micros(HOUR_US));

    let mut member = guarded_shard(1, &joint, Timestamp(0));
    let effects = &mut Effects::default();
    measure(&mut member, &[4, 5, 6, 7], wrong, effects);
    measure(&mut member, &[2], correct, effects);
    assert_eq!(member.check_clock_for_expiry(effects), Ok(()));

    // This joiner has not started, so it has nothing to pull, and only its clock can keep it from reporting.
    let mut joiner = guarded_shard(4, &joint, Timestamp(0));
    let effects = &mut Effects { jumped_by: HOUR_US, ..Effects::default() };
    measure(&mut joiner, &[5, 6, 7], wrong, effects);
    measure(&mut joiner, &[1, 2, 3], correct, effects);
    assert!(matches!(joiner.check_clock(effects), Err(ClockError::Off { .. })));
    assert_eq!(effects.synced, []);

    effects.jumped_by = 0;
    measure(&mut joiner, &[1, 2], correct, effects);
    assert_eq!(effects.synced, [joint.epoch()]);
}

#[test]
fn first_shard_probes_every_peer_while_its_clock_is_in_doubt() {
    let mut shard = guarded_shard(1, &ring(20, 3), Timestamp(0));
    let effects = &mut Effects::default();
    shard.handle(Input::Timer(ShardTimer::Probe), effects);
    assert_eq!(std::mem::take(&mut effects.sent).len(), 19);

    measure(&mut shard, &Vec::from_iter(2..=11), effects.now(), effects);
    shard.handle(Input::Timer(ShardTimer::Probe), effects);
    assert_eq!(effects.sent.len(), 6);
}

#[test]
fn restart_adds_its_downtime_to_the_hybrid_time_once_the_clock_is_confirmed() {
    const DOWNTIME_US: u64 = 80_000_000;
    let ring = ring(3, 3);
    let effects = &mut Effects::default();
    let mark = effects.now().plus(Micros(HOUR_US));
    let mut shard = guarded_shard(1, &ring, mark);
    shard.start(effects);
    measure(&mut shard, &[2], effects.now(), effects);
    let correction = effects.entries.iter().rev().find_map(Correction::from_entry);

    // The node comes back with a clock that is further ahead than the downtime explains.
    let mut restarted = guarded_shard(1, &ring, mark);
    restarted.restore_correction(correction);
    let correct = Effects { jumped_by: DOWNTIME_US, ..Effects::default() };
    let effects = &mut Effects { jumped_by: 10 * DOWNTIME_US, ..Effects::default() };
    restarted.start(effects);
    measure(&mut restarted, &[2, 3], correct.now(), effects);
    assert_eq!(restarted.clock.time(effects), mark);

    effects.jumped_by = DOWNTIME_US;
    measure(&mut restarted, &[2], correct.now(), effects);
    assert_eq!(restarted.clock.time(effects), mark.plus(Micros(DOWNTIME_US / 8 * 7)));
}

#[test]
fn early_expiry_is_compared_once_and_not_after_each_broken_link() {
    let mut world = World::new(2, 2);
    let mark = world.effects.now().plus(Micros(HOUR_US));
    let version = Version { timestamp: world.effects.now(), node: NodeId(1) };
    let value = Some(Value::trusted("v").until(Some(60_000.try_into().unwrap())));
    for (node, peer) in [(1, 2), (2, 1)] {
        let mut shard = guarded_shard(node, &ring(2, 2), mark);
        shard.restore(&Key::trusted("k"), &Record { version, value: value.clone() });
        let effects = &mut Effects::default();
        shard.start(effects);
        measure(&mut shard, &[peer], effects.now(), effects);
        world.shards.insert(NodeId(node), shard);
    }

    // A pass lists the slots that it visits whatever the digests are.
    let visited_slots = |world: &mut World| {
        world.step(1, Input::Timer(ShardTimer::Sync));
        let count = world.shards[&NodeId(1)].anti_entropy.passes[&NodeId(2)].slots.len();
        world.deliver_all();
        count
    };
    assert_eq!(visited_slots(&mut world), 1);

    for silent in [BTreeSet::from([NodeId(2)]), BTreeSet::new()] {
        world.shards.get_mut(&NodeId(1)).unwrap().set_silent(Arc::new(silent));
    }
    assert_eq!(visited_slots(&mut world), 0);
}

#[test]
fn clocks_that_were_years_behind_leave_a_lead_of_at_most_a_day() {
    const ERROR_US: u64 = 20_000 * HOUR_US;
    let mark = Effects::default().now().plus(Micros(ERROR_US));
    let correction = Correction::new(Effects::default().now(), Micros(ERROR_US));

    let mut restarted = guarded_shard(1, &ring(3, 3), mark);
    restarted.restore_correction(Some(correction));
    let effects = &mut Effects { jumped_by: ERROR_US, ..Effects::default() };
    restarted.start(effects);
    measure(&mut restarted, &[2], effects.now(), effects);
    assert_eq!(restarted.lead(effects), Micros(24 * HOUR_US));
}

/// The clock that is behind wins the tie, such as one that stopped during the cluster's downtime.
#[test]
fn winner_of_a_tie_writes_only_values_without_an_expiry_time() {
    let mut shard = guarded_shard(1, &ring(3, 3), Timestamp(0));
    let effects = &mut Effects::default();
    measure(&mut shard, &[2], effects.now().plus(Micros(HOUR_US)), effects);

    for expiry in [None, Some(600_000.try_into().unwrap())] {
        let value = Some(Value::trusted("v").until(expiry));
        let put = Request::Put { key: Key::trusted("k"), value, level: Level::One };
        shard.handle(Input::Request(RequestId(1), slot_of_k(), put), effects);
    }
    let rejected = Reply::Failed(Failure::Clock(ClockError::NotCompared));
    assert!(
        matches!(&effects.replies[..], [(_, Reply::Written(_)), (_, last)] if *last == rejected)
    );
}
