//! A small node, with one or two shards and a ring of four slots.

use std::{future::poll_fn, ops::Deref, sync::Arc};

use loom::{
    future::block_on,
    sync::atomic::{
        AtomicU64,
        Ordering::{AcqRel, Acquire},
    },
};

use super::{
    log::Log,
    ports::{Journal, TestPorts},
};
use crate::{ME, PEER};
use kv::{
    core::{
        env::{Reply, Request},
        message::{Body, Message},
        quorum::Level,
        record::Record,
        ring::Ring,
        shard::{LocalOutcome, LocalRequest},
        time::Micros,
        types::{Epoch, Incarnation, Key, NodeId, OpId, RequestId, Value},
    },
    node::{
        Batch, Era, FastPathOutcome, Node, Outbox,
        config::NodeConfig,
        durability::recovery::Recovered,
        io::delivery::{Answers, Delivery, SessionRequest, Sessions},
    },
    server::shared::journal::ReleasePolicy,
};

/// The era of a node that has started once, and has not been paused.
pub const FIRST_ERA: Era = Era(1 << 32);

pub struct TestNode(Node<TestPorts>);

impl Deref for TestNode {
    type Target = Node<TestPorts>;

    fn deref(&self) -> &Node<TestPorts> {
        &self.0
    }
}

/// A builder for node n1 of a cluster in which every member is a replica of every slot.
pub struct Setup {
    serves: bool,
    pub ring: Arc<Ring>,
    pub config: NodeConfig,
    /// How far the wall clock of a node that starts is ahead, in microseconds.
    pub wall_clock_error: u64,
}

impl Setup {
    pub fn new(members: usize, shards: u16) -> Self {
        let addresses: Vec<String> = (1..=members).map(|n| format!("h{n}:1")).collect();
        let ring = Arc::new(Ring::form(&addresses, members, 4).expect("a valid ring"));
        let config = NodeConfig {
            shards,
            max_clock_drift: Micros(0),
            sync_every: Micros(0),
            ..NodeConfig::default()
        };
        Self { serves: false, ring, config, wall_clock_error: 0 }
    }

    /// Gives the node sessions and peer queues.
    pub fn serving(self) -> Self {
        Self { serves: true, ..self }
    }

    /// Starts a node whose journal is durable immediately.
    pub fn node(&self) -> Arc<TestNode> {
        self.start(ME, Journal::Production(ReleasePolicy::InMemory))
    }

    /// Starts a node whose journal is durable only as far as `advance_durable` sets it.
    pub fn slow_node(&self) -> Arc<TestNode> {
        let node = self
            .start(ME, Journal::Counted { entries: AtomicU64::new(0), durable: AtomicU64::new(0) });
        node.make_all_durable();
        node
    }

    pub fn start(&self, id: NodeId, journal: Journal) -> Arc<TestNode> {
        let mut ports = TestPorts::new(id, journal, self.serves.then(|| Delivery::new(id, 8)));
        ports.wall_clock_error = self.wall_clock_error;
        let ring = self.ring.clone();
        let recovered = Recovered::default();
        Arc::new(TestNode(Node::start(id, &self.config, ring, recovered, ports)))
    }

    /// Returns a key that belongs to this shard.
    pub fn key(&self, shard: u16) -> Key {
        let keys = ('a'..='z').map(|letter| Key::trusted(&letter.to_string()));
        let mut of_shard =
            keys.filter(|key| self.ring.slot_of(key.as_bytes()).0 % self.config.shards == shard);
        of_shard.next().expect("26 keys and few slots")
    }

    /// Returns a ring with the same members and the next epoch.
    pub fn next_ring(&self) -> Arc<Ring> {
        next(&self.ring)
    }

    /// Returns the id of the first operation that a shard issues.
    pub fn first_op(&self, shard: u16) -> OpId {
        OpId::first_of(shard, Incarnation(1))
    }
}

pub fn next(ring: &Ring) -> Arc<Ring> {
    Arc::new(ring.next(ring.members().clone()).expect("a valid ring"))
}

pub fn put(key: &Key, level: Level) -> Request {
    Request::Put { key: key.clone(), value: Some(Value::trusted("v")), level }
}

pub fn get(key: &Key, level: Level) -> Request {
    Request::Get { key: key.clone(), level, at_least: None }
}

impl TestNode {
    pub fn sessions(&self) -> &Sessions {
        &self.ports().delivery.as_ref().expect("a node that serves").sessions
    }

    pub fn submit_request(&self, id: u64, request: Request) {
        self.submit(|batch| self.request(batch, RequestId(id), request));
    }

    /// Runs the inputs of a connection that is as old as the node.
    pub fn submit(&self, add: impl FnOnce(&mut Batch)) {
        let mut batch = self.batch();
        batch.set_era(FIRST_ERA);
        add(&mut batch);
        self.run_and_flush(&mut batch);
    }

    /// Fires the timers that are due, and returns whether there were any.
    pub fn fire_timers(&self) -> bool {
        let due = self.ports().take_due();
        for alarm in due.iter() {
            self.submit(|batch| self.timer(batch, *alarm));
        }
        !due.is_empty()
    }

    /// Runs a put of `value`, or a get, as a session does: on the fast path if possible, and otherwise in a batch.
    pub fn submit_local(&self, id: u64, key: &Key, value: Option<&[u8]>) {
        let slot = self.locate(key).0;
        let level = Level::One;
        let request = LocalRequest { slot, key: key.as_bytes(), value, level };
        let mut outbox = Outbox::default();
        let mut is_run = false;
        let mut immediate_reply = None;
        self.run_local(
            (FIRST_ERA, &[request]),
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
                            // The shard is locked, so this is the record that was read.
                            let version = self.log(|log| log.newest.get(key).copied());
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

    pub fn receive(&self, epoch: u64, body: impl Into<Body>) {
        let mut batch = self.batch();
        self.message(&mut batch, PEER, Message { epoch: Epoch(epoch), body: body.into() });
        self.run_and_flush(&mut batch);
    }

    /// Makes the entries up to `upto` durable.
    pub fn advance_durable(&self, upto: u64) {
        self.counters().1.fetch_max(upto, AcqRel);
        self.durable();
    }

    /// Makes all entries appended so far durable.
    pub fn make_all_durable(&self) {
        self.advance_durable(self.counters().0.load(Acquire));
    }

    fn counters(&self) -> (&AtomicU64, &AtomicU64) {
        let Journal::Counted { entries, durable } = &self.ports().journal else {
            panic!("not a slow node")
        };
        (entries, durable)
    }

    pub fn log<T>(&self, read: impl FnOnce(&Log) -> T) -> T {
        read(&self.ports().log())
    }

    /// Returns the ids of the requests that got a reply, in ascending order.
    pub fn answered(&self) -> Vec<u64> {
        let mut ids: Vec<u64> = self.log(|log| log.replies.iter().map(|(id, _)| id.0).collect());
        ids.sort_unstable();
        ids
    }
}

/// A model of a server's session: it sends requests, and waits until it is signaled to finish and has all replies.
pub struct Session {
    pub number: u32,
    pub answers: Arc<Answers>,
    pub received: Vec<(u32, Reply)>,
    pub is_closing: bool,
}

impl Session {
    pub fn open(node: &TestNode) -> Self {
        let (number, answers) = node.sessions().open(8);
        Self { number, answers, received: Vec::new(), is_closing: false }
    }

    pub fn submit_request(&self, node: &TestNode, sequence: u32, request: Request) {
        node.submit_request(SessionRequest { session: self.number, sequence }.id().0, request);
    }

    /// Waits for replies or for the signal to finish.
    pub fn wait(&mut self) {
        let mut taken = Vec::new();
        let open = block_on(poll_fn(|cx| self.answers.poll_take(cx, &mut taken)));
        assert!(open || !self.is_closing, "close reported twice");
        self.is_closing |= !open;
        self.received.append(&mut taken);
    }

    /// Runs until the session is signaled to finish and has received `answers` replies.
    pub fn serve(mut self, node: &TestNode, answers: usize) -> Vec<u32> {
        while !self.is_closing || self.received.len() < answers {
            self.wait();
        }
        node.sessions().close(self.number);
        self.received.iter().map(|(sequence, _)| *sequence).collect()
    }
}
