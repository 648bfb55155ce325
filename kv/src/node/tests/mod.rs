//! Unit tests of a node, driven by hand with a journal whose durable position the test controls.

mod bundles;
mod fast_path;
mod memory;
mod nonce;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    config::NodeConfig,
    durability::{group_commit::Commit, recovery::Recovered},
    *,
};
use crate::core::{
    env::{Counter, Entry, Failure, Reply, Request, ShardTimer},
    message::{Body, KeyRequest, Message, ShardBody, SlotsRequest, TopologyBody},
    quorum::Level,
    record::{Record, Version},
    ring::{Change, RING_SIZE, Ring, slot_of},
    shard::Shard,
    time::{Micros, Timestamp},
    types::{Epoch, Incarnation, Key, NodeId, OpId, RequestId, Value},
};

/// An environment in which the test sets the journal's durable position.
#[derive(Default)]
struct FakePorts {
    /// The journal.
    entries: RefCell<Vec<Entry>>,
    /// The number of durable entries. `u64::MAX` makes future entries durable too.
    durable: Cell<u64>,
    /// The monotonic clock, in microseconds.
    uptime: Cell<u64>,
    /// The wall clock, in microseconds after its start at 1.
    now: Cell<u64>,
    messages: RefCell<Vec<(NodeId, Message)>>,
    replies: RefCell<Vec<(RequestId, Reply)>>,
    /// The number of calls to `send`.
    sent: Cell<usize>,
}

impl FakePorts {
    /// Returns ports on which every entry is durable as soon as it is appended.
    fn always_durable() -> Self {
        Self { durable: Cell::new(u64::MAX), ..Self::default() }
    }
}

thread_local! {
    /// The number of times that this thread has locked a state machine.
    static LOCKS: Cell<usize> = const { Cell::new(0) };
}

/// A mutex that counts its acquisitions in `LOCKS`.
struct CountedLock<T>(sync::locks::Mutex<T>);

impl<T> sync::locks::Lock<T> for CountedLock<T> {
    fn new(value: T) -> Self {
        Self(sync::locks::Mutex::new(value))
    }

    fn lock(&self) -> impl std::ops::DerefMut<Target = T> {
        LOCKS.set(LOCKS.get() + 1);
        self.0.lock()
    }
}

impl Ports for &FakePorts {
    type Lock<T> = CountedLock<T>;

    fn now(&self) -> Timestamp {
        Timestamp::from_micros(1 + self.now.get())
    }

    fn uptime(&self) -> Micros {
        Micros(self.uptime.get())
    }

    fn set_timer(&self, _alarm: Alarm, _after: Micros) {}

    fn append(&self, entry: Entry) -> Position {
        self.entries.borrow_mut().push(entry);
        Position(self.entries.borrow().len() as u64)
    }

    fn durable(&self) -> Position {
        Position(self.durable.get())
    }

    fn note(&self, _note: Counter) {}

    fn send(&self, outbox: &mut Outbox) {
        self.sent.set(self.sent.get() + 1);
        self.messages.borrow_mut().append(&mut outbox.messages);
        self.replies.borrow_mut().append(&mut outbox.replies);
    }
}

/// Starts node 1 of a ring in which every member replicates every slot. The clock checks are off.
fn node(ports: &FakePorts, members: usize, shards: u16) -> Node<&FakePorts> {
    let config = NodeConfig { shards, max_clock_drift: Micros(0), ..NodeConfig::default() };
    node_with(ports, members, &config)
}

/// Starts node 1 of such a ring with a given configuration.
fn node_with<'a>(ports: &'a FakePorts, members: usize, config: &NodeConfig) -> Node<&'a FakePorts> {
    let addresses: Vec<String> = (1..=members).map(|n| format!("h{n}:1")).collect();
    let ring = Arc::new(Ring::form(&addresses, members, RING_SIZE).unwrap());
    Node::start(NodeId(1), config, ring, Recovered::default(), ports)
}

/// Returns the salvaged entries of a recovered state, for comparison regardless of order.
fn salvaged_entries(recovered: &Recovered) -> BTreeSet<String> {
    let mut entries = BTreeSet::new();
    recovered.salvaged_entries(|entry| entries.extend([format!("{entry:?}")]));
    entries
}

/// Runs a client's write at level ONE, as the request `id`.
fn put(node: &Node<&FakePorts>, id: u64, key: &str) {
    let mut batch = node.batch();
    let key = Key::trusted(key);
    let value = Some(Value::trusted("v"));
    node.request(&mut batch, RequestId(id), Request::Put { key, value, level: Level::One });
    node.run_and_flush(&mut batch);
}

/// Runs a peer's message in a batch of its own.
fn deliver(node: &Node<&FakePorts>, from: NodeId, message: Message) {
    let mut batch = node.batch();
    node.message(&mut batch, from, message);
    node.run_and_flush(&mut batch);
}

/// Makes the entries so far durable, and releases their outputs.
fn fsync(node: &Node<&FakePorts>) {
    let ports = node.ports();
    ports.durable.set(ports.entries.borrow().len() as u64);
    node.durable();
}

/// Returns the records of all shards.
fn records(node: &Node<&FakePorts>) -> BTreeMap<Key, Record> {
    (0..node.shards()).flat_map(|shard| node.inspect(shard, Shard::records)).collect()
}

#[test]
fn barrier_holds_write_ack_and_dependent_read_until_durable() {
    let ports = FakePorts::default();
    let node = node(&ports, 1, 1);
    put(&node, 1, "a");

    let mut batch = node.batch();
    let key = Key::trusted("a");
    let level = Level::One;
    node.request(&mut batch, RequestId(2), Request::Get { key, level, at_least: None });
    node.run_and_flush(&mut batch);
    node.durable();
    assert!(ports.replies.borrow().is_empty(), "a read must not expose a non-durable write");

    fsync(&node);
    let answered: Vec<u64> = ports.replies.borrow().iter().map(|(id, _)| id.0).collect();
    assert_eq!(answered, [1, 2]);

    put(&node, 3, "a");
    assert_eq!(ports.replies.borrow().len(), 2, "the next write waits for its own entry");
}

#[test]
fn stalled_disk_sheds_load_and_times_out_waiting_clients() {
    let ports = FakePorts::default();
    let node = node(&ports, 2, 1);
    let entries = || ports.entries.borrow().len();
    fsync(&node);

    // Delivers a replica write from node 2.
    let write = |number: u64| {
        let key = Key::trusted(&number.to_string());
        let value = Some(Value::trusted("v"));
        let version = Version { timestamp: Timestamp::from_micros(number), node: NodeId(2) };
        let op = OpId { shard: 0, sequence: number };
        let record = Record { version, value };
        let body =
            KeyRequest::Write { op, again: false, key, record, sure_upto: Timestamp(0) }.into();
        deliver(&node, NodeId(2), Message { epoch: Epoch(1), body });
    };

    let timeout = NodeConfig::default().request_timeout;
    write(1);
    put(&node, 6, "b");

    // Advance in small steps, so that the node detects no pause.
    while ports.uptime.get() < 2 * timeout.0 {
        ports.uptime.set(ports.uptime.get() + timeout.0 / 4);
        node.check_for_pause();
    }
    write(2);
    let before = entries();
    assert!(before >= 2);

    // One more microsecond, and the disk counts as stalled.
    ports.uptime.set(ports.uptime.get() + 1);
    write(3);
    put(&node, 7, "a");
    assert_eq!(entries(), before, "nothing is appended");
    let failed = |id: u64, failure: Failure| (RequestId(id), Reply::Failed(failure));
    assert_eq!(ports.replies.borrow_mut().pop(), Some(failed(7, Failure::Busy)), "immediate");
    assert!(ports.replies.borrow().is_empty());

    // Clients that are already waiting must time out, and not hang for as long as the disk does.
    node.time_out_if_stalled();
    node.time_out_if_stalled();
    assert_eq!(*ports.replies.borrow(), [failed(6, Failure::Timeout)]);
    assert_eq!(node.waits_for_journal(), Some(Micros(2 * timeout.0 + 1)));

    fsync(&node);
    assert_eq!(node.waits_for_journal(), None);
    write(4);
    assert_eq!(entries(), before + 1, "writes resume");
}

#[test]
fn replies_waiting_for_one_fsync_are_sent_together() {
    let ports = FakePorts::default();
    let node = node(&ports, 1, 4);
    fsync(&node);
    let sent = ports.sent.get();

    for round in 0..3 {
        let mut batch = node.batch();
        for id in round * 20..(round + 1) * 20 {
            let key = Key::trusted(&format!("k{id}"));
            let value = Some(Value::trusted("v"));
            let put = Request::Put { key, value, level: Level::One };
            node.request(&mut batch, RequestId(id), put);
        }
        node.run_and_flush(&mut batch);
    }

    // The last entry is not durable, so no request of the last batch gets its reply.
    ports.durable.set(ports.entries.borrow().len() as u64 - 1);
    node.durable();
    assert_eq!(ports.sent.get() - sent, 1);
    assert_eq!(ports.replies.borrow().len(), 40);

    ports.durable.set(u64::MAX);
    node.durable();
    assert_eq!(ports.sent.get() - sent, 2);
    assert_eq!(ports.replies.borrow().len(), 60);
}

#[test]
fn clock_probe_of_one_shard_updates_all_shards() {
    let ports = FakePorts::always_durable();
    let node = node_with(&ports, 3, &NodeConfig { shards: 4, ..NodeConfig::default() });

    let mut answers = Vec::new();
    for (peer, Message { epoch, body }) in ports.messages.take() {
        if let Body::Shard(ShardBody::Probe { shard, sent }) = body {
            let body = ShardBody::ProbeReply { shard, sent, now: Timestamp::from_micros(1) };
            answers.push((peer, Message { epoch, body: body.into() }));
        }
    }
    assert_eq!(answers.len(), 2, "one probe per peer");

    let has_measured = || [0, 1, 2, 3].map(|shard| node.inspect(shard, Shard::has_measured_clocks));
    assert_eq!(has_measured(), [false; 4]);
    let mut batch = node.batch();
    for (peer, answer) in answers {
        node.message(&mut batch, peer, answer);
    }
    node.run_and_flush(&mut batch);
    assert_eq!(has_measured(), [true; 4]);

    // Only the first shard sends probes.
    let mut fire_probe_timer = |shard| {
        node.timer(&mut batch, Alarm::Shard(shard, ShardTimer::Probe));
        node.run_and_flush(&mut batch);
    };
    fire_probe_timer(1);
    assert!(ports.messages.borrow().is_empty());
    fire_probe_timer(0);
    assert_eq!(ports.messages.borrow().len(), 2);
}

#[test]
fn detector_report_of_unresponsive_members_reaches_every_shard() {
    let ports = FakePorts::always_durable();
    let node = node(&ports, 3, 4);

    // Runs 100 quorum reads, and returns the ids of the peers that they went to.
    let recipients_in_batches_of = |size: u64| {
        ports.messages.borrow_mut().clear();
        let mut batch = node.batch();
        for id in 0..100 {
            let key = Key::trusted(&format!("k{id}"));
            let level = Level::Quorum;
            node.request(&mut batch, RequestId(id), Request::Get { key, level, at_least: None });
            if (id + 1) % size == 0 {
                node.run_and_flush(&mut batch);
            }
        }
        ports.messages.borrow().iter().map(|(to, _)| to.0).collect::<BTreeSet<_>>()
    };
    // The union covers both single and batched requests.
    let recipients = || &recipients_in_batches_of(1) | &recipients_in_batches_of(100);
    assert_eq!(recipients(), BTreeSet::from([2, 3]));

    node.set_link_down(NodeId(2), true);
    assert_eq!(recipients(), BTreeSet::from([3]));

    node.set_link_down(NodeId(2), false);
    node.set_link_down(NodeId(3), true);
    assert_eq!(recipients(), BTreeSet::from([2]), "the latest report wins");

    node.set_link_down(NodeId(3), false);
    assert_eq!(recipients(), BTreeSet::from([2, 3]));
}

#[test]
fn holds_excludes_overwritten_versions() {
    let ports = FakePorts::always_durable();
    let node = node(&ports, 1, 3);
    for key in ["a", "b", "a", "c"] {
        put(&node, 1, key);
    }

    let entries = ports.entries.borrow();
    let records: Vec<(&[u8], Version)> = entries
        .iter()
        .filter_map(|entry| match entry {
            Entry::Record(key, record) => Some((key.as_bytes(), record.version)),
            _ => None,
        })
        .collect();
    assert_eq!(node.holds(&records), [false, true, true, true]);

    // Keys of different shards may have the same version.
    let (_, version_of_b) = records[1];
    assert_eq!(node.holds(&[(b"a", version_of_b), (b"unknown", version_of_b)]), [false, false]);
}

#[test]
fn compaction_rewrites_gc_horizon_without_purged_keys() {
    let ports = FakePorts::always_durable();
    let slot = slot_of("a", RING_SIZE);
    let purged = |time, keys: &[&str]| {
        Entry::Collected(slot, Timestamp(time), keys.iter().map(Key::trusted).collect())
    };
    let journal = [purged(5, &["{a}1"]), purged(7, &["{a}2"]), purged(7, &["{a}3"])];

    let ring = Arc::new(Ring::form(&["h1:1".to_string()], 1, RING_SIZE).unwrap());
    let recovered = Recovered::replay(journal.clone());
    let node = Node::start(NodeId(1), &NodeConfig::default(), ring, recovered, &ports);

    ports.entries.borrow_mut().clear();
    node.rewrite_live(journal);
    assert_eq!(*ports.entries.borrow(), [purged(7, &[])]);
}

#[test]
fn compacted_gc_horizon_rejects_delayed_write_after_restart() {
    let slot = slot_of("a", RING_SIZE);
    let purged = |time, key| Entry::Collected(slot, Timestamp(time), vec![Key::trusted(key)]);
    let segment = [purged(5, "{a}1"), purged(7, "{a}2")];

    let addresses = ["h1:1", "h2:1"].map(String::from);
    let ring = Arc::new(Ring::form(&addresses, 2, RING_SIZE).unwrap());
    let config = NodeConfig { max_clock_drift: Micros(0), ..NodeConfig::default() };
    let ports = FakePorts::always_durable();
    let recovered = Recovered::replay(segment.clone());
    let node = Node::start(NodeId(1), &config, ring.clone(), recovered, &ports);

    // The segment is freed, so a restart finds only what compaction has appended.
    node.rewrite_live(segment);
    let recovered = Recovered::replay(ports.entries.take());
    let restarted = Node::start(NodeId(1), &config, ring, recovered, &ports);

    // The second tombstone has deleted this value.
    let version = Version { timestamp: Timestamp(6), node: NodeId(2) };
    let write = KeyRequest::Write {
        op: OpId { shard: 0, sequence: 1 },
        again: false,
        key: Key::trusted("{a}2"),
        record: Record { version, value: Some(Value::trusted("deleted")) },
        sure_upto: Timestamp(0),
    };
    deliver(&restarted, NodeId(2), Message { epoch: Epoch(1), body: write.into() });
    assert_eq!(records(&restarted), BTreeMap::new());
}

#[test]
fn sharded_replay_matches_sorted_replay() {
    let config = NodeConfig { shards: 3, seed: 5, ..NodeConfig::default() };

    // 300 writes go to 70 keys, with versions out of order. All keys are dropped after 200 writes, and 9 of them
    // again at the end, which leaves 61.
    let key = |n: u64| Key::trusted(&format!("key{}", n % 70));
    let record = |n: u64| {
        let version = Version { timestamp: Timestamp(n * 7 % 300), node: NodeId(1) };
        Entry::Record(key(n), Record { version, value: Some(Value::trusted("v")) })
    };
    let mut entries: Vec<Entry> = (0..300).map(record).collect();
    let dropped = |n| Entry::Dropped(slot_of(key(n).as_bytes(), RING_SIZE), vec![key(n)]);
    entries.splice(200..200, (0..70).map(dropped));
    entries.extend((0..9).map(dropped));

    let ring = Arc::new(Ring::form(&["h1:1".to_string()], 1, RING_SIZE).unwrap());
    let mut sorted = Recovered::default();
    let mut sharded = Recovered::of_server(&config);
    for entry in entries {
        sorted.take(entry.clone());
        sharded.take(entry);
    }
    assert_eq!(sharded.counts(), (61, 61));
    assert_eq!(sharded.counts(), sorted.counts());

    let [from_shards, from_map] =
        [&sharded, &sorted].map(|recovered| recovered.clone().without_identity(true));
    assert_eq!(salvaged_entries(&from_shards), salvaged_entries(&from_map));

    for number in 0..3 {
        let shard = |recovered: &mut Recovered| {
            recovered.shard(config.shard(NodeId(1), number), ring.clone())
        };
        assert_eq!(shard(&mut sharded), shard(&mut sorted));
    }
}

/// Otherwise a sole member could admit a joiner, lose power, and give the same id to the next joiner, which would lock
/// out the first one permanently.
#[test]
fn ring_is_not_published_before_it_is_durable() {
    let ports = FakePorts::default();
    let node = node(&ports, 3, 2);
    ports.durable.set(u64::MAX);
    node.durable();

    // From here on, new entries are not durable.
    ports.durable.set(ports.entries.borrow().len() as u64);
    let ring = node.ring();
    node.install(Arc::new(ring.next(ring.members().clone()).unwrap()));
    assert_eq!((node.ring().epoch(), node.oldest_epoch()), (Epoch(1), Epoch(1)));

    ports.durable.set(u64::MAX);
    node.durable();
    assert_eq!((node.ring().epoch(), node.oldest_epoch()), (Epoch(2), Epoch(2)));
}

#[test]
fn evicted_node_is_not_released_before_shards_hand_over() {
    let ports = FakePorts::always_durable();
    let node = node(&ports, 3, 2);
    put(&node, 1, "only here");

    // The eviction takes two rings: a joint one, and the final one once the members have their data.
    let ring = node.ring();
    let evicted = BTreeSet::from([Change::Evict(node.id())]);
    let joint = ring.after(&evicted, false).unwrap();
    let last = Arc::new(joint.after(&BTreeSet::new(), true).unwrap());

    node.install(Arc::new(joint));
    ports.durable.set(ports.entries.borrow().len() as u64);
    node.install(last.clone());
    for other in [2, 3].map(NodeId) {
        let synced = Message { epoch: last.epoch(), body: TopologyBody::Synced.into() };
        deliver(&node, other, synced);
    }
    assert_eq!(node.oldest_epoch(), Epoch(2), "the final ring is not durable yet");
    assert!(!node.is_released(), "the handover has not started");

    ports.durable.set(u64::MAX);
    node.durable();
    assert_eq!(node.oldest_epoch(), last.epoch());
    assert!(!node.is_released(), "the handover is in progress");
}

#[test]
fn recovery_works_with_a_different_shard_count() {
    let ports = FakePorts::always_durable();
    let first = node(&ports, 1, 4);
    for n in 0..50 {
        put(&first, n, &format!("key{n}"));
    }

    let entries = ports.entries.borrow().clone();
    let ring = first.ring();
    let config = NodeConfig { shards: 3, ..NodeConfig::default() };
    let again = FakePorts::always_durable();
    let second = Node::start(NodeId(1), &config, ring, Recovered::replay(entries), &again);

    assert_eq!(records(&second), records(&first));
    assert!(matches!(again.entries.borrow()[0], Entry::Opened(Incarnation(2))));
}

/// Ids of operations, probes, pulls and eras each embed some bits of the incarnation. These values are at their limits.
#[test]
fn node_starts_and_writes_at_incarnation_bit_limits() {
    let ring = node(&FakePorts::default(), 1, 1).ring();
    for before in [1 << 16, (1 << 20) - 1, (1 << 24) - 1, u32::MAX - 1] {
        let ports = FakePorts::always_durable();
        let recovered = Recovered::replay([Entry::Opened(Incarnation(before))]);
        let node = Node::start(NodeId(1), &NodeConfig::default(), ring.clone(), recovered, &ports);

        put(&node, 1, "k");
        let entries = ports.entries.borrow();
        assert_eq!(entries[0], Entry::Opened(Incarnation(before + 1)));
        assert!(entries.iter().any(|entry| matches!(entry, Entry::Record(..))), "after {before}");
    }
}

#[test]
fn anti_entropy_request_routes_across_different_shard_counts() {
    let ports = FakePorts::always_durable();
    let node = node(&ports, 2, 4);
    let mut batch = node.batch();

    // Routes a request from the peer's shard 1, and returns how many inputs each local shard has so far.
    let mut receive = |request| {
        let body = ShardBody::SlotsRequest { shard: 1, request }.into();
        node.message(&mut batch, NodeId(2), Message { epoch: Epoch(1), body });
        batch.shards.iter().map(Vec::len).collect::<Vec<usize>>()
    };

    // Odd slots belong to local shards 1 and 3.
    assert_eq!(receive(SlotsRequest::Compare { shards: 2, pass: 1 }), [0, 1, 0, 1]);

    // Group digests address one shard, and none if they assume an earlier shard count.
    let groups =
        |part, parts| SlotsRequest::Groups { shards: 2, pass: 1, part, parts, groups: vec![] };
    assert_eq!(receive(groups(3, 4)), [0, 1, 0, 2]);
    assert_eq!(receive(groups(3, 8)), [0, 1, 0, 2]);
    assert_eq!(receive(groups(4, 4)), [0, 1, 0, 2]);
}

/// Starts anti-entropy on each shard of the first node, and delivers messages until there are none left.
fn run_anti_entropy(nodes: [&Node<&FakePorts>; 2]) {
    let mut batch = nodes[0].batch();
    for shard in 0..nodes[0].shards() {
        nodes[0].timer(&mut batch, Alarm::Shard(u16::try_from(shard).unwrap(), ShardTimer::Sync));
    }
    nodes[0].run_and_flush(&mut batch);

    loop {
        let mut count = 0;
        for (from, to) in [(nodes[0], nodes[1]), (nodes[1], nodes[0])] {
            let mut batch = to.batch();
            for (_, message) in from.ports().messages.take() {
                to.message(&mut batch, from.id(), message);
                count += 1;
            }
            to.run_and_flush(&mut batch);
        }
        if count == 0 {
            return;
        }
    }
}

#[test]
fn anti_entropy_converges_across_different_shard_counts() {
    for shards in [(1, 4), (4, 1), (3, 8), (8, 3), (4, 6), (5, 5)] {
        let all_ports = [0, 1].map(|_| FakePorts::always_durable());
        let addresses = ["h1:1".to_string(), "h2:1".to_string()];
        let ring = Arc::new(Ring::form(&addresses, 2, RING_SIZE).unwrap());

        // Each node lacks a different third of the keys.
        let start = |id: u32, shards, ports| {
            let config = NodeConfig { shards, max_clock_drift: Micros(0), ..NodeConfig::default() };
            let key = |n: u32| Key::trusted(&format!("key{n}"));
            let version = Version { timestamp: Timestamp(u64::from(id)), node: NodeId(id) };
            let record = Record { version, value: Some(Value::trusted("v")) };
            let entries = (0..900).filter(|n| n % 3 != id);
            let entries = entries.map(|n| Entry::Record(key(n), record.clone()));
            let recovered = Recovered::replay(entries);
            Node::start(NodeId(id), &config, ring.clone(), recovered, ports)
        };

        let (own_shards, other_shards) = shards;
        let one = start(1, own_shards, &all_ports[0]);
        let other = start(2, other_shards, &all_ports[1]);
        for ports in &all_ports {
            drop(ports.messages.take());
        }
        assert_eq!(one.lag().peers_to_compare, BTreeSet::from([NodeId(2)]));

        run_anti_entropy([&one, &other]);
        assert_eq!(records(&one).len(), 900, "{shards:?}");
        assert_eq!(records(&one), records(&other), "{shards:?}");
        assert!(one.lag().is_caught_up(), "{shards:?}");
    }
}

/// Without a clock high-water mark in its journal, the new member would restart with a clock behind its own records.
/// The old mark may itself be the corrupt entry.
#[test]
fn salvage_keeps_clock_ahead_of_salvaged_records() {
    let record =
        Record { version: Version { timestamp: Timestamp(70), node: NodeId(2) }, value: None };
    let records = [Entry::Record(Key::trusted("k"), record)];
    let mark = |at| Entry::ClockFloor(Timestamp(at));

    // Each case has the marks that survive in the journal, and the expected one. 71 is just above the record.
    let cases = [(vec![mark(90)], mark(90)), (vec![mark(20)], mark(71)), (vec![], mark(71))];

    for (surviving, expected) in cases {
        let corrupt = Recovered::replay(surviving.into_iter().chain(records.clone()));
        let salvaged = corrupt.without_identity(true);
        let mut written = Vec::new();
        salvaged.salvaged_entries(|entry| written.push(entry));

        assert_eq!(written[0], expected);
        assert_eq!(written[1..], records);
        assert_eq!(Recovered::replay(written), salvaged, "a restart recovers the same state");
    }

    assert_eq!(
        salvaged_entries(&Recovered::default()).len(),
        0,
        "an empty journal salvages nothing"
    );
}

/// Otherwise, with relaxed durability, a member could lose a Paxos promise and two rings could get the same epoch.
#[test]
fn ring_entries_require_fsync_in_every_durability_mode() {
    let commit = Commit::default();
    let all = Position(u64::MAX);
    let ring = Arc::new(Ring::form(&["h1:1".into()], 1, 8).unwrap());
    commit.append(&Entry::ClockFloor(Timestamp(1)));
    assert_eq!(commit.vital(), all);

    commit.append(&Entry::Ring(ring.clone()));
    commit.append(&Entry::ClockFloor(Timestamp(2)));
    assert_eq!(commit.vital(), Position(1), "later outputs wait for the ring entry");

    commit.append(&Entry::Ring(ring));
    commit.vital_synced(Position(3));
    assert_eq!(commit.vital(), Position(3));
    commit.vital_synced(Position(4));
    assert_eq!(commit.vital(), all);
}
