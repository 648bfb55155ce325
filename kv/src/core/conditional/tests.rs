//! Tests of three register machines. The test decides when each message is delivered, and when each write ends.

use std::{collections::BTreeMap, mem, sync::Arc};

use super::{reclaim::MAX_IDLE_CONTENT_BYTES, *};
use crate::core::{
    env::{Clock, Reply, Request},
    record::{Record, Version},
    ring::{RING_SIZE, Ring},
    time::{ClockError, Deadline, Micros, Timestamp},
    types::{Epoch, Incarnation, Key, NodeId, RequestId, Slot, Value},
};

const TICK: Micros = Micros::from_millis(20);
const GC_GRACE: Micros = Micros::from_millis(60_000);

/// A test environment that records the effects of a step.
#[derive(Default)]
struct Effects {
    uptime: u64,
    sent: Vec<(NodeId, RegisterMessage)>,
    requests: Vec<(RequestId, Request)>,
    replies: Vec<Reply>,
}

impl Clock for Effects {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(10 * GC_GRACE.0 + self.uptime)
    }

    fn uptime(&self) -> Micros {
        Micros(self.uptime)
    }
}

impl RegisterEnv for Effects {
    fn check_clock(&mut self) -> Result<(), ClockError> {
        Ok(())
    }

    fn horizon(&self, _slot: Slot) -> Timestamp {
        Timestamp(0)
    }

    fn set_tick(&mut self, _after: Micros) {}

    fn send_register(&mut self, to: NodeId, message: RegisterMessage) {
        self.sent.push((to, message));
    }

    fn persist_register(&mut self, _slot: Slot, _register: Option<&Register>) {}

    fn request(&mut self, id: RequestId, _slot: Slot, request: Request) {
        self.requests.push((id, request));
    }

    fn answer(&mut self, _id: RequestId, reply: Reply) {
        self.replies.push(reply);
    }

    fn registers_synced(&mut self, _epoch: Epoch) {}
}

/// A proposer's write that no majority has stored yet.
struct WriteInFlight {
    proposer: NodeId,
    id: RequestId,
    key: Key,
    record: Record,
}

/// Three members that replicate every slot. One map stands for their shards.
struct Cluster {
    machines: BTreeMap<NodeId, Registers>,
    /// The replicas of the key `k`, starting with its proposer.
    replicas: [NodeId; 3],
    effects: Effects,
    /// Undelivered messages: sender, receiver, message.
    waiting: Vec<(NodeId, NodeId, RegisterMessage)>,
    /// Oldest first.
    writes: Vec<WriteInFlight>,
    /// The records that a majority has stored.
    stored: BTreeMap<Key, Record>,
}

impl Cluster {
    fn new() -> Self {
        let addresses = ["a:1", "b:1", "c:1"].map(String::from);
        let ring = Ring::form(&addresses, 3, RING_SIZE).unwrap().with_conditional_writes();
        let ring = Arc::new(ring);
        let replicas: [NodeId; 3] = ring.owners(ring.slot_of("k")).all().try_into().unwrap();

        let machine = |node| {
            let config = RegisterConfig {
                node,
                incarnation: Incarnation(1),
                request_timeout: Micros::from_millis(1_000),
                tick_every: TICK,
                gc_grace: GC_GRACE,
                write_lifetime: Micros::from_millis(3_000),
                max_in_flight: 16,
            };
            (node, Registers::new(config, ring.clone(), BTreeMap::new()))
        };

        Self {
            machines: replicas.map(machine).into(),
            replicas,
            effects: Effects::default(),
            waiting: Vec::new(),
            writes: Vec::new(),
            stored: BTreeMap::new(),
        }
    }

    /// Handles an input. Reads end at once, whereas messages and writes are queued.
    fn step(&mut self, node: NodeId, input: RegisterInput) {
        self.machines.get_mut(&node).unwrap().handle(input, &mut self.effects);
        for (to, message) in mem::take(&mut self.effects.sent) {
            self.waiting.push((node, to, message));
        }

        for (id, request) in mem::take(&mut self.effects.requests) {
            if let Request::Restore { key, record, .. } = request {
                self.writes.push(WriteInFlight { proposer: node, id, key, record });
            } else {
                let found = Reply::Found(self.stored.get(request.key()).cloned());
                self.step(node, RegisterInput::Reply(id, found));
            }
        }
    }

    fn increment(&mut self, coordinator: NodeId, key: &str) {
        let operations = [Operation::Increment(1)].into();
        let command = Command { key: Key::trusted(key), operations, mode: Mode::Value };
        self.step(coordinator, RegisterInput::Command(RequestId(1), command));
    }

    fn deliver_all(&mut self) {
        while !self.waiting.is_empty() {
            let (from, to, message) = self.waiting.remove(0);
            self.step(to, RegisterInput::Message(from, message));
        }
    }

    /// Stores the oldest write in flight on a majority.
    fn complete_write(&mut self) {
        let WriteInFlight { proposer, id, key, record } = self.writes.remove(0);
        let written = Reply::Written(record.version);

        let newest = self.stored.remove(&key).into_iter().fold(record, Record::merge);
        self.stored.insert(key, newest);
        self.step(proposer, RegisterInput::Reply(id, written));
    }

    /// Delivers messages and completes writes until none is left.
    fn settle(&mut self) {
        self.deliver_all();
        while !self.writes.is_empty() {
            self.complete_write();
            self.deliver_all();
        }
    }

    /// Returns the number of commands that have succeeded.
    fn acknowledged(&self) -> usize {
        self.effects.replies.iter().filter(|reply| matches!(reply, Reply::Found(_))).count()
    }

    /// Returns the value that a quorum read finds.
    fn value(&self, key: &str) -> Option<String> {
        let record = self.stored.get(&Key::trusted(key))?;
        record.value.as_ref().map(|value| value.text().into_owned())
    }
}

/// The first result of a key is dated half a grace period back, and is older than that by the next round.
#[test]
fn pending_result_of_a_new_key_stays_for_the_next_round() {
    let mut cluster = Cluster::new();
    let [_, first, second] = cluster.replicas;
    cluster.increment(first, "k");
    cluster.deliver_all();

    // The first result is chosen, but its write is still in flight.
    cluster.effects.uptime += 1_000;
    cluster.increment(second, "k");
    cluster.settle();

    assert_eq!(cluster.acknowledged(), 2);
    assert_eq!(cluster.value("k").as_deref(), Some("2"));
}

#[test]
fn pending_result_stays_when_only_its_predecessor_is_written() {
    let mut cluster = Cluster::new();
    let [proposer, first, second] = cluster.replicas;
    for coordinator in [first, second] {
        cluster.increment(coordinator, "k");
        cluster.deliver_all();
    }

    // A majority stores 1, while the write of 2 stays in flight.
    cluster.complete_write();
    cluster.deliver_all();

    // A round for another key of the slot drops the results that are written. The next read of `k` finds only 1.
    cluster.increment(first, "{k}other");
    cluster.deliver_all();
    cluster.increment(proposer, "k");
    cluster.settle();

    assert_eq!(cluster.acknowledged(), 4);
    assert_eq!(cluster.value("k").as_deref(), Some("3"));
}

#[test]
fn duplicate_answer_does_not_complete_the_next_batch() {
    let mut cluster = Cluster::new();
    let [_, coordinator, _] = cluster.replicas;
    cluster.increment(coordinator, "k");
    cluster.deliver_all();
    cluster.complete_write();
    let duplicate = cluster.waiting.clone();
    cluster.deliver_all();

    // The next batch is lost, and the answer to the first one arrives again.
    cluster.increment(coordinator, "k");
    cluster.waiting = duplicate;
    cluster.deliver_all();

    // The coordinator resends a batch that has no answer.
    for _ in 0..20 {
        cluster.effects.uptime += TICK.0;
        cluster.step(coordinator, RegisterInput::Tick);
        cluster.settle();
    }

    assert_eq!(cluster.acknowledged(), 2);
    assert_eq!(cluster.value("k").as_deref(), Some("2"));
}

#[test]
fn large_results_are_released_once_the_registers_are_large() {
    const VALUE_BYTES: usize = 256 * 1024;
    let mut cluster = Cluster::new();
    let value = Some(Value::trusted(&"v".repeat(VALUE_BYTES)));
    let record = Record { version: Version::first_step(cluster.effects.now()), value };
    let expiry = Ttl::At(Deadline::MAX_MS.try_into().unwrap());

    let keys = 2 * MAX_IDLE_CONTENT_BYTES / VALUE_BYTES;
    for number in 0..keys {
        let key = Key::trusted(&format!("k{number}"));
        cluster.stored.insert(key.clone(), record.clone());
        let operations = [Operation::Expire(expiry, TtlCondition::default())].into();
        let command = Command { key, operations, mode: Mode::Presence };
        cluster.step(cluster.replicas[0], RegisterInput::Command(RequestId(1), command));
        cluster.settle();
    }

    assert_eq!(cluster.acknowledged(), keys);
    let has_expiry = |record: &Record| record.value.as_ref().and_then(Value::deadline).is_some();
    assert!(cluster.stored.values().all(has_expiry));

    // The first results cost no further round, and stay.
    let expected = MAX_IDLE_CONTENT_BYTES - VALUE_BYTES..=MAX_IDLE_CONTENT_BYTES;
    for machine in cluster.machines.values() {
        let bytes = machine.content_bytes();
        assert!(expected.contains(&bytes), "the registers hold {bytes} bytes");
    }
}
