//! A node with the server's journal and default settings, its peer if it has one, and the invariants of any run.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    sync::Arc,
};

use loom::sync::atomic::{AtomicU64, Ordering::AcqRel};

use super::ports::Journal;
use crate::{ME, PEER, Setup, TestNode};
use kv::{
    core::{
        conditional::{RegisterBody, RegisterMessage},
        env::{Entry, Reply},
        message::{Body, KeyRequest, Message},
        ring::Ring,
        time::Timestamp,
        types::{Incarnation, Slot},
    },
    journal::format::Pending,
    node::{
        config::NodeConfig,
        durability::{
            group_commit::{Taken, Wait},
            recovery::Recovered,
        },
    },
    server::shared::journal::{ReleasePolicy, complete_write},
};

/// Shorter than the gap between two clock checks that counts as a stall.
pub const TICK_US: u64 = 400_000;
/// The increment of the node id in a version for each conditional write.
const VERSION_STEP: u32 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Durability {
    InMemory,
    Always,
    /// `interval` and `none`, which differ only in when an fsync is due.
    Relaxed,
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub has_peer: bool,
    pub durability: Durability,
    /// If not, the next ring enables them.
    pub has_conditional_writes: bool,
}

pub struct Cluster {
    pub settings: Settings,
    pub setup: Setup,
    pub node: Arc<TestNode>,
    pub peer: Option<Arc<TestNode>>,
    /// The newest ring that has been prepared.
    pub last_ring: RefCell<Arc<Ring>>,
    /// The requests of the node's clients have the ids from 1 to this.
    requests: Cell<u64>,
    /// The requests that increment one key.
    pub increments: RefCell<BTreeSet<u64>>,
    /// The increments of that key by the peer's clients.
    pub peer_increments: Cell<u32>,
    /// The times at which the node made the batches that it has submitted to the peer.
    submissions: RefCell<BTreeSet<Timestamp>>,
    /// Whether something happens that may make requests fail.
    pub is_disrupted: Cell<bool>,
    /// The end of the first pause.
    pub resumed_at: Cell<Option<Timestamp>>,
    /// Lets loom run another thread while an fsync is in progress.
    pub disk: AtomicU64,
}

impl Cluster {
    pub fn start(settings: Settings) -> Self {
        let mut setup = Setup::new(1 + usize::from(settings.has_peer), 2);
        setup.config = NodeConfig { shards: 2, ..NodeConfig::default() };
        if settings.has_conditional_writes {
            setup.ring = Arc::new(Ring::clone(&setup.ring).with_conditional_writes());
        }
        let policy = match settings.durability {
            Durability::InMemory => ReleasePolicy::InMemory,
            Durability::Always => ReleasePolicy::AllEntries(Arc::default()),
            Durability::Relaxed => ReleasePolicy::VitalEntries(Arc::default()),
        };
        let in_memory = Journal::Production(ReleasePolicy::InMemory);
        let cluster = Self {
            settings,
            node: setup.start(ME, Journal::Production(policy)),
            peer: settings.has_peer.then(|| setup.start(PEER, in_memory)),
            last_ring: RefCell::new(setup.ring.clone()),
            setup,
            requests: Cell::new(0),
            increments: RefCell::default(),
            peer_increments: Cell::new(0),
            submissions: RefCell::default(),
            is_disrupted: Cell::new(false),
            resumed_at: Cell::new(None),
            disk: AtomicU64::new(0),
        };
        cluster.settle();
        cluster
    }

    /// Returns the id of a new request, which must get exactly one reply.
    pub fn next_id(&self) -> u64 {
        self.requests.set(self.requests.get() + 1);
        self.requests.get()
    }

    /// Runs one turn of the journal writer. Returns whether it found entries.
    pub fn write_journal(&self) -> bool {
        let ports = self.node.ports();
        let Journal::Production(policy) = &ports.journal else { unreachable!() };
        let Some(commit) = policy.commit() else { return false };
        let Taken::Upto(position) = commit.take(&mut Pending::default(), Wait::Not) else {
            return false;
        };
        let fsync = || {
            self.disk.fetch_add(1, AcqRel);
            ports.log().fsynced = position.0;
            Ok::<(), ()>(())
        };
        let is_due = self.settings.durability == Durability::Always;
        complete_write(commit, position, is_due, fsync, || self.node.durable()).is_ok()
    }

    /// Delivers the node's messages to its peer, and returns the messages that the peer has sent.
    pub fn exchange(&self) -> Vec<Message> {
        let Some(peer) = &self.peer else { return Vec::new() };
        let sent = std::mem::take(&mut self.node.ports().log().messages);
        for message in sent.iter().filter_map(|(_, it)| RegisterMessage::decode(it)) {
            if let RegisterBody::Submit(_, batch) = message.body {
                self.submissions.borrow_mut().insert(batch.id);
            }
        }

        if !sent.is_empty() {
            peer.submit(|batch| {
                for (_, it) in sent {
                    peer.message(batch, ME, it);
                }
            });
        }
        while peer.fire_timers() {}
        peer.ports().log().messages.drain(..).map(|(_, message)| message).collect()
    }

    /// Delivers the peer's messages to the node. Returns whether there were any.
    pub fn receive(&self, messages: Vec<Message>) -> bool {
        if messages.is_empty() {
            return false;
        }
        self.node.submit(|batch| {
            for message in messages {
                if let Body::KeyRequest(KeyRequest::Write { op, record, .. }) = &message.body {
                    self.node.ports().log().received.insert(*op, record.version);
                }
                self.node.message(batch, PEER, message);
            }
        });
        true
    }

    /// Runs everything that needs no time to pass.
    pub fn settle(&self) {
        while self.node.fire_timers() | self.write_journal() | self.receive(self.exchange()) {}
    }

    /// Lets [`TICK_US`] pass, without firing timers.
    pub fn tick(&self) {
        for node in [&self.node].into_iter().chain(&self.peer) {
            node.ports().clock.fetch_add(TICK_US, AcqRel);
            node.ports().log().elapsed += TICK_US;
            node.check_for_pause();
        }
    }

    /// Checks the invariants, once the threads have ended.
    pub fn check(&self) {
        let node = &self.node;
        let is_armed = |alarm| node.log(|log| log.timers.iter().any(|(_, it)| *it == alarm));
        // Also before settling, because later inputs would pick up what is stranded, and supersede a wrong entry.
        node.assert_at_rest(is_armed);
        self.check_recovery();
        self.settle();
        let requests: Vec<u64> = (1..=self.requests.get()).collect();
        let is_done = || node.answered() == requests && node.is_confirmed();
        for _ in (0..8).take_while(|_| self.is_disrupted.get() && !is_done()) {
            self.tick();
            self.settle();
        }
        assert_eq!(node.answered(), requests, "each request gets one reply");
        assert!(node.is_confirmed(), "the node serves again after a pause");
        assert_eq!(node.waits_for_journal(), None);
        node.assert_at_rest(is_armed);
        self.check_replies();
        self.check_pauses();
        self.check_recovery();
    }

    fn check_replies(&self) {
        let mut versions = BTreeSet::new();
        let mut counts = BTreeSet::new();
        for (id, reply) in self.node.log(|log| log.replies.clone()) {
            match reply {
                Reply::Failed(failure) => assert!(self.is_disrupted.get(), "{failure}"),
                Reply::Found(Some(before)) if self.increments.borrow().contains(&id.0) => {
                    assert!(counts.insert(before.value), "an increment is lost");
                    assert!(versions.insert(before.version), "two increments have one version");
                }
                Reply::Written(_) | Reply::Found(_) | Reply::Listed(..) => {}
            }
        }
    }

    /// All of the node's requests predate a pause, so none may get a version from after it. The peer does not pause, and
    /// may add a step to its own version for each of its increments, and each batch from before the pause.
    fn check_pauses(&self) {
        let resumed_at = self.resumed_at.get();
        let era = self.node.era();
        let expected = u64::from(resumed_at.is_some());
        self.node.log(|log| {
            assert_eq!(
                (era.pauses(), log.pauses),
                (expected, expected),
                "pauses detected and reported"
            );
            for entry in log.entries.values() {
                if let (Entry::Record(_, record), Some(resumed_at)) = (entry, resumed_at) {
                    let batches = self.submissions.borrow().range(..resumed_at).count() as u32;
                    let is_of_peer = (0..=self.peer_increments.get() + batches)
                        .any(|steps| record.version.node.0 == PEER.0 + steps * VERSION_STEP);
                    let is_stale = !is_of_peer && record.version.timestamp >= resumed_at;
                    assert!(!is_stale, "a request from before a pause ran after it");
                }
            }
        });
    }

    /// A restart must recover what the node holds in memory.
    fn check_recovery(&self) {
        let node = &self.node;
        let config = &self.setup.config;
        let ring = self.node.ring();
        let mut recovered = node.log(|log| Recovered::replay(log.entries.values().cloned()));
        assert_eq!(recovered.counts(), node.counts(), "records in the journal, and in memory");
        let registers = recovered.registers(config.registers(ME, Incarnation(2)), ring.clone());
        for slot in (0..ring.size()).map(Slot) {
            assert_eq!(
                registers.register(slot),
                node.register(slot).as_ref(),
                "a recovered register"
            );
        }
    }
}
