//! Hint storage: writes kept for replicas that did not acknowledge them.

use std::collections::{BTreeMap, btree_map};

use super::requests::Put;
use crate::core::{
    record::Hint,
    types::{Key, NodeId, OpId},
};

/// The record size that counts as one hint toward the limit.
const BYTES_PER_HINT: usize = 256;

/// A shard's hints, and the completed puts that may still become hints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Hints {
    /// Puts that have been answered but that some replicas have yet to acknowledge. Most acknowledge shortly.
    pub(crate) trailing: BTreeMap<OpId, Put>,
    /// The size of the trailing puts' records, in bytes.
    pub(crate) trailing_bytes: usize,
    /// The hints for each replica that did not acknowledge in time. No inner map is empty.
    waiting: BTreeMap<NodeId, BTreeMap<Key, Hint>>,
    /// The number of hints, and the size of their records in bytes.
    count: usize,
    bytes: usize,
    /// The pages that each replica may still be sent before the next tick.
    pub(crate) pages: BTreeMap<NodeId, usize>,
    /// Whether the hint timer is armed.
    pub(crate) is_armed: bool,
}

impl Hints {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Returns the size in bytes of the records that the hints themselves hold.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Like [`Self::len`], but a large record counts as several hints.
    pub(crate) fn weight(&self) -> usize {
        self.count.max(self.bytes / knob!(BYTES_PER_HINT))
    }

    /// Returns whether a hint is new, or larger than the one that it would replace.
    pub(crate) fn would_grow(&self, owner: NodeId, key: &Key, hint: &Hint) -> bool {
        self.get(owner, key).is_none_or(|previous| bytes(key, previous) < bytes(key, hint))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the replicas that have hints waiting.
    pub(crate) fn owners(&self) -> Vec<NodeId> {
        self.waiting.keys().copied().collect()
    }

    /// Returns the hints for a replica in key order.
    pub(crate) fn for_owner(&self, owner: NodeId) -> impl Iterator<Item = (&Key, &Hint)> {
        self.waiting.get(&owner).into_iter().flatten()
    }

    pub(crate) fn get(&self, owner: NodeId, key: &Key) -> Option<&Hint> {
        self.waiting.get(&owner)?.get(key)
    }

    /// Stores a hint, replacing any previous one for that replica and key.
    pub(crate) fn insert(&mut self, owner: NodeId, key: Key, hint: Hint) {
        self.bytes += bytes(&key, &hint);
        let owner_hints = self.waiting.entry(owner).or_default();
        match owner_hints.get_mut(&key) {
            Some(previous) => self.bytes -= bytes(&key, &std::mem::replace(previous, hint)),
            None => {
                owner_hints.insert(key, hint);
                self.count += 1;
            }
        }
    }

    pub(crate) fn remove(&mut self, owner: NodeId, key: &Key) {
        let btree_map::Entry::Occupied(mut hints) = self.waiting.entry(owner) else { return };
        if let Some(hint) = hints.get_mut().remove(key) {
            self.count -= 1;
            self.bytes -= bytes(key, &hint);
        }
        if hints.get().is_empty() {
            hints.remove();
        }
    }

    /// Checks the invariants, and panics on a violation.
    pub(crate) fn check(&self, me: NodeId) {
        let mut count = 0;
        let mut held = 0;
        for (owner, hints) in &self.waiting {
            assert_ne!(*owner, me, "a hint targets this node");
            count += hints.len();
            held += hints.iter().map(|(key, hint)| bytes(key, hint)).sum::<usize>();
        }

        assert_eq!(self.count, count, "the hint count is wrong");
        assert_eq!(self.bytes, held, "the hint byte count is wrong");
        assert!(self.is_armed || self.is_empty(), "hints are waiting without a timer");
    }

    /// Asserts the bounds after a hint was added. A restart with fewer shards may recover more.
    pub(crate) fn assert_bounds(&self, max_hints: usize) {
        let hints = || self.waiting.values().flatten();
        assert_bound!(max_hints, hints().count(), max_hints);
        assert_budget!(
            BYTES_PER_HINT,
            hints().map(|(key, hint)| bytes(key, hint)),
            max_hints.saturating_mul(knob!(BYTES_PER_HINT))
        );
    }
}

/// Returns the bytes that a hint holds outside the store.
fn bytes(key: &Key, hint: &Hint) -> usize {
    match hint {
        Hint::Held(_) => 0,
        Hint::Kept(record) => record.bytes(key),
    }
}
