//! What the entries of a node's journal say, read without the store's help.

use std::collections::BTreeMap;

use harness::world::host::Hosts;
use kv::core::{
    env::Entry,
    record::{Record, Version},
    ring::Ring,
    types::{Key, NodeId},
};

use super::Store;
use crate::text::as_text::AsText as _;

/// The newest record of each key, by versions alone: what a journal says without the store's help.
pub fn newest(entries: &[Entry]) -> BTreeMap<Key, Record> {
    let mut newest: BTreeMap<Key, Record> = BTreeMap::new();
    for entry in entries {
        match entry {
            Entry::Dropped(_, keys) | Entry::Collected(_, _, keys) => {
                keys.iter().for_each(|key| drop(newest.remove(key)));
            }
            Entry::Record(key, record) => {
                // What is appended once more may have become a tombstone.
                let rank = |record: &Record| (record.version, record.value.is_none());
                if newest.get(key).is_none_or(|held| rank(held) < rank(record)) {
                    newest.insert(key.clone(), record.clone());
                }
            }
            Entry::Opened(_)
            | Entry::Member(_)
            | Entry::ClockFloor(_)
            | Entry::Ring(_)
            | Entry::Acceptor(..)
            | Entry::Hint(..)
            | Entry::HintsOver(..) => {}
        }
    }
    newest
}

/// The version of each key that is on a disk.
pub type OnDisk = BTreeMap<Key, Version>;

/// Whether a node's journal had this version of a key, or a newer one, for certain; or it refuses what is so old.
pub fn had(hosts: &Hosts<Store>, id: NodeId, key: &Key, ring: &Ring, version: Version) -> bool {
    let slot = ring.slot_of(key.as_str());
    had_it(hosts, id, key, version)
        || has_entry(hosts, id, |entry| match entry {
            Entry::Collected(of, horizon, _) => *of == slot && *horizon >= version.timestamp,
            _ => false,
        })
}

/// Whether a node's journal had this version of a key, or a newer one, for certain.
pub fn had_it(hosts: &Hosts<Store>, id: NodeId, key: &Key, version: Version) -> bool {
    has_entry(hosts, id, |entry| match entry {
        Entry::Record(of, record) => record.version >= version && of == key,
        Entry::Collected(..)
        | Entry::Opened(_)
        | Entry::ClockFloor(_)
        | Entry::Dropped(..)
        | Entry::Ring(_)
        | Entry::Member(_)
        | Entry::Acceptor(..)
        | Entry::Hint(..)
        | Entry::HintsOver(..) => false,
    })
}

fn has_entry(hosts: &Hosts<Store>, id: NodeId, is_it: impl Fn(&Entry) -> bool) -> bool {
    hosts.durable_entries(id.0).is_some_and(|entries| entries.iter().rev().any(is_it))
}
