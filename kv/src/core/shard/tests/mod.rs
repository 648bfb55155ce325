//! Shard unit tests. The test decides whether and when each message is delivered.

mod anti_entropy;
mod batches;
mod clock_probe;
mod expiry;
mod fast_path;
mod hinted_handoff;
mod linearizable;
mod puts;
mod reads;
mod rebalance;
mod restore;
mod scan;
mod tombstone_gc;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::*;
use crate::core::{
    clock::ClockGuard,
    env::{
        Clients, Clock, Counter, Entry, Failure, Journal, Network, Progress, Reply, Request,
        ShardTimer, Timers, Trace,
    },
    message::{Body, KeyAnswer, KeyRequest, Message, ShardBody, SlotsAnswer, SlotsRequest},
    quorum::Level,
    record::{Record, Version},
    ring::{Member, MemberState, RING_SIZE, Ring, slot_of},
    time::{ClockError, Micros, Timestamp},
    types::{Epoch, Incarnation, Key, NodeId, OpId, RequestId, Slot, Value},
};

/// A test environment that records the effects of a step.
#[derive(Default)]
struct Effects {
    now: u64,
    /// The wall clock's offset from `now`, in microseconds.
    jumped_by: u64,
    sent: Vec<(NodeId, Message)>,
    replies: Vec<(RequestId, Reply)>,
    entries: Vec<Entry>,
    synced: Vec<Epoch>,
    timers: Vec<(ShardTimer, Micros)>,
    notes: Vec<Counter>,
}

impl Clock for Effects {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(1_000_000 + self.now + self.jumped_by)
    }

    fn uptime(&self) -> Micros {
        Micros(self.now)
    }
}

impl Timers<ShardTimer> for Effects {
    fn set_timer(&mut self, timer: ShardTimer, after: Micros) {
        self.timers.push((timer, after));
    }
}

impl Network for Effects {
    fn send(&mut self, to: NodeId, message: Message) {
        self.sent.push((to, message));
    }
}

impl Journal for Effects {
    fn persist(&mut self, entry: Entry) {
        self.entries.push(entry);
    }
}

impl Clients for Effects {
    fn reply(&mut self, request: RequestId, reply: Reply) {
        self.replies.push((request, reply));
    }
}

impl Progress for Effects {
    fn synced(&mut self, epoch: Epoch) {
        self.synced.push(epoch);
    }
}

impl Trace for Effects {
    fn note(&mut self, note: Counter) {
        self.notes.push(note);
    }
}

const TIMEOUT: Micros = Micros(1_000);

fn ring(nodes: usize, replication: usize) -> Arc<Ring> {
    let addresses: Vec<String> = (1..=nodes).map(|node| format!("node{node}:1")).collect();
    Arc::new(Ring::form(&addresses, replication, RING_SIZE).unwrap())
}

fn shard_of(node: u32, shards: u16, ring: &Arc<Ring>) -> Shard {
    let config = ShardConfig {
        node: NodeId(node),
        shard: 0,
        shards,
        seed: 0,
        request_timeout: TIMEOUT,
        hedge_after: Micros(100),
        sync_every: Micros(100),
        gc_grace: Micros(10_000),
        probe_every: Micros(100),
        pull_every: Micros(100),
        page: 2,
        max_clock_drift: Micros(0),
        max_in_flight: 2,
        max_hints: 0,
        hint_for: Micros(10 * TIMEOUT.0),
        bounds: Bounds::default(),
    };
    Shard::new(config, ring.clone(), Timestamp(0), Incarnation(1))
}

fn slot_of_k() -> Slot {
    slot_of("k", RING_SIZE)
}

/// A test cluster: shards n1, n2, … and the messages between them.
struct World {
    shards: BTreeMap<NodeId, Shard>,
    effects: Effects,
    /// Undelivered messages: sender, receiver, message.
    waiting: Vec<(NodeId, NodeId, Message)>,
}

impl World {
    fn new(nodes: usize, replication: usize) -> Self {
        let ring = ring(nodes, replication);
        let shard = |node: u32| (NodeId(node), shard_of(node, 1, &ring));
        let shards = (1..=u32::try_from(nodes).unwrap()).map(shard).collect();
        Self { shards, effects: Effects::default(), waiting: Vec::new() }
    }

    /// Creates a joint ring in which n2 joins n1, so that both will replicate every key.
    fn with_joining_node() -> Self {
        let mut world = Self::new(2, 2);
        let ring = world.shards[&NodeId(1)].ring.clone();
        let mut members = ring.members().clone();
        members.get_mut(&NodeId(2)).unwrap().state = MemberState::Joining;
        let joint = Arc::new(ring.next(members).unwrap());
        for node in 1..=2 {
            world.step(node, Input::Ring(joint.clone()));
        }
        world.waiting.clear();
        world
    }

    fn step(&mut self, node: u32, input: Input) {
        self.run(node, |shard, env| shard.handle(input, env));
    }

    fn run(&mut self, node: u32, action: impl FnOnce(&mut Shard, &mut Effects)) {
        let node = NodeId(node);
        let shard = self.shards.get_mut(&node).unwrap();
        action(shard, &mut self.effects);
        shard.check_invariants();
        for (to, message) in std::mem::take(&mut self.effects.sent) {
            self.waiting.push((node, to, message));
        }
    }

    fn put(&mut self, node: u32, value: &str, level: Level) {
        let key = Key::trusted("k");
        let value = Some(Value::trusted(value));
        self.step(
            node,
            Input::Request(RequestId(1), slot_of_k(), Request::Put { key, value, level }),
        );
    }

    fn get(&mut self, node: u32, level: Level) {
        let get = Request::Get { key: Key::trusted("k"), level, at_least: None };
        self.step(node, Input::Request(RequestId(2), slot_of_k(), get));
    }

    fn get_at_least(&mut self, node: u32, at_least: Option<Version>) {
        let key = Key::trusted("k");
        let level = Level::Session;
        self.step(
            node,
            Input::Request(RequestId(2), slot_of_k(), Request::Get { key, level, at_least }),
        );
    }

    /// Delivers the queued messages whose sender, receiver and name satisfy `wanted`. Any messages that they cause are
    /// queued.
    fn deliver(&mut self, wanted: impl Fn(u32, u32, &str) -> bool) -> usize {
        let (now, later) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(from, to, message)| wanted(from.0, to.0, message.body.name()));
        self.waiting = later;
        let now: Vec<(NodeId, NodeId, Message)> = now;
        let count = now.len();
        for (from, to, message) in now {
            self.receive(to.0, from, message);
        }
        count
    }

    /// Delivers one message, routing it as the node would.
    fn receive(&mut self, node: u32, from: NodeId, message: Message) {
        let Message { epoch, body } = message;
        let input = match body {
            Body::KeyRequest(body) => {
                let slot = slot_of(body.key().as_bytes(), RING_SIZE);
                Input::KeyRequest(from, slot, Message { epoch, body })
            }
            Body::Shard(body) => Input::Message(from, Message { epoch, body }),
            Body::Topology(_) => {
                panic!("a shard sent a non-shard message: {body}")
            }
            _ => {
                let messages = [(from, Message { epoch, body })];
                return self.run(node, |shard, env| shard.handle_batches(&messages, env));
            }
        };
        self.step(node, input);
    }

    fn deliver_all(&mut self) {
        while self.deliver(|_, _, _| true) > 0 {}
    }

    /// Delivers all messages, except that those for node `down` are lost.
    fn deliver_all_but(&mut self, down: u32) {
        while self.deliver(|_, to, _| to != down) > 0 {}
        self.waiting.clear();
    }

    /// Fires the hedge timer 16 times, and returns the number of messages sent at each tick.
    fn resends_per_tick(&mut self, node: u32) -> [usize; 16] {
        std::array::from_fn(|_| {
            self.waiting.clear();
            self.step(node, Input::Timer(ShardTimer::Hedge));
            self.waiting.len()
        })
    }

    fn replies(&mut self) -> Vec<Reply> {
        std::mem::take(&mut self.effects.replies).into_iter().map(|(_, reply)| reply).collect()
    }

    fn held(&self, node: u32) -> Option<String> {
        let record = self.shards[&NodeId(node)].record("k")?;
        record.value.map(|value| value.text().into_owned())
    }
}

fn value_of(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Found(Some(record)) => {
            record.value.as_ref().map(|value| std::str::from_utf8(value.as_bytes()).unwrap())
        }
        Reply::Found(None) | Reply::Written(_) | Reply::Listed(..) | Reply::Failed(_) => None,
    }
}

#[test]
fn quorum_put_completes_at_majority() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::Quorum);
    assert!(world.replies().is_empty(), "one of three is not a majority");
    world.deliver(|_, to, _| to == 2);
    world.deliver(|_, to, _| to == 1);
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
    assert_eq!((world.held(1), world.held(3)), (Some("v".into()), None));
}

/// Peer links use the size to send small messages first.
#[test]
fn message_size_counts_record_bytes() {
    let weight = |world: &World, name: &str| {
        let sent = world.waiting.iter().find(|(.., message)| message.body.name() == name);
        sent.map(|(.., message)| message.body.bytes())
    };
    for (value, write, found) in [(Some("value"), 6, 5), (None, 1, 0)] {
        let mut world = World::new(3, 3);
        let key = Key::trusted("k");
        let value = value.map(Value::trusted);
        let level = Level::All;
        let put = Request::Put { key, value, level };
        assert_eq!(put.level(), Level::All);
        world.step(1, Input::Request(RequestId(1), slot_of_k(), put));
        assert_eq!(weight(&world, "write"), Some(write));
        world.deliver_all();
        world.get(1, Level::All);
        world.deliver(|_, _, name| name == "read");
        assert_eq!(weight(&world, "found"), Some(found));
        let written = world.replies();
        let Reply::Written(version) = written[0] else { panic!("{written:?}") };
        let other = Version { node: NodeId(9), ..version };
        let shard = &world.shards[&NodeId(2)];
        assert_eq!(shard.holds(&[(b"k", version), (b"k", other)]), [true, false]);
    }
}

/// The simulator's traces rely on this.
#[test]
fn message_carries_its_operation_id() {
    let mut world = World::new(3, 3);
    let first = OpId::first_of(0, Incarnation(1));
    assert!(world.shards[&NodeId(1)].may_await(first), "the operation has not begun");
    world.put(1, "v", Level::All);
    for name in ["write", "written"] {
        assert!(world.waiting.iter().all(|(.., message)| message.body.op() == Some(first)));
        assert_eq!(world.deliver(|_, _, sent| sent == name), 2);
    }
    assert!(!world.shards[&NodeId(1)].may_await(first), "the operation is complete");
    assert!(world.shards[&NodeId(1)].may_await(first.next()));
}

#[test]
fn only_unapplied_failures_are_definite() {
    assert!(Failure::Busy.is_definite());
    assert!(Failure::Stale.is_definite());
    assert!(!Failure::Timeout.is_definite());
    assert!(!Failure::TooLate.is_definite());
}

#[test]
fn duplicate_ack_counts_once() {
    let mut world = World::new(5, 5);
    world.put(1, "v", Level::Quorum);
    world.deliver(|_, to, _| to == 2);
    let twice = world.waiting.iter().find(|(from, ..)| *from == NodeId(2)).unwrap().clone();
    world.waiting.push(twice);
    assert_eq!(world.deliver(|from, to, _| (from, to) == (2, 1)), 2);
    assert!(world.replies().is_empty(), "two of five are not a majority");
    world.deliver_all();
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
}

#[test]
fn fenced_request_restarts_with_same_version() {
    let mut world = World::new(3, 3);
    let first = world.shards[&NodeId(1)].ring.clone();
    let next = Arc::new(first.next(first.members().clone()).unwrap());
    world.step(2, Input::Ring(next.clone()));
    world.step(3, Input::Ring(next.clone()));
    world.put(1, "v", Level::Quorum);
    let version = world.shards[&NodeId(1)].version("k");
    world.deliver(|_, _, name| name == "write");
    assert_eq!(world.effects.notes.iter().filter(|note| **note == Counter::Fenced).count(), 2);
    assert_eq!((world.held(2), world.held(3)), (None, None));
    world.deliver_all();
    assert!(world.replies().is_empty());
    world.step(1, Input::Ring(next));
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Written(version.unwrap())]);
    assert_eq!(world.shards[&NodeId(2)].version("k"), version);
}

#[test]
fn acks_from_earlier_epoch_do_not_count() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::Quorum);
    world.deliver(|_, _, name| name == "write");
    let first = world.shards[&NodeId(1)].ring.clone();
    let next = Arc::new(first.next(first.members().clone()).unwrap());
    world.step(1, Input::Ring(next));
    world.deliver(|_, to, name| name == "written" && to == 1);
    assert!(world.replies().is_empty(), "the acks are from the earlier epoch");
}

#[test]
fn joint_ring_put_needs_both_majorities() {
    let mut world = World::new(4, 3);
    let first = world.shards[&NodeId(1)].ring.clone();
    let mut members: BTreeMap<NodeId, Member> = first.members().clone();
    members.get_mut(&NodeId(3)).unwrap().state = MemberState::Leaving;
    members.get_mut(&NodeId(4)).unwrap().state = MemberState::Joining;
    let joint = Arc::new(first.next(members).unwrap());
    for node in 1..=4 {
        world.step(node, Input::Ring(joint.clone()));
    }
    world.put(1, "v", Level::Quorum);
    world.deliver(|_, to, _| to == 3);
    world.deliver(|from, _, _| from == 3);
    assert!(world.replies().is_empty(), "n1 and n3 are a majority of the old owners only");
    world.deliver(|_, to, _| to == 4);
    world.deliver(|from, _, _| from == 4);
    assert!(matches!(world.replies()[..], [Reply::Written(_)]));
}

#[test]
fn request_beyond_in_flight_limit_fails_busy() {
    let mut world = World::new(3, 3);
    for _ in 0..3 {
        world.get(1, Level::All);
    }
    assert_eq!(world.replies(), [Reply::Failed(Failure::Busy)]);
    assert_eq!(world.shards[&NodeId(1)].in_flight(), 2);
}

#[test]
fn request_times_out_by_second_timer_tick() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::Quorum);
    let armed = world.effects.timers.iter().filter(|(timer, _)| *timer == ShardTimer::Timeout);
    assert_eq!(armed.map(|(_, after)| *after).collect::<Vec<_>>(), [TIMEOUT]);
    world.get(1, Level::Quorum);
    world.step(1, Input::Timer(ShardTimer::Timeout));
    assert_eq!(
        world.replies(),
        [Reply::Failed(Failure::Timeout)],
        "only the first request times out"
    );
    world.step(1, Input::Timer(ShardTimer::Timeout));
    assert_eq!(world.replies(), [Reply::Failed(Failure::Timeout)]);
    world.effects.timers.clear();
    world.step(1, Input::Timer(ShardTimer::Timeout));
    assert!(world.effects.timers.is_empty(), "an idle shard has no such timer");
}

#[test]
fn hedging_backs_off_exponentially() {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::Quorum);
    assert_eq!(world.resends_per_tick(1), [2, 2, 0, 2, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 2]);
}

/// A large value must not be resent before it can have arrived.
#[test]
fn hedging_allows_transit_time_for_large_value() {
    let mut world = World::new(3, 3);
    world.put(1, &"v".repeat(10_000), Level::Quorum);
    // A link carries ten bytes per microsecond, and a hedge tick is 100 microseconds.
    assert_eq!(world.resends_per_tick(1), [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0]);
}

#[test]
fn anti_entropy_repairs_missed_write_then_idles() {
    let mut world = World::new(2, 2);
    world.put(1, "v", Level::One);
    world.waiting.clear();
    world.step(2, Input::Timer(ShardTimer::Sync));
    world.deliver_all();
    assert_eq!(world.held(2), Some("v".into()));
    assert!(world.effects.notes.contains(&Counter::RecordSynced));
    world.effects.notes.clear();
    world.step(2, Input::Timer(ShardTimer::Sync));
    world.step(1, Input::Timer(ShardTimer::Sync));
    world.deliver_all();
    assert!(!world.effects.notes.contains(&Counter::SlotDiffered));
}

#[test]
fn anti_entropy_merges_a_key_only_into_its_own_slot() {
    let mut world = World::new(2, 2);
    let record = Record {
        version: Version { timestamp: Timestamp(1), node: NodeId(2) },
        value: Some(Value::trusted("v")),
    };
    let wrong = Slot((ring(2, 2).slot_of("k").0 + 1) % RING_SIZE);
    let body = ShardBody::Delta { slot: wrong, records: vec![(Key::trusted("k"), record)] };
    world.step(1, Input::Message(NodeId(2), Message { epoch: Epoch(1), body }));
    assert_eq!(world.held(1), None);
}

#[test]
fn replicated_write_advances_clock() {
    let mut world = World::new(3, 3);
    let body = KeyRequest::Write {
        op: OpId { shard: 0, sequence: 1 },
        again: false,
        key: Key::trusted("k"),
        record: Record {
            version: Version { timestamp: Timestamp::from_micros(9_000_000), node: NodeId(3) },
            value: None,
        },
        sure_upto: Timestamp(0),
    };
    world.receive(1, NodeId(3), Message { epoch: Epoch(1), body: body.into() });
    world.put(1, "v", Level::One);
    assert_eq!(
        world.held(1),
        Some("v".into()),
        "the later write wins regardless of the wall clock"
    );
}

/// Returns the hedge delay after measuring these round trips to a peer.
fn hedge_delay(round_trips: &[u64]) -> u64 {
    let mut world = World::new(3, 3);
    let epoch = world.shards[&NodeId(1)].epoch();
    for round_trip in round_trips {
        let sent = world.effects.uptime();
        world.effects.now += round_trip;
        let body = ShardBody::ProbeReply { shard: 0, sent, now: world.effects.now() };
        world.step(1, Input::Message(NodeId(2), Message { epoch, body }));
    }
    world.put(1, "v", Level::Quorum);
    let hedges = world.effects.timers.iter().filter(|(timer, _)| *timer == ShardTimer::Hedge);
    hedges.map(|(_, after)| after.0).next().unwrap()
}

#[test]
fn request_to_distant_zones_is_hedged_after_their_round_trip() {
    let ring = Arc::new(crate::core::ring::capacity::tests::zoned("abc"));
    let mut shard = shard_of(1, 1, &ring);
    shard.round_trip = 25;
    for peer in [2, 3] {
        shard.round_trips.record(&ring, NodeId(peer), 75);
    }
    let mut world = World::new(3, 3);
    world.shards.insert(NodeId(1), shard);

    world.put(1, "v", Level::Quorum);

    // The timer ticks every 100 µs, and four round trips to the other zones take 300.
    assert_eq!(world.resends_per_tick(1)[..4], [0, 0, 2, 2]);
}

#[test]
fn hedge_delay_is_four_round_trips_within_bounds() {
    // The request timeout is 1,000, and a hedged request needs time for its response.
    for (round_trips, after) in [
        (&[][..], 100),
        (&[50], 200),
        (&[50, 90], 220),
        (&[1], 10),
        (&[9_000], 333),
        // The peer is briefly slow.
        (&[50, 9_000], 224),
        (&[9_000, 50], 200),
    ] {
        assert_eq!(hedge_delay(round_trips), after, "{round_trips:?}");
    }
    let mut shard = shard_of(1, 1, &ring(3, 3));
    shard.config.request_timeout = Micros(10_000);
    shard.round_trip = 9_000;
    assert_eq!(shard.hedge_after(), Micros(1_000), "ten times the default");
}
