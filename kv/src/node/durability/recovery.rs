//! Recovery: rebuilding a node's state from its journal.
//!
//! [`Recovered`] first takes the entries in order, and then builds each state machine from the result. To *salvage* a
//! journal is to keep its records for a new member, without the identity of the old one.

use std::{collections::BTreeMap, sync::Arc};

use super::recovered_records::Records;
use crate::{
    core::{
        conditional::{Register, RegisterConfig, Registers},
        correction::Correction,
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

/// The state of a node, as recovered from its journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Recovered {
    /// The last start of the process that the journal records.
    incarnation: Incarnation,
    /// See [`Recovered::with_nonce`].
    nonce: u64,
    member: Option<NodeId>,
    /// The clock high-water mark, from which the shards' clocks restart.
    clock_floor: Timestamp,
    /// The last correction of the clocks, unless its lead has ended.
    correction: Option<Correction>,
    ring: Option<Arc<Ring>>,
    /// The epoch of a ring, and the Paxos acceptor state for deciding its successor.
    acceptor: (Epoch, Acceptor),
    records: Records,
    /// The GC horizon of each slot.
    horizons: BTreeMap<Slot, Timestamp>,
    /// The undelivered hints, by the replica and the key that they are for.
    hints: BTreeMap<(NodeId, Key), Hint>,
    /// Each slot's Paxos state for conditional writes.
    registers: BTreeMap<Slot, Register>,
    /// The hints, partitioned by shard when the first shard is built.
    hints_by_shard: Vec<Vec<RecoveredHint>>,
}

/// A hint, with the replica and the key that it is for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RecoveredHint {
    owner: NodeId,
    key: Key,
    hint: Hint,
}

impl Recovered {
    /// Creates an empty state that replays records directly into the shard stores of a node with this configuration.
    pub fn of_server(config: &NodeConfig) -> Self {
        Self { records: Records::sharded(config.shards, config.seed), ..Self::default() }
    }

    /// Replays the entries of a journal, in order.
    pub fn replay(entries: impl IntoIterator<Item = Entry>) -> Self {
        let mut recovered = Self::default();
        for entry in entries {
            recovered.take(entry);
        }
        recovered
    }

    /// Applies the next journal entry.
    pub fn take(&mut self, entry: Entry) {
        match &entry {
            Entry::Opened(incarnation) => self.incarnation = *incarnation,
            Entry::Member(member) => self.member = Some(*member),
            Entry::ClockFloor(mark) => self.clock_floor = self.clock_floor.max(*mark),
            Entry::Correction(_) => self.correction = Correction::from_entry(&entry),
            // After compaction, an older ring may follow a newer one.
            Entry::Ring(ring)
                if self.ring.as_ref().is_some_and(|known| known.epoch() > ring.epoch()) => {}
            Entry::Ring(ring) => self.ring = Some(ring.clone()),
            Entry::Acceptor(epoch, acceptor) => self.acceptor = (*epoch, acceptor.clone()),
            Entry::Dropped(_, keys) => self.remove_records(keys),
            Entry::Hint(owner, key, hint) => {
                self.hints.insert((*owner, key.clone()), hint.clone());
            }
            Entry::HintsDropped(owner, keys) => {
                for key in keys {
                    self.hints.remove(&(*owner, key.clone()));
                }
            }
            Entry::Collected(slot, horizon, keys) => {
                self.remove_records(keys);
                let highest = self.horizons.entry(*slot).or_default();
                *highest = (*highest).max(*horizon);
            }
            Entry::Record(key, record) => self.records.merge(key, record),
            Entry::Register(content) => {
                let Some((slot, register)) = content.decode() else { return };
                // An entry without a register records its removal.
                match register {
                    Some(register) => self.registers.insert(slot, register),
                    None => self.registers.remove(&slot),
                };
            }
        }
    }

    fn remove_records(&mut self, keys: &[Key]) {
        for key in keys {
            self.records.remove(key);
        }
    }

    /// Sets a number, random for each process, that the node mixes into the ids of its requests.
    ///
    /// Two processes that start from copies of one journal have the same incarnation. With different nonces, neither
    /// mistakes a reply to the other for its own.
    #[must_use]
    pub fn with_nonce(self, nonce: u64) -> Self {
        Self { nonce, ..self }
    }

    /// Returns the incarnation that starts when the journal is reopened.
    pub fn next_incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation.0 + 1)
    }

    /// Salvages the records for a new member, discarding the old member's id, ring and Paxos promises. The clock
    /// high-water mark may have been lost, so it is raised above every record.
    ///
    /// GC horizons are kept only if the member continues alone. Peers would compare them with their own, and records
    /// below a horizon may have been lost instead of purged.
    pub fn without_identity(self, is_alone: bool) -> Self {
        let mut clock_floor = self.clock_floor;
        self.records.for_each(|_, record| {
            clock_floor = clock_floor.max(record.version.timestamp.successor())
        });

        Self {
            clock_floor,
            records: self.records,
            horizons: if is_alone { self.horizons } else { BTreeMap::new() },
            ..Self::default()
        }
    }

    /// Emits the entries that start the journal of a new member that inherits this state: the clock high-water mark,
    /// the records and the GC horizons. Without the mark, an early restart would leave the clock behind the member's
    /// own records. Entries are streamed, because there may be very many.
    pub fn salvaged_entries(&self, mut emit: impl FnMut(Entry)) {
        if self.clock_floor > Timestamp::default() {
            emit(Entry::ClockFloor(self.clock_floor));
        }
        self.records.for_each(|key, record| emit(Entry::Record(key, record)));
        for (slot, horizon) in &self.horizons {
            // A purge of no keys records only the horizon.
            emit(Entry::Collected(*slot, *horizon, Vec::new()));
        }
    }

    /// Returns the id of the journal's member, if the journal records it.
    pub fn member(&self) -> Option<NodeId> {
        self.member
    }

    /// Returns the newest ring in the journal.
    pub fn ring(&self) -> Option<&Arc<Ring>> {
        self.ring.as_ref()
    }

    /// Builds the topology on `ring`, with the recovered acceptor state if that belongs to this ring.
    pub fn topology(&self, config: TopologyConfig, ring: Arc<Ring>) -> Topology {
        let (epoch, acceptor) = &self.acceptor;
        let acceptor = if *epoch == ring.epoch() { acceptor.clone() } else { Acceptor::default() };
        Topology::new(config, ring, acceptor)
    }

    /// Builds the register machine on `ring`, and moves the recovered registers into it.
    pub fn registers(&mut self, config: RegisterConfig, ring: Arc<Ring>) -> Registers {
        Registers::new(config, ring, std::mem::take(&mut self.registers))
    }

    /// Returns the number of records, with and without tombstones.
    pub fn counts(&self) -> (usize, usize) {
        self.records.counts()
    }

    /// Builds a shard on `ring` from the recovered state. Records that were replayed into shard stores are moved, not
    /// copied.
    pub fn shard(&mut self, config: ShardConfig, ring: Arc<Ring>) -> Shard {
        let index = config.shard;
        let shards = config.shards;
        let mut shard = Shard::new(config, ring.clone(), self.clock_floor, self.next_incarnation());
        shard.set_nonce(self.nonce);
        shard.restore_correction(self.correction);

        // A slot belongs to the shard with the index `slot % shards`.
        for (slot, horizon) in &self.horizons {
            if slot.0 % shards == index {
                shard.restore_horizon(*slot, *horizon);
            }
        }

        match &mut self.records {
            Records::Sorted(records) => {
                for (key, record) in records {
                    if ring.slot_of(key.as_bytes()).0 % shards == index {
                        shard.restore(key, record);
                    }
                }
            }
            Records::Sharded(stores) => {
                assert_eq!(usize::from(shards), stores.len(), "replayed for this shard count");
                assert_eq!(ring.size(), RING_SIZE, "servers use the standard ring size");
                let placeholder = Store::new(0, RING_SIZE);
                let store = std::mem::replace(&mut stores[usize::from(index)], placeholder);
                shard.restore_all(store);
            }
        }

        if self.hints_by_shard.is_empty() {
            self.partition_hints(&ring, shards);
        }
        for RecoveredHint { owner, key, hint } in self.hints_by_shard[usize::from(index)].drain(..)
        {
            shard.restore_hint(owner, &key, &hint);
        }
        shard
    }

    /// Moves each hint to the list of its shard.
    fn partition_hints(&mut self, ring: &Ring, shards: u16) {
        self.hints_by_shard.resize(shards.into(), Vec::new());
        for ((owner, key), hint) in std::mem::take(&mut self.hints) {
            let index = usize::from(ring.slot_of(key.as_bytes()).0 % shards);
            self.hints_by_shard[index].push(RecoveredHint { owner, key, hint });
        }
    }
}
