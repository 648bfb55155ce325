//! The node's part of journal compaction: re-appending the live entries of the oldest segment.
//!
//! An entry is *live* if the node still holds what it records, and *dead* otherwise. Once its live entries have been
//! appended again, a segment is no longer needed.

use std::collections::BTreeSet;

use crate::{
    core::{
        conditional::Register,
        correction::Correction,
        env::Entry,
        record::{Hint, Version},
        ring::slot_of,
        shard::Shard,
        types::{Key, Slot},
    },
    node::{
        io::ports::Ports,
        state::{HINT_OVERHEAD_BYTES, Node, RECORD_OVERHEAD_BYTES},
    },
};

impl<P: Ports> Node<P> {
    /// Returns, for each key and version, whether this node holds it. The entries of the others are dead: a record that
    /// comes back is journaled again. Locks each shard once.
    pub fn holds(&self, records: &[(&[u8], Version)]) -> Vec<bool> {
        // For each shard, the indices of its keys in `records`.
        let mut by_shard: Vec<Vec<usize>> = self.shards.iter().map(|_| Vec::new()).collect();
        for (at, (key, _)) in records.iter().enumerate() {
            let slot = slot_of(key, self.ring_size);
            by_shard[self.shard_of(slot)].push(at);
        }

        // Query each shard, and put its results back in the order of `records`.
        let mut held = vec![false; records.len()];
        for (shard_index, indices) in by_shard.iter().enumerate() {
            if indices.is_empty() {
                continue;
            }

            let of_shard: Vec<(&[u8], Version)> = indices.iter().map(|at| records[*at]).collect();
            let found = self.inspect(shard_index, |shard| shard.holds(&of_shard));
            for (at, is_held) in indices.iter().zip(found) {
                held[*at] = is_held;
            }
        }
        held
    }

    /// Re-appends the entries that are still live, and returns their approximate size in bytes. Each is checked and
    /// appended under its shard's lock; otherwise a record dropped in between would reappear after a restart.
    pub fn rewrite_live(&self, entries: impl IntoIterator<Item = Entry>) -> usize {
        let mut bytes = 0;
        let mut by_shard: Vec<Vec<Entry>> = self.shards.iter().map(|_| Vec::new()).collect();
        // Many entries of a slot may have the same GC horizon; one is enough.
        let mut horizons = BTreeSet::new();

        // Group the entries by shard, so that each shard is locked once.
        for entry in entries {
            let slot = match &entry {
                Entry::Record(key, _) | Entry::Hint(_, key, _) => {
                    slot_of(key.as_bytes(), self.ring_size)
                }
                Entry::Collected(slot, horizon, _) => {
                    let is_new = horizons.insert((*slot, *horizon));
                    if !is_new {
                        continue;
                    }
                    *slot
                }
                // The first shard journals it.
                Entry::Correction(_) => Slot(0),
                Entry::Register(_) => {
                    // Registers belong to the register machine, not to a shard.
                    bytes += self.rewrite_register(entry);
                    continue;
                }
                // Removals refer to earlier segments, which are gone. The rest is metadata, which the journal carries
                // forward.
                Entry::Dropped(..)
                | Entry::HintsDropped(..)
                | Entry::Opened(_)
                | Entry::Member(_)
                | Entry::ClockFloor(_)
                | Entry::Ring(_)
                | Entry::Acceptor(..) => continue,
            };
            by_shard[self.shard_of(slot)].push(entry);
        }

        for (shard, entries) in self.shards.iter().zip(by_shard) {
            if entries.is_empty() {
                continue;
            }

            let guarded = shard.lock();
            // No output waits for these entries, because their originals are already durable.
            for entry in entries {
                if let Some(entry) = live_part(&guarded.machine, entry) {
                    bytes += size(&entry);
                    self.ports.append(entry);
                }
            }
        }
        bytes
    }

    /// Re-appends the entry of a register if it is live, and returns the number of bytes appended.
    fn rewrite_register(&self, entry: Entry) -> usize {
        // An entry without a register records a removal, which is never live.
        let Some((slot, Some(register))) = Register::from_entry(&entry) else { return 0 };

        let guarded = self.registers.lock();
        let bytes = size(&entry);
        if guarded.machine.register(slot) != Some(&register) {
            return 0;
        }

        self.ports.append(entry);
        bytes
    }
}

/// Estimates the journal bytes of a re-appended entry.
fn size(entry: &Entry) -> usize {
    match entry {
        Entry::Record(key, record) => record.bytes(key) + RECORD_OVERHEAD_BYTES,
        Entry::Hint(_, key, Hint::Kept(record)) => record.bytes(key) + HINT_OVERHEAD_BYTES,
        Entry::Register(content) | Entry::Correction(content) => content.bytes(),
        // A hint without a record, or a GC horizon, which gets the same estimate.
        _ => HINT_OVERHEAD_BYTES,
    }
}

/// Returns the live part of an entry: a record, hint or correction that the shard still holds, or the current GC horizon without
/// the purged keys.
fn live_part(shard: &Shard, entry: Entry) -> Option<Entry> {
    if let Entry::Collected(slot, horizon, _) = entry {
        let without_keys = Entry::Collected(slot, horizon, Vec::<Key>::new());
        return (shard.horizon(slot) == horizon).then_some(without_keys);
    }

    if let Entry::Record(key, record) = &entry
        && record.value.as_ref().is_some_and(|value| value.deadline().is_some())
    {
        // The value may have expired into a tombstone of the same version, which has an entry of its own.
        return (shard.record(key).as_ref() == Some(record)).then_some(entry);
    }

    let is_live = match &entry {
        Entry::Record(key, record) => shard.version(key.as_bytes()) == Some(record.version),
        Entry::Hint(owner, key, hint) => shard.hint_for(*owner, key) == Some(hint),
        Entry::Correction(_) => {
            shard.correction().is_some_and(|last| Correction::from_entry(&entry) == Some(last))
        }
        Entry::Collected(..)
        | Entry::Dropped(..)
        | Entry::HintsDropped(..)
        | Entry::Register(..)
        | Entry::Opened(..)
        | Entry::Member(..)
        | Entry::ClockFloor(..)
        | Entry::Ring(..)
        | Entry::Acceptor(..) => false,
    };
    is_live.then_some(entry)
}
