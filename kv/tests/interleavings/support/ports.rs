//! The environment of a node under loom. It logs every output, and checks it against the journal.

use std::sync::{Arc, Mutex, MutexGuard};

use loom::sync::atomic::{
    AtomicU64,
    Ordering::{AcqRel, Acquire},
};

use super::log::{Durable, Log};
use kv::{
    core::{
        env::{Counter, Entry},
        message::Body,
        ring::Ring,
        time::{Micros, Timestamp},
        types::NodeId,
    },
    node::{Alarm, Outbox, Pause, Ports, Position, io::delivery::Delivery},
    server::shared::journal::ReleasePolicy,
};

pub enum Journal {
    /// The server's commit buffer and durability modes.
    Production(ReleasePolicy),
    /// Two counters, which leave few enough interleavings for three threads. A test thread advances `durable`.
    Counted { entries: AtomicU64, durable: AtomicU64 },
}

pub struct TestPorts {
    id: NodeId,
    pub journal: Journal,
    /// `None` if outputs are only checked and logged. The queues have their own tests.
    pub delivery: Option<Delivery>,
    /// The value of both clocks, in microseconds. Visible to loom, because a thread may read it before a pause.
    pub clock: AtomicU64,
    /// How far the wall clock is ahead of that, in microseconds.
    pub wall_clock_error: u64,
    /// Makes loom order the arming of a timer without a delay against the thread that fires it.
    timer_order: AtomicU64,
    log: Mutex<Log>,
}

impl TestPorts {
    pub fn new(id: NodeId, journal: Journal, delivery: Option<Delivery>) -> Self {
        let clock = AtomicU64::new(1);
        let timer_order = AtomicU64::new(0);
        Self {
            id,
            journal,
            delivery,
            clock,
            wall_clock_error: 0,
            timer_order,
            log: Mutex::default(),
        }
    }

    /// The caller must use none of loom's types meanwhile: loom must not switch threads under a lock that it cannot see.
    pub fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap()
    }

    /// Removes the timers that are due.
    pub fn take_due(&self) -> Vec<Alarm> {
        self.timer_order.fetch_add(1, AcqRel);
        let log = &mut *self.log();
        log.timers.extract_if(.., |(at, _)| *at <= log.elapsed).map(|(_, alarm)| alarm).collect()
    }

    /// Returns the entries on which an output may depend, judging by the disk and not by the code under test.
    fn on_disk(&self) -> Durable {
        let fsynced = self.log().fsynced;
        match &self.journal {
            Journal::Counted { durable, .. } => Durable::all(durable.load(Acquire)),
            Journal::Production(ReleasePolicy::InMemory) => Durable::all(u64::MAX),
            Journal::Production(ReleasePolicy::AllEntries(_)) => Durable::all(fsynced),
            Journal::Production(ReleasePolicy::VitalEntries(_)) => {
                Durable { vital: fsynced, data: u64::MAX }
            }
        }
    }
}

impl Ports for TestPorts {
    type Lock<T> = kv::node::sync::locks::Mutex<T>;

    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.clock.load(Acquire) + self.wall_clock_error)
    }

    fn uptime(&self) -> Micros {
        Micros(self.clock.load(Acquire))
    }

    fn set_timer(&self, alarm: Alarm, after: Micros) {
        if after == Micros(0) {
            self.timer_order.fetch_add(1, AcqRel);
        }
        let log = &mut *self.log();
        log.timers.push((log.elapsed + after.0, alarm));
    }

    fn defers_batches(&self) -> bool {
        true
    }

    fn append(&self, entry: Entry) -> Position {
        let position = match &self.journal {
            Journal::Counted { entries, .. } => Some(entries.fetch_add(1, AcqRel) + 1),
            Journal::Production(policy) => policy.commit().map(|commit| commit.append(&entry).0),
        };
        self.log().append(position, entry);
        Position(position.unwrap_or(0))
    }

    fn durable(&self) -> Position {
        match &self.journal {
            Journal::Counted { durable, .. } => Position(durable.load(Acquire)),
            Journal::Production(policy) => policy.durable(),
        }
    }

    fn note(&self, note: Counter) {
        self.log().notes.push(note);
    }

    fn adopted(&self, ring: &Arc<Ring>) {
        if let Some(delivery) = &self.delivery {
            delivery.directory.adopt(ring);
        }
        let mut log = self.log();
        log.adopted = log.adopted.max(ring.epoch());
    }

    fn paused(&self, _: Pause) {
        self.log().pauses += 1;
    }

    fn send(&self, outbox: &mut Outbox) {
        let durable = self.on_disk();
        let mut log = self.log();
        for (_, message) in &outbox.messages {
            let has_link =
                message.epoch <= log.adopted || matches!(message.body, Body::Topology(_));
            assert!(has_link, "used a ring before its members had links");
        }
        log.send(self.id, durable, outbox);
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
