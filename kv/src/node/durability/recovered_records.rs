//! The records that a journal holds, while it is read.

use std::collections::BTreeMap;

use crate::core::{
    record::Record,
    ring::{RING_SIZE, slot_of},
    store::Store,
    types::Key,
};

/// Records, of each key the newest.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Records {
    /// By their keys.
    Sorted(BTreeMap<Key, Record>),
    /// Where the shards of a node will have them: a server then reads a journal once, and is done.
    OfShards(Vec<Store>),
}

impl Default for Records {
    fn default() -> Self {
        Self::Sorted(BTreeMap::new())
    }
}

impl Records {
    /// None yet, for so many shards, whose stores have this seed, in a ring of the usual size.
    pub(crate) fn of_shards(shards: u16, seed: u64) -> Self {
        Self::OfShards((0..shards.max(1)).map(|_| Store::new(seed, RING_SIZE)).collect())
    }

    pub(crate) fn merge(&mut self, key: Key, record: Record) {
        match self {
            Self::Sorted(records) => {
                let merged = match records.remove(&key) {
                    Some(before) => before.merge(record),
                    None => record,
                };
                records.insert(key, merged);
            }
            Self::OfShards(stores) => {
                let slot = slot_of(key.as_bytes(), RING_SIZE);
                let shard = usize::from(slot.0) % stores.len();
                stores[shard].merge(slot, key.as_bytes(), &record);
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        match self {
            Self::Sorted(records) => drop(records.remove(key)),
            Self::OfShards(stores) => {
                let slot = slot_of(key.as_bytes(), RING_SIZE);
                let shard = usize::from(slot.0) % stores.len();
                stores[shard].remove(slot, key.as_bytes());
            }
        }
    }

    /// How many there are, and how many are not tombstones.
    pub(crate) fn counts(&self) -> (usize, usize) {
        match self {
            Self::Sorted(records) => {
                let live = records.values().filter(|record| record.value.is_some());
                (records.len(), live.count())
            }
            Self::OfShards(stores) => stores
                .iter()
                .fold((0, 0), |(all, live), store| (all + store.len(), live + store.live())),
        }
    }

    /// All of them.
    pub(crate) fn each(&self, mut take: impl FnMut(Key, Record)) {
        match self {
            Self::Sorted(records) => {
                records.iter().for_each(|(key, record)| take(key.clone(), record.clone()));
            }
            Self::OfShards(stores) => {
                let records = stores.iter().flat_map(Store::records);
                records.for_each(|(key, record)| take(key, record));
            }
        }
    }
}
