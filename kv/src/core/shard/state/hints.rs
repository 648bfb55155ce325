//! What a shard keeps for owners that did not acknowledge it.

use std::collections::{BTreeMap, btree_map};

use super::requests::Put;
use crate::core::{
    record::Hint,
    types::{Key, NodeId, OpId},
};

/// A record of the usual size has no more.
const USUAL_BYTES: usize = 256;

/// What a shard keeps for owners that did not acknowledge it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Hints {
    /// Puts that are answered, and that some owners have still to acknowledge: most will, in a moment.
    pub(crate) trailing: BTreeMap<OpId, Put>,
    /// The bytes of their records.
    pub(crate) trailing_bytes: usize,
    /// Those that did not in time, each with what it lacks. None of them lacks nothing.
    waiting: BTreeMap<NodeId, BTreeMap<Key, Hint>>,
    /// How many hints wait, and the bytes of their records.
    count: usize,
    bytes: usize,
    /// Pages that may still be sent to each before the timer fires.
    pub(crate) pages: BTreeMap<NodeId, usize>,
    /// The timer is armed.
    pub(crate) is_armed: bool,
}

impl Hints {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// The bytes of the records that they have themselves.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// As [`Self::len`], but a record of many bytes counts for more than one.
    pub(crate) fn weight(&self) -> usize {
        self.count.max(self.bytes / USUAL_BYTES)
    }

    /// Whether a hint takes more than the one in its place.
    pub(crate) fn would_grow(&self, owner: NodeId, key: &Key, hint: &Hint) -> bool {
        self.get(owner, key).is_none_or(|before| bytes(key, before) < bytes(key, hint))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The owners that hints wait for.
    pub(crate) fn owners(&self) -> Vec<NodeId> {
        self.waiting.keys().copied().collect()
    }

    /// The hints for an owner, ascending by key.
    pub(crate) fn of(&self, owner: NodeId) -> impl Iterator<Item = (&Key, &Hint)> {
        self.waiting.get(&owner).into_iter().flatten()
    }

    pub(crate) fn get(&self, owner: NodeId, key: &Key) -> Option<&Hint> {
        self.waiting.get(&owner)?.get(key)
    }

    /// Keeps a hint, in place of an older one of that key.
    pub(crate) fn insert(&mut self, owner: NodeId, key: Key, hint: Hint) {
        self.bytes += bytes(&key, &hint);
        let of_owner = self.waiting.entry(owner).or_default();
        match of_owner.get_mut(&key) {
            Some(before) => self.bytes -= bytes(&key, &std::mem::replace(before, hint)),
            None => {
                of_owner.insert(key, hint);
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

    /// Panics when something that must always hold does not.
    pub(crate) fn check(&self, me: NodeId) {
        let (mut count, mut held) = (0, 0);
        for (owner, hints) in &self.waiting {
            assert_ne!(*owner, me, "a hint for this node itself");
            count += hints.len();
            held += hints.iter().map(|(key, hint)| bytes(key, hint)).sum::<usize>();
        }
        assert_eq!(self.count, count, "hints that were not counted");
        assert_eq!(self.bytes, held, "bytes of hints that were not counted");
        assert!(self.is_armed || self.is_empty(), "hints that nothing will send");
    }
}

/// What a hint holds that is not in the store.
fn bytes(key: &Key, hint: &Hint) -> usize {
    match hint {
        Hint::Held(_) => 0,
        Hint::Kept(record) => record.bytes(key),
    }
}
