//! A node's state and its history, as its journal has them.
//!
//! A *position* numbers the journal's entries from 1. A [`Journaled`] map keeps every value that a key has had,
//! with the position that set it. A value of which a node has only one uses the key `()`.

use std::collections::BTreeSet;

use kv::core::{
    env::Entry,
    record::Version,
    ring::Acceptor,
    time::Timestamp,
    types::{Epoch, Key, NodeId, Slot},
};
use sim_engine::low_level::monitor::Journaled;

use super::register_format::Register;

/// The monitors' copy of one node's journaled state.
#[derive(Default)]
pub(in crate::invariants) struct Shadow {
    /// The position of the last entry.
    pub(super) appended: u64,
    /// The position of the last entry that survives a crash.
    pub(super) durable: u64,
    /// The version of each key's record, or `None` while the node has no record of it.
    pub(super) versions: Journaled<Key, Option<Version>>,
    /// Each slot's GC horizon: the timestamp up to which tombstones may have been purged.
    pub(super) horizons: Journaled<Slot, Timestamp>,
    pub(super) registers: Journaled<Slot, Register>,
    /// The node's state in the Paxos that decides each epoch's successor.
    pub(super) acceptors: Journaled<Epoch, Acceptor>,
    /// The epoch of the newest journaled ring.
    pub(super) epoch: Journaled<(), Option<Epoch>>,
    /// An upper bound on the timestamps that the node has issued.
    pub(super) high_water_mark: Journaled<(), Timestamp>,
    /// The target and the key of each stored hint.
    pub(super) hints: BTreeSet<(NodeId, Key)>,
    /// The highest reading of the wall clock since the node started. The clock itself may jump back.
    pub(super) highest_time: Timestamp,
    /// The same for the latest hybrid time that the node may have had.
    pub(super) highest_hybrid_time: Timestamp,
}

impl Shadow {
    /// Replays the entries that a node has recovered, all of which are durable.
    pub(super) fn of(entries: &[Entry]) -> Self {
        let mut shadow = Self { durable: entries.len() as u64, ..Self::default() };
        for (position, entry) in (1..).zip(entries) {
            shadow.append(position, entry);
        }
        shadow
    }

    /// Applies an entry. One with an older version, horizon, epoch or mark leaves the newer value in place.
    pub(super) fn append(&mut self, position: u64, entry: &Entry) {
        self.appended = position;
        let mut remove = |keys: &[Key]| {
            for key in keys {
                self.versions.append(key.clone(), position, None);
            }
        };

        match entry {
            Entry::Record(key, record) => {
                let newest = Some(record.version).max(*self.versions.latest(key));
                self.versions.append(key.clone(), position, newest);
            }
            Entry::Dropped(_, keys) => remove(keys),
            Entry::Collected(slot, horizon, keys) => {
                remove(keys);
                self.horizons.append(*slot, position, *horizon.max(self.horizons.latest(slot)));
            }

            Entry::Acceptor(epoch, state) => self.acceptors.append(*epoch, position, state.clone()),
            Entry::Ring(ring) => {
                let newest = Some(ring.epoch()).max(*self.epoch.latest(&()));
                self.epoch.append((), position, newest);
            }
            Entry::ClockFloor(mark) => {
                let highest = *mark.max(self.high_water_mark.latest(&()));
                self.high_water_mark.append((), position, highest);
            }

            Entry::Hint(target, key, _) => {
                self.hints.insert((*target, key.clone()));
            }
            Entry::HintsDropped(target, keys) => {
                for key in keys {
                    self.hints.remove(&(*target, key.clone()));
                }
            }

            Entry::Register(_) => {
                let (slot, register) = Register::of(entry).expect("the entry is a register");
                self.registers.append(slot, position, register);
            }
            _ => {}
        }
    }

    /// Returns whether the node has durably stored this version or a newer one, or has a durable GC horizon above it.
    pub(super) fn covers(&self, slot: Slot, key: &Key, version: Version) -> bool {
        self.versions.durable(key, self.durable).any(|held| *held >= Some(version))
            || *self.horizons.at(&slot, self.durable) >= version.timestamp
    }
}
