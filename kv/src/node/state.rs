//! The [`Node`] type and its read-only accessors.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    durability::barrier::DurabilityBarrier,
    io::ports::{Ports, Position},
    pause::era::Pauses,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        limit_bounds::LimitBounds,
        ordered::OrderedLock,
    },
};
use crate::core::{
    conditional::Registers,
    detector::{Detector, Health},
    ring::Ring,
    shard::{Lag, Shard},
    topology::Topology,
    types::{Epoch, Key, Limits, NodeId, Slot},
};

/// A state machine and its journal positions, kept under one lock.
pub(crate) struct Guarded<T> {
    pub(super) machine: T,
    pub(super) positions: JournalPositions,
}

/// The journal positions of a state machine's latest entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalPositions {
    /// Position of the last entry. The machine's outputs wait for it to be durable.
    pub(super) last_entry: Position,
    /// Position of the last entry that is not a record. Requests to peers wait only for this to be durable, which
    /// prevents reuse of versions and request ids after a crash. A record that the crash loses is then an
    /// unacknowledged write that other replicas may have.
    pub(super) last_metadata: Position,
}

impl JournalPositions {
    /// Returns the positions of a machine whose outputs all wait for the entry at `at`.
    pub(super) fn upto(at: Position) -> Self {
        Self { last_entry: at, last_metadata: at }
    }
}

/// A lock around `T`, of the kind that the environment `P` provides, with a rank in the lock order.
pub(super) type NodeLock<P, T> = OrderedLock<<P as Ports>::Lock<T>>;

/// A node of the cluster.
pub struct Node<P: Ports> {
    pub(super) ports: P,
    pub(super) id: NodeId,
    /// The number of slots.
    pub(super) ring_size: u16,
    /// The epoch of the topology's ring, for detecting newer epochs without taking its lock.
    pub(super) epoch: AtomicU64,
    pub(super) shards: Vec<NodeLock<P, Guarded<Shard>>>,
    pub(super) topology: NodeLock<P, Guarded<Topology>>,
    /// The newest ring that is durable in the journal.
    pub(super) ring: NodeLock<P, Arc<Ring>>,
    pub(super) detector: NodeLock<P, Guarded<Detector>>,
    /// The register machine, which runs Paxos for conditional writes.
    pub(super) registers: NodeLock<P, Guarded<Registers>>,
    /// Whether the register machine has a ring with conditional writes.
    pub(super) has_conditional_writes: AtomicBool,
    /// The size limits of keys and values. While they are being raised, the machines may differ within these bounds.
    pub(super) limits: LimitBounds,
    /// The shards whose open batches wait for [`Alarm::Batches`](super::Alarm).
    pub(super) deferred: NodeLock<P, Vec<u16>>,
    /// Holds outputs until the journal entries behind them are durable.
    pub(super) barrier: DurabilityBarrier,
    /// Detects process pauses, and decides which requests may run after one.
    pub(super) pauses: Pauses,
}

/// Approximate bytes that a record takes in the journal beyond its size in memory.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 12;
/// Approximate bytes of a hint in the journal, excluding its record.
pub(super) const HINT_OVERHEAD_BYTES: usize = 64;

impl<P: Ports> Node<P> {
    /// Returns this node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the epoch of the ring that all of this node's state machines have adopted. Takes no lock.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::Acquire))
    }

    /// Returns the limits on keys and values that all of this node's state machines have adopted. Takes no lock.
    pub fn limits(&self) -> Limits {
        self.limits.lower()
    }

    /// Returns the highest limits that any of them may have adopted. Takes no lock.
    pub fn newest_limits(&self) -> Limits {
        self.limits.upper()
    }

    /// Returns the node's interface to its environment.
    pub fn ports(&self) -> &P {
        &self.ports
    }

    /// Returns the newest durable ring. It survives a crash, so it is safe to report to others.
    pub fn ring(&self) -> Arc<Ring> {
        self.ring.lock().clone()
    }

    /// Returns whether this node is no longer a member, and a majority of the members knows that.
    pub fn is_removal_confirmed(&self) -> bool {
        self.topology.lock().machine.is_released()
    }

    /// Returns whether this node may exit: it is no longer a member, a majority knows that, and it has handed over all
    /// its data. The shards adopt a ring after the topology does, and only then know what to hand over.
    pub fn is_released(&self) -> bool {
        let topology = self.topology.lock();
        if !topology.machine.is_released() {
            return false;
        }
        let epoch = topology.machine.ring().epoch();
        drop(topology);

        let is_done = |shard: &Shard| shard.epoch() == epoch && shard.has_handed_over();
        (0..self.shards()).all(|shard| self.inspect(shard, is_done))
    }

    /// Returns this node's replication lag: the records and anti-entropy sessions that are outstanding.
    pub fn lag(&self) -> Lag {
        let uptime = self.ports.uptime();
        let shard_lag = |shard| self.inspect(shard, |shard| shard.lag(uptime));
        (0..self.shards()).map(shard_lag).fold(Lag::default(), Lag::combine)
    }

    /// Returns the number of records, with and without tombstones.
    pub fn counts(&self) -> (usize, usize) {
        self.sum(Shard::counts)
    }

    /// Returns the number of values with a TTL, and the number that have expired since the node started.
    pub fn expiry(&self) -> (usize, usize) {
        self.sum(Shard::expiry)
    }

    /// Returns the number of values with a TTL that this node holds in a slot.
    pub fn expiring_in(&self, slot: Slot) -> usize {
        self.inspect(self.shard_of(slot), |shard| shard.expiring_in(slot))
    }

    /// Returns the number of undelivered hints, and of writes that may still become hints.
    pub fn hints(&self) -> (usize, usize) {
        self.sum(Shard::hints)
    }

    /// Estimates the live bytes of the journal, excluding metadata entries.
    pub fn live_bytes(&self) -> u64 {
        let (record_bytes, hint_bytes) = self.sum(|shard| {
            let (records, _) = shard.counts();
            let (hints, _) = shard.hints();
            let record_bytes = shard.record_bytes() + RECORD_OVERHEAD_BYTES * records;
            let hint_bytes = shard.hint_bytes() + HINT_OVERHEAD_BYTES * hints;
            (record_bytes, hint_bytes)
        });
        let register_bytes = self.registers.lock().machine.bytes();
        (record_bytes + hint_bytes + register_bytes) as u64
    }

    /// Returns the numbers of slots that this node still has to pull and to hand over.
    pub fn moving(&self) -> (usize, usize) {
        self.sum(Shard::pending_transfers)
    }

    /// Sums a pair of counts over the shards.
    fn sum(&self, read: impl Fn(&Shard) -> (usize, usize)) -> (usize, usize) {
        let mut first_total = 0;
        let mut second_total = 0;
        for shard in 0..self.shards() {
            let (first, second) = self.inspect(shard, &read);
            first_total += first;
            second_total += second;
        }
        (first_total, second_total)
    }

    /// Returns the liveness of each other member, as the failure detector reports it.
    pub fn health(&self) -> BTreeMap<NodeId, Health> {
        self.detector.lock().machine.health()
    }

    /// Returns the number of shards.
    pub fn shards(&self) -> usize {
        self.shards.len()
    }

    /// Returns the index of the shard that owns a slot.
    pub(super) fn shard_of(&self, slot: Slot) -> usize {
        let slot = usize::from(slot.0);
        let shards = self.shards.len();
        // The mask gives the same remainder without a division.
        if shards.is_power_of_two() { slot & (shards - 1) } else { slot % shards }
    }

    /// Calls `read` on a shard, under its lock.
    pub fn inspect<T>(&self, shard: usize, read: impl FnOnce(&Shard) -> T) -> T {
        // The callback may lock another node, so it is exempt from the lock order.
        read(&self.shards[shard].lock().unranked().machine)
    }

    /// Calls `read` on the shard of a key, under its lock.
    pub fn inspect_key<T>(&self, key: &Key, read: impl FnOnce(&Shard) -> T) -> T {
        let (_, shard) = self.locate(key);
        self.inspect(shard, read)
    }

    /// Returns the slot of a key and the index of its shard.
    pub fn locate(&self, key: &Key) -> (Slot, usize) {
        let slot = self.slot_of(key.as_bytes());
        (slot, self.shard_of(slot))
    }

    pub(crate) fn slot_of(&self, key: &[u8]) -> Slot {
        crate::core::ring::slot_of(key, self.ring_size)
    }

    /// Returns the lowest epoch among the shards.
    pub fn oldest_epoch(&self) -> Epoch {
        let epochs = (0..self.shards.len()).map(|shard| self.inspect(shard, Shard::epoch));
        epochs.min().expect("a node has a shard")
    }
}
