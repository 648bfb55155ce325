//! The state of a node, and a look at it.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    durability::barrier::Gate,
    io::ports::{Ports, Position},
    pause::era::Pauses,
    sync::locks::{
        Lock as _,
        atomic::{AtomicU64, Ordering},
    },
};
use crate::core::{
    detector::{Detector, Health},
    ring::Ring,
    shard::{Behind, Shard},
    topology::Topology,
    types::{Epoch, Key, NodeId, Slot},
};

/// A machine, and what its steps wrote.
pub(crate) struct Guarded<T> {
    pub(super) machine: T,
    pub(super) wrote: Wrote,
}

/// Places in the journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wrote {
    /// Of the last entry: what the machine does leaves the node when that is durable.
    pub(super) highest: Position,
    /// Of the last one that is no record. Requests to peers wait for that only: by it, no version is issued twice, and no
    /// request has the number of another one. A record that a crash takes back was a write that its owners may have.
    pub(super) no_record: Position,
}

impl Wrote {
    pub(super) fn upto(at: Position) -> Self {
        Self { highest: at, no_record: at }
    }
}

/// A node of the cluster.
pub struct Node<P: Ports> {
    pub(super) ports: P,
    pub(super) id: NodeId,
    pub(super) ring_size: u16,
    /// The epoch of the topology's ring, to see later ones without its lock.
    pub(super) epoch: AtomicU64,
    pub(super) shards: Vec<P::Lock<Guarded<Shard>>>,
    pub(super) topology: P::Lock<Guarded<Topology>>,
    /// The newest ring that the journal holds for sure.
    pub(super) ring: P::Lock<Arc<Ring>>,
    pub(super) detector: P::Lock<Guarded<Detector>>,
    pub(super) gate: Gate,
    pub(super) pauses: Pauses,
}

/// A record takes about so many bytes more in the journal than in memory.
pub(super) const MORE_ON_DISK: usize = 12;
/// A hint takes so many bytes there, without the record that it may have.
pub(super) const HINT_ON_DISK: usize = 64;

impl<P: Ports> Node<P> {
    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The epoch of the ring that all of this node has gone over to. That costs no lock.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::Acquire))
    }

    /// What the node is plugged into.
    pub fn ports(&self) -> &P {
        &self.ports
    }

    /// The newest ring that this node will not forget: who is told of it may count on it.
    pub fn ring(&self) -> Arc<Ring> {
        self.ring.lock().clone()
    }

    /// Whether it is no member, and a majority of the others knows it.
    pub fn is_let_go(&self) -> bool {
        self.topology.lock().machine.is_released()
    }

    /// Whether the others can do without this node: it is no member, they know it, and they have all
    /// that it held. The shards learn of a ring after the topology, and only then what to hand over.
    pub fn is_released(&self) -> bool {
        let epoch = {
            let topology = self.topology.lock();
            topology.machine.is_released().then(|| topology.machine.ring().epoch())
        };
        let Some(epoch) = epoch else { return false };
        let is_through = |shard: &Shard| shard.epoch() == epoch && shard.has_handed_over();
        (0..self.shards()).all(|shard| self.inspect(shard, is_through))
    }

    /// How far this node is behind: what it has still to get or to find out.
    pub fn behind(&self) -> Behind {
        let uptime = self.ports.uptime();
        let of = |shard| self.inspect(shard, |shard| shard.behind(uptime));
        (0..self.shards()).map(of).fold(Behind::default(), Behind::and)
    }

    /// Records here: all, and those that are not tombstones.
    pub fn counts(&self) -> (usize, usize) {
        self.sum(Shard::counts)
    }

    /// Values that have a deadline, and how many were over since the node started.
    pub fn expiry(&self) -> (usize, usize) {
        self.sum(Shard::expiry)
    }

    /// The number of values with a TTL that this node holds in a slot.
    pub fn expiring_in(&self, slot: Slot) -> usize {
        self.inspect(self.shard_of(slot), |shard| shard.expiring_in(slot))
    }

    /// Hints that wait for owners that did not acknowledge a write, and puts that may become some.
    pub fn hints(&self) -> (usize, usize) {
        self.sum(Shard::hints)
    }

    /// The bytes that count of the journal, about, but for those entries of which only the latest does.
    pub fn live(&self) -> u64 {
        let (records, hints) = self.sum(|shard| {
            let records = shard.record_bytes() + MORE_ON_DISK * shard.counts().0;
            (records, shard.hint_bytes() + HINT_ON_DISK * shard.hints().0)
        });
        (records + hints) as u64
    }

    /// Slots that this node has still to pull, and slots that it has still to hand over.
    pub fn moving(&self) -> (usize, usize) {
        self.sum(Shard::moving)
    }

    /// Adds up over the shards.
    fn sum(&self, look: impl Fn(&Shard) -> (usize, usize)) -> (usize, usize) {
        let all = (0..self.shards()).map(|shard| self.inspect(shard, &look));
        all.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    /// How each other member seems.
    pub fn health(&self) -> BTreeMap<NodeId, Health> {
        self.detector.lock().machine.health()
    }

    /// How many shards this node has.
    pub fn shards(&self) -> usize {
        self.shards.len()
    }

    /// The shard that has a slot.
    pub(super) fn shard_of(&self, slot: Slot) -> usize {
        let (slot, shards) = (usize::from(slot.0), self.shards.len());
        if shards.is_power_of_two() { slot & (shards - 1) } else { slot % shards }
    }

    /// Looks at a shard, under its lock.
    pub fn inspect<T>(&self, shard: usize, look: impl FnOnce(&Shard) -> T) -> T {
        look(&self.shards[shard].lock().machine)
    }

    /// Looks at the shard of a key.
    pub fn inspect_key<T>(&self, key: &Key, look: impl FnOnce(&Shard) -> T) -> T {
        self.inspect(self.locate(key).1, look)
    }

    /// The slot of a key, and the number of its shard.
    pub fn locate(&self, key: &Key) -> (Slot, usize) {
        let slot = crate::core::ring::slot_of(key.as_bytes(), self.ring_size);
        (slot, self.shard_of(slot))
    }

    /// The epochs of all shards, the oldest.
    pub fn oldest_epoch(&self) -> Epoch {
        let epochs = (0..self.shards.len()).map(|shard| self.inspect(shard, Shard::epoch));
        epochs.min().expect("a node has a shard")
    }
}
