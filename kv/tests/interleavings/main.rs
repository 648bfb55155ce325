//! Loom tests of the node's locks, durability barrier, queues and wake-ups. Each test is exhaustive: there is no limit
//! on time, runs or preemptions.
//!
//! A test runs a few threads on a small node, with one or two shards and a ring of four slots. Its environment logs
//! every output, and checks that none depends on an entry that is not durable.

#![cfg(loom)]
#![allow(clippy::disallowed_types)]

mod barrier;
mod commit;
mod locks;
mod pauses;
mod queues;
mod rings;
mod shutdown;

use std::{
    collections::BTreeMap,
    future::poll_fn,
    ops::Deref,
    sync::{
        Arc, Mutex as StdMutex,
        atomic::{AtomicU64 as Count, Ordering::Relaxed},
    },
    time::Instant,
};

use loom::future::block_on;

use kv::{
    core::{
        env::{Counter, Entry, Reply, Request},
        message::{Body, KeyAnswer, KeyRequest, Message, ShardBody},
        quorum::Level,
        record::{Record, Version},
        ring::Ring,
        shard::{LocalOutcome, LocalRequest},
        time::{Micros, Timestamp},
        types::{Epoch, Incarnation, Key, NodeId, OpId, RequestId, Value},
    },
    node::{
        Alarm, FastPathOutcome, Node, Outbox, Ports, Position,
        config::NodeConfig,
        durability::recovery::Recovered,
        io::delivery::{Answers, Delivery, SessionRequest, Sessions},
        sync::locks::atomic::{
            AtomicU64,
            Ordering::{AcqRel, Acquire},
        },
    },
};

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
/// More entries than any test appends.
const EVERYTHING: u64 = 1_000;

/// Explores a model, and prints how many interleavings it has.
#[expect(clippy::print_stdout, reason = "test output; clippy does not treat helpers as tests")]
fn explore(name: &str, model: impl Fn() + Send + Sync + 'static) {
    let (runs, started) = (Arc::new(Count::new(0)), Instant::now());
    let mut builder = loom::model::Builder::new();
    // Environment variables must not be able to cut the exploration short.
    (builder.max_permutations, builder.max_duration) = (None, None);
    (builder.preemption_bound, builder.checkpoint_file) = (None, None);
    let counted = runs.clone();
    builder.check(move || {
        counted.fetch_add(1, Relaxed);
        model();
    });
    let (runs, seconds) = (runs.load(Relaxed), started.elapsed().as_secs_f64());
    println!("{name}: {runs} interleavings in {seconds:.1} s");
}

/// A journal whose entries become durable when a test thread advances `durable`.
struct Journal {
    entries: AtomicU64,
    durable: AtomicU64,
}

/// The test node's environment.
struct TestPorts {
    /// `None` if every entry is durable immediately.
    journal: Option<Journal>,
    /// `None` if outputs are only checked and logged. The queues have their own tests.
    delivery: Option<Delivery>,
    /// The value of both clocks, in microseconds. Visible to loom, because a thread may read it before a pause.
    clock: AtomicU64,
    log: StdMutex<Log>,
}

/// The record of a run. Hidden from loom, so that logging adds no interleavings.
#[derive(Default)]
struct Log {
    appended: u64,
    /// The journal position of each record, clock high-water mark and ring.
    records: BTreeMap<Version, u64>,
    floors: Vec<(Timestamp, u64)>,
    rings: BTreeMap<Epoch, u64>,
    notes: Vec<Counter>,
    messages: Vec<(NodeId, Message)>,
    replies: Vec<(RequestId, Reply)>,
}

struct TestNode(Node<TestPorts>);

impl Deref for TestNode {
    type Target = Node<TestPorts>;

    fn deref(&self) -> &Node<TestPorts> {
        &self.0
    }
}

/// A builder for node n1 of a cluster in which every member is a replica of every slot.
struct Setup {
    serves: bool,
    ring: Arc<Ring>,
    config: NodeConfig,
}

impl Setup {
    fn new(members: usize, shards: u16) -> Self {
        let addresses: Vec<String> = (1..=members).map(|n| format!("h{n}:1")).collect();
        let ring = Arc::new(Ring::form(&addresses, members, 4).expect("a valid ring"));
        let config = NodeConfig {
            shards,
            max_clock_drift: Micros(0),
            sync_every: Micros(0),
            ..NodeConfig::default()
        };
        Self { serves: false, ring, config }
    }

    /// Gives the node sessions and peer queues.
    fn serving(self) -> Self {
        Self { serves: true, ..self }
    }

    /// Starts a node whose journal is durable immediately.
    fn node(&self) -> Arc<TestNode> {
        self.start(None)
    }

    /// Starts a node whose journal is durable only as far as `advance_durable` sets it.
    fn slow_node(&self) -> Arc<TestNode> {
        let node =
            self.start(Some(Journal { entries: AtomicU64::new(0), durable: AtomicU64::new(0) }));
        node.make_all_durable();
        node
    }

    fn start(&self, journal: Option<Journal>) -> Arc<TestNode> {
        let delivery = self.serves.then(|| Delivery::new(ME, 8));
        let ports =
            TestPorts { journal, delivery, clock: AtomicU64::new(1), log: StdMutex::default() };
        let (ring, recovered) = (self.ring.clone(), Recovered::default());
        Arc::new(TestNode(Node::start(ME, &self.config, ring, recovered, ports)))
    }

    /// Returns a key that belongs to this shard.
    fn key(&self, shard: u16) -> Key {
        let keys = ('a'..='z').map(|letter| Key::trusted(&letter.to_string()));
        let mut of_shard =
            keys.filter(|key| self.ring.slot_of(key.as_bytes()).0 % self.config.shards == shard);
        of_shard.next().expect("26 keys and few slots")
    }

    /// Returns a ring with the same members and the next epoch.
    fn next_ring(&self) -> Arc<Ring> {
        next(&self.ring)
    }

    /// Returns the id of the first operation that a shard issues.
    fn first_op(&self, shard: u16) -> OpId {
        OpId::first_of(shard, Incarnation(1))
    }
}

fn next(ring: &Ring) -> Arc<Ring> {
    Arc::new(ring.next(ring.members().clone()).expect("a valid ring"))
}

fn put(key: &Key, level: Level) -> Request {
    Request::Put { key: key.clone(), value: Some(Value::trusted("v")), level }
}

fn get(key: &Key, level: Level) -> Request {
    Request::Get { key: key.clone(), level, at_least: None }
}

impl TestNode {
    fn sessions(&self) -> &Sessions {
        &self.ports().delivery.as_ref().expect("a node that serves").sessions
    }

    fn submit_request(&self, id: u64, request: Request) {
        let mut batch = self.batch();
        self.request(&mut batch, RequestId(id), request);
        self.run_and_flush(&mut batch);
    }

    /// Runs a put of `value`, or a get, as a session does: on the fast path if possible, and otherwise in a batch.
    fn submit_local(&self, id: u64, key: &Key, value: Option<&[u8]>) {
        let (slot, level) = (self.locate(key).0, Level::One);
        let request = LocalRequest { slot, key: key.as_bytes(), value, level };
        let (mut outbox, mut is_run, mut immediate_reply) = (Outbox::default(), false, None);
        self.run_local(
            (self.era(), &[request]),
            |_| RequestId(id),
            &mut outbox,
            |_, outcome| {
                is_run = true;
                immediate_reply = match outcome {
                    FastPathOutcome::Held => None,
                    FastPathOutcome::Done(LocalOutcome::Written(version)) => {
                        Some(Reply::Written(version))
                    }
                    FastPathOutcome::Done(LocalOutcome::Found(found)) => {
                        Some(Reply::Found(found.map(|value| {
                            // Each test writes only one value.
                            let version = self.log(|log| log.records.keys().next().copied());
                            let value = Some(Value::trusted(value));
                            Record { version: version.expect("it was written"), value }
                        })))
                    }
                };
                true
            },
        );
        // Send the immediate reply through the outbox, so that it is checked like any other output.
        outbox.replies.extend(immediate_reply.map(|reply| (RequestId(id), reply)));
        self.flush(&mut outbox);
        if !is_run {
            self.submit_request(id, value.map_or(get(key, level), |_| put(key, level)));
        }
    }

    fn receive(&self, epoch: u64, body: impl Into<Body>) {
        let mut batch = self.batch();
        self.message(&mut batch, PEER, Message { epoch: Epoch(epoch), body: body.into() });
        self.run_and_flush(&mut batch);
    }

    /// Makes the entries up to `upto` durable.
    fn advance_durable(&self, upto: u64) {
        self.journal().durable.fetch_max(upto, AcqRel);
        self.durable();
    }

    /// Makes all entries appended so far durable.
    fn make_all_durable(&self) {
        self.advance_durable(self.journal().entries.load(Acquire));
    }

    fn journal(&self) -> &Journal {
        self.ports().journal.as_ref().expect("a slow node")
    }

    fn log<T>(&self, read: impl FnOnce(&Log) -> T) -> T {
        read(&self.ports().log.lock().unwrap())
    }

    /// Returns the ids of the requests that got a reply, in ascending order.
    fn answered(&self) -> Vec<u64> {
        let mut ids: Vec<u64> = self.log(|log| log.replies.iter().map(|(id, _)| id.0).collect());
        ids.sort_unstable();
        ids
    }
}

impl Log {
    /// Panics if an output depends on something that is not durable: a record, a ring, or a version that the clock
    /// could issue again. A record may be replicated before it is durable.
    fn check(&self, Position(durable): Position, outbox: &Outbox) {
        let check_issued = |version: Version| {
            if version.node == ME {
                let is_below =
                    |(floor, at): &(Timestamp, u64)| version.timestamp < *floor && *at <= durable;
                assert!(
                    self.floors.iter().any(is_below),
                    "sent a version above the durable clock high-water mark"
                );
            }
        };
        let check_version = |version: Version| {
            if let Some(at) = self.records.get(&version) {
                assert!(*at <= durable, "sent record {at}, but only {durable} are durable");
            }
            check_issued(version);
        };
        let check_record = |record: &Record| check_version(record.version);
        for (_, reply) in &outbox.replies {
            match reply {
                Reply::Written(version) => check_version(*version),
                Reply::Found(Some(record)) => check_record(record),
                Reply::Found(None) | Reply::Listed(..) | Reply::Failed(_) => {}
            }
        }
        for (_, message) in &outbox.messages {
            if let Some(at) = self.rings.get(&message.epoch) {
                assert!(*at <= durable, "sent the epoch of a ring that is not durable");
            }
            match &message.body {
                Body::KeyRequest(KeyRequest::Write { record, .. }) => check_issued(record.version),
                Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Found {
                    record: Some(record),
                    ..
                })) => check_record(record),
                Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Written {
                    newer: Some(version),
                    ..
                })) => check_version(*version),
                Body::KeyRequest(KeyRequest::Read { .. })
                | Body::Shard(_)
                | Body::Topology(_)
                | Body::Gossip(_) => {}
            }
        }
    }
}

impl Ports for TestPorts {
    type Lock<T> = kv::node::sync::locks::Mutex<T>;

    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.clock.load(Acquire))
    }

    fn uptime(&self) -> Micros {
        Micros(self.clock.load(Acquire))
    }

    fn set_timer(&self, _alarm: Alarm, _after: Micros) {}

    fn append(&self, entry: Entry) -> Position {
        let counted = self.journal.as_ref().map(|journal| journal.entries.fetch_add(1, AcqRel) + 1);
        let mut log = self.log.lock().unwrap();
        log.appended += 1;
        let at = counted.unwrap_or(log.appended);
        match entry {
            Entry::Record(_, record) => drop(log.records.insert(record.version, at)),
            Entry::ClockFloor(floor) => log.floors.push((floor, at)),
            Entry::Ring(ring) => drop(log.rings.insert(ring.epoch(), at)),
            Entry::Opened(_)
            | Entry::Member(_)
            | Entry::Acceptor(..)
            | Entry::Dropped(..)
            | Entry::Collected(..)
            | Entry::Hint(..)
            | Entry::HintsOver(..) => {}
        }
        Position(at)
    }

    fn durable(&self) -> Position {
        let all = Position(u64::MAX);
        self.journal.as_ref().map_or(all, |journal| Position(journal.durable.load(Acquire)))
    }

    fn note(&self, note: Counter) {
        self.log.lock().unwrap().notes.push(note);
    }

    fn adopted(&self, ring: &Arc<Ring>) {
        if let Some(delivery) = &self.delivery {
            delivery.directory.adopt(ring);
        }
    }

    fn send(&self, outbox: &mut Outbox) {
        // Read before locking the log: loom must not switch threads under a lock that it cannot see.
        let durable = self.durable();
        let mut log = self.log.lock().unwrap();
        log.check(durable, outbox);
        log.messages.extend(outbox.messages.iter().cloned());
        log.replies.extend(outbox.replies.iter().cloned());
        drop(log);
        match &self.delivery {
            Some(delivery) => delivery.send(outbox),
            None => {
                outbox.messages.clear();
                outbox.replies.clear();
            }
        }
    }
}

/// A model of a server's session: it sends requests, and waits until it is signaled to finish and has all replies.
struct Session {
    number: u32,
    answers: Arc<Answers>,
    received: Vec<(u32, Reply)>,
    is_closing: bool,
}

impl Session {
    fn open(node: &TestNode) -> Self {
        let (number, answers) = node.sessions().open(8);
        Self { number, answers, received: Vec::new(), is_closing: false }
    }

    fn submit_request(&self, node: &TestNode, sequence: u32, request: Request) {
        node.submit_request(SessionRequest { session: self.number, sequence }.id().0, request);
    }

    /// Waits for replies or for the signal to finish.
    fn wait(&mut self) {
        let mut taken = Vec::new();
        let open = block_on(poll_fn(|cx| self.answers.poll_take(cx, &mut taken)));
        assert!(open || !self.is_closing, "close reported twice");
        self.is_closing |= !open;
        self.received.append(&mut taken);
    }

    /// Runs until the session is signaled to finish and has received `answers` replies.
    fn serve(mut self, node: &TestNode, answers: usize) -> Vec<u32> {
        while !self.is_closing || self.received.len() < answers {
            self.wait();
        }
        node.sessions().close(self.number);
        self.received.iter().map(|(sequence, _)| *sequence).collect()
    }
}
