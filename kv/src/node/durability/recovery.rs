//! What a node finds in its journal when it starts again.

use std::{collections::BTreeMap, sync::Arc};

use super::recovered_records::Records;
use crate::{
    core::{
        env::Entry,
        record::Hint,
        ring::{Acceptor, RING_SIZE, Ring},
        shard::{Shard, ShardConfig},
        store::Store,
        time::Timestamp,
        topology::{Topology, TopologyConfig},
        types::{Epoch, Incarnation, Key, NodeId, Slot},
    },
    node::config::NodeConfig,
};

/// What a journal holds of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Recovered {
    incarnation: Incarnation,
    nonce: u64,
    member: Option<NodeId>,
    floor: Timestamp,
    ring: Option<Arc<Ring>>,
    /// What was promised and accepted about the next ring, and after which one.
    acceptor: (Epoch, Acceptor),
    records: Records,
    /// Up to where the tombstones of each slot were collected.
    horizons: BTreeMap<Slot, Timestamp>,
    hints: BTreeMap<(NodeId, Key), Hint>,
    /// The same for each shard, once there are shards.
    hints_of_shards: Vec<Vec<(NodeId, Key, Hint)>>,
}

impl Recovered {
    /// Nothing yet, of a journal that a server reads: its records go where the shards of a node with this configuration
    /// will have them.
    pub fn of_server(config: &NodeConfig) -> Self {
        Self { records: Records::of_shards(config.shards, config.seed), ..Self::default() }
    }

    /// Takes the entries of a journal, in order.
    pub fn replay(entries: impl IntoIterator<Item = Entry>) -> Self {
        let mut recovered = Self::default();
        entries.into_iter().for_each(|entry| recovered.take(entry));
        recovered
    }

    /// Takes the next entry.
    pub fn take(&mut self, entry: Entry) {
        match entry {
            Entry::Opened(incarnation) => self.incarnation = incarnation,
            Entry::Member(member) => self.member = Some(member),
            Entry::ClockFloor(floor) => self.floor = self.floor.max(floor),
            // A journal that was cleaned may have an older one behind it.
            Entry::Ring(ring)
                if self.ring.as_ref().is_some_and(|known| known.epoch() > ring.epoch()) => {}
            Entry::Ring(ring) => self.ring = Some(ring),
            Entry::Acceptor(epoch, acceptor) => self.acceptor = (epoch, acceptor),
            Entry::Dropped(_, keys) => self.forget(&keys),
            Entry::Hint(owner, key, hint) => drop(self.hints.insert((owner, key), hint)),
            Entry::HintsOver(owner, keys) => {
                keys.into_iter().for_each(|key| drop(self.hints.remove(&(owner, key))));
            }
            Entry::Collected(slot, horizon, keys) => {
                self.forget(&keys);
                let before = self.horizons.entry(slot).or_default();
                *before = horizon.max(*before);
            }
            Entry::Record(key, record) => self.records.merge(key, record),
        }
    }

    fn forget(&mut self, keys: &[Key]) {
        keys.iter().for_each(|key| self.records.remove(key));
    }

    /// Sets a number, random for each process, that the node mixes into the ids of its requests.
    ///
    /// Two processes that start from copies of one journal have the same incarnation. With different nonces, neither
    /// takes a reply to the other for its own.
    #[must_use]
    pub fn with_nonce(self, nonce: u64) -> Self {
        Self { nonce, ..self }
    }

    /// The incarnation that begins when the journal is opened again.
    pub fn next_incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation.0 + 1)
    }

    /// The same records for another member: who it was, on which ring, and what it promised are not its own. What was
    /// said of the clock may be among what is lost: it is past all records at least.
    ///
    /// Up to where deletes were forgotten counts only for one that goes on alone: the others compare that with what they
    /// forgot, and what is behind it may have been among what is lost.
    pub fn without_identity(self, is_alone: bool) -> Self {
        let mut floor = self.floor;
        self.records.each(|_, record| floor = floor.max(record.version.timestamp.successor()));
        Self {
            floor,
            records: self.records,
            horizons: if is_alone { self.horizons } else { BTreeMap::new() },
            ..Self::default()
        }
    }

    /// What another member's journal begins with, that goes on with this: the clock, or a start of that member before
    /// its clock has moved would be behind its records; the records; and up to where tombstones were collected. There may be
    /// very many.
    pub fn head_start(&self, mut take: impl FnMut(Entry)) {
        if self.floor > Timestamp::default() {
            take(Entry::ClockFloor(self.floor));
        }
        self.records.each(|key, record| take(Entry::Record(key, record)));
        for (slot, to) in &self.horizons {
            take(Entry::Collected(*slot, *to, Vec::new()));
        }
    }

    /// Whose the journal is, if it says so.
    pub fn member(&self) -> Option<NodeId> {
        self.member
    }

    /// The newest ring in the journal.
    pub fn ring(&self) -> Option<&Arc<Ring>> {
        self.ring.as_ref()
    }

    /// A topology that goes on where the journal ended, on this ring.
    pub fn topology(&self, config: TopologyConfig, ring: Arc<Ring>) -> Topology {
        let (epoch, acceptor) = &self.acceptor;
        let is_of_ring = *epoch == ring.epoch();
        let acceptor = acceptor.clone();
        Topology::new(config, ring, if is_of_ring { acceptor } else { Acceptor::default() })
    }

    /// How many records there are, and how many of them are not tombstones.
    pub fn counts(&self) -> (usize, usize) {
        self.records.counts()
    }

    /// A shard that goes on where the journal ended, on this ring. It takes its records along if they are where a shard
    /// has them.
    pub fn shard(&mut self, config: ShardConfig, ring: Arc<Ring>) -> Shard {
        let (node_shard, shards) = (config.shard, config.shards);
        let mut shard = Shard::new(config, ring.clone(), self.floor, self.next_incarnation());
        shard.set_nonce(self.nonce);
        for (slot, horizon) in &self.horizons {
            if slot.0 % shards == node_shard {
                shard.restore_horizon(*slot, *horizon);
            }
        }
        match &mut self.records {
            Records::Sorted(records) => {
                for (key, record) in records {
                    if ring.slot_of(key.as_bytes()).0 % shards == node_shard {
                        shard.restore(key, record);
                    }
                }
            }
            Records::OfShards(stores) => {
                assert_eq!(usize::from(shards), stores.len(), "they are for this node");
                assert_eq!(ring.size(), RING_SIZE, "servers have rings of one size");
                let store = &mut stores[usize::from(node_shard)];
                shard.restore_all(std::mem::replace(store, Store::new(0, RING_SIZE)));
            }
        }
        if self.hints_of_shards.is_empty() {
            self.hints_of_shards.resize(shards.into(), Vec::new());
            for ((owner, key), hint) in std::mem::take(&mut self.hints) {
                let of = usize::from(ring.slot_of(key.as_bytes()).0 % shards);
                self.hints_of_shards[of].push((owner, key, hint));
            }
        }
        for (owner, key, hint) in self.hints_of_shards[usize::from(node_shard)].drain(..) {
            shard.restore_hint(owner, &key, &hint);
        }
        shard
    }
}
