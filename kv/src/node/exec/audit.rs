//! The loom tests' access to a node's private state and entry points.
//!
//! A node is *at rest* when no thread runs in it. Its state machines keep copies of the ring, and of the failure
//! detector's sets of *silent* (unresponsive) and *gone* (permanently down) members. At rest the copies must agree.

use crate::{
    core::{
        conditional::{Operation, Register},
        detector::Detector,
        env::Reply,
        ring::Ring,
        types::{Epoch, Slot},
    },
    node::{
        io::{
            outbox::Outbox,
            ports::{Alarm, Ports},
        },
        pause::era::Era,
        state::Node,
    },
};

impl<P: Ports> Node<P> {
    /// Checks a node in which no thread runs: the copies of each fact agree, and nothing waits for an event that is past.
    pub fn assert_at_rest(&self, is_armed: impl Fn(Alarm) -> bool) {
        let ring = self.ring();
        let deferred = self.deferred.lock().clone();
        assert_eq!(self.epoch(), ring.epoch(), "the node's epoch");
        assert_eq!(
            self.has_conditional_writes(),
            ring.has_conditional_writes(),
            "the node's flag for conditional writes"
        );

        if !deferred.is_empty() {
            assert!(is_armed(Alarm::Batches), "deferred batches have no timer");
        }
        self.barrier.assert_at_rest(self.ports.durable());

        let detector = &self.detector.lock().machine;
        let registers = &self.registers.lock().machine;
        assert_eq!(detector.ring.epoch(), ring.epoch(), "the detector's epoch");
        assert_eq!(*registers.silent, detector.silent, "the registers' silent members");
        // The register machine receives only the rings that have conditional writes.
        if ring.has_conditional_writes() {
            assert_eq!(registers.epoch(), ring.epoch(), "the registers' epoch");
        }

        self.assert_shards_at_rest(&ring, detector, &deferred);
        self.assert_topology_at_rest(&ring, detector);
    }

    /// Checks that each shard agrees with the ring and the detector, and that its open batches will be sent.
    /// `deferred` has the indices of the shards that wait for the batch timer.
    fn assert_shards_at_rest(&self, ring: &Ring, detector: &Detector, deferred: &[u16]) {
        for (index, shard) in (0..).zip(&self.shards) {
            let shard = &shard.lock().machine;
            assert_eq!(shard.epoch(), ring.epoch(), "a shard's epoch");
            assert_eq!(*shard.silent, detector.silent, "a shard's silent members");
            assert!(!shard.has_open_batches() || deferred.contains(&index), "a stranded batch");
        }
    }

    /// Checks that the topology agrees with the ring and the detector.
    fn assert_topology_at_rest(&self, ring: &Ring, detector: &Detector) {
        // A ring is published only once it is durable. Until then the topology is ahead.
        let guarded = self.topology.lock();
        if guarded.positions.last_entry > self.ports.durable() {
            return;
        }

        let topology = &guarded.machine;
        let gone_members = topology.gone.iter().filter(|node| ring.has(**node));
        assert_eq!(topology.ring().epoch(), ring.epoch(), "the topology's epoch");
        assert!(gone_members.eq(&detector.gone), "the topology's gone members");
        assert_eq!(topology.dead_joiners, detector.dead_joiners, "the topology's dead joiners");
    }

    /// Returns the register of a slot.
    pub fn register(&self, slot: Slot) -> Option<Register> {
        self.registers.lock().machine.register(slot).cloned()
    }

    /// Increments keys on the fast path of a node without a journal. Returns the replies of the commands that it executed.
    pub fn increment_in_memory(&self, era: Era, keys: &[(Slot, &[u8])]) -> Vec<Reply> {
        let mut outbox = Outbox::default();
        let mut replies = Vec::new();
        self.run_direct_in_memory(
            (era, keys),
            &[Operation::Increment(1)],
            &mut outbox,
            |outcome| {
                replies.push(outcome.reply);
                // Continue with the next command.
                true
            },
        );
        self.flush(&mut outbox);
        replies
    }

    /// Returns the epoch of the register machine's ring.
    pub fn register_epoch(&self) -> Epoch {
        self.registers.lock().machine.epoch()
    }
}
