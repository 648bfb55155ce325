//! Queries on a node's journal entries, independent of the store's recovery code.
//!
//! A tombstone is a record without a value. Tombstones up to a slot's GC horizon may have been purged.

use std::collections::BTreeMap;

use kv::core::{
    env::Entry,
    record::{Record, Version},
    ring::Ring,
    types::{Key, NodeId},
};
use sim_engine::low_level::world::host::Hosts;

use super::Store;
use crate::text::as_text::AsText as _;

/// Returns the newest record of each key in a journal, by version alone.
pub fn newest(entries: &[Entry]) -> BTreeMap<Key, Record> {
    let mut newest: BTreeMap<Key, Record> = BTreeMap::new();
    for entry in entries {
        match entry {
            // These keys have moved to other members, or their tombstones were purged.
            Entry::Dropped(_slot, keys) | Entry::Collected(_slot, _, keys) => {
                for key in keys {
                    newest.remove(key);
                }
            }
            Entry::Record(key, record) => {
                // At equal versions the tombstone wins, because a record may have expired before it was appended again.
                let rank = |record: &Record| (record.version, record.value.is_none());
                if newest.get(key).is_none_or(|held| rank(held) < rank(record)) {
                    newest.insert(key.clone(), record.clone());
                }
            }
            _ => {}
        }
    }
    newest
}

/// The version of each key on a disk.
pub type OnDisk = BTreeMap<Key, Version>;

/// Returns whether a node ever durably stored this version of a key or a newer one, or has a durable GC horizon at or
/// above it.
pub(crate) fn stored_or_purged(
    hosts: &Hosts<Store>,
    id: NodeId,
    key: &Key,
    ring: &Ring,
    version: Version,
) -> bool {
    let slot = ring.slot_of(key.as_str());
    let is_covering_purge = |entry: &Entry| match entry {
        Entry::Collected(entry_slot, horizon, _keys) => {
            *entry_slot == slot && *horizon >= version.timestamp
        }
        _ => false,
    };
    stored_durably(hosts, id, key, version) || has_entry(hosts, id, is_covering_purge)
}

/// Returns whether a node ever durably stored this version of a key or a newer one.
pub(crate) fn stored_durably(
    hosts: &Hosts<Store>,
    id: NodeId,
    key: &Key,
    version: Version,
) -> bool {
    has_entry(hosts, id, |entry| match entry {
        Entry::Record(entry_key, record) => record.version >= version && entry_key == key,
        _ => false,
    })
}

/// Returns whether any durable entry of a node satisfies a predicate.
fn has_entry(hosts: &Hosts<Store>, id: NodeId, predicate: impl Fn(&Entry) -> bool) -> bool {
    hosts.durable_entries(id.0).is_some_and(|entries| entries.iter().rev().any(predicate))
}
