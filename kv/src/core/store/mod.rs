//! The in-memory store of a shard, with a digest for each slot and for each group of slots.
//!
//! This is the only part of the core that uses hash tables. Their order never leaks: iteration results are sorted.
//!
//! Each record is packed into a cell (`cells.rs`), and each slot has leaves that point to its cells (`leaf.rs`). A
//! lookup can miss the cache three times: on the leaf's fingerprints, on the cell id, and on the record. No operation does
//! more than a few passes over one leaf, because growth never triggers a copy or a rehash of the records.

mod budget;
mod cells;
mod comparison;
mod expiry;
mod expiry_index;
mod hash_index;
mod invariants;
mod leaf;
mod scan;

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64;

pub use self::budget::PageBudget;
use self::{
    cells::{CellId, Cells, MAX_PREFETCH_LINES, touch},
    expiry_index::ExpiryIndex,
    hash_index::HashIndex,
    leaf::{Counts, Leaf, Leaves, SlotState},
};
use crate::core::{
    record::{Record, RecordRef, Version},
    ring::slot_of,
    types::{Key, Slot},
};

/// The number of consecutive slots in a group. Each group has a digest.
pub const GROUP_SLOTS: u16 = 256;
/// The number of groups. See [`GROUP_SLOTS`].
pub const GROUPS: usize = 64;

/// The number of keys prefetched together, which exceeds the cache misses that a processor can overlap.
const PREFETCH_BATCH: usize = 16;

/// The records of a shard.
#[derive(Clone)]
pub struct Store {
    seed: u64,
    /// The ring's number of slots.
    size: u16,
    cells: Cells,
    slots: HashTable<SlotState>,
    /// The digest of each group of slots.
    groups: [u64; GROUPS],
    live: usize,
    /// The number of values with a TTL.
    expiring: usize,
    expiries: ExpiryIndex,
    by_hash: HashIndex,
}

impl Store {
    /// Creates an empty store for a ring of `size` slots. `seed` comes from the environment, and affects only how keys
    /// are hashed for lookup.
    pub fn new(seed: u64, size: u16) -> Self {
        let cells = Cells::default();
        let slots = HashTable::new();
        let groups = [0; GROUPS];
        let expiries = Default::default();
        let by_hash = Default::default();
        Self { seed, size, cells, slots, groups, live: 0, expiring: 0, expiries, by_hash }
    }

    /// Returns the number of records, including tombstones.
    pub fn len(&self) -> usize {
        self.cells.len()
    }

    /// Returns the bytes that the records occupy, including tombstones.
    pub fn bytes(&self) -> usize {
        self.cells.total_bytes()
    }

    /// Returns an upper bound on the size of one record, in bytes.
    pub(crate) fn largest_record(&self) -> usize {
        self.cells.largest()
    }

    /// Returns whether the store has no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of records that are not tombstones.
    pub fn live(&self) -> usize {
        self.live
    }

    /// Returns a key's record.
    pub fn get(&self, key: &(impl AsRef<[u8]> + ?Sized)) -> Option<Record> {
        self.get_in(slot_of(key, self.size), key.as_ref())
    }

    /// Returns a key's record, given its slot.
    #[inline]
    pub fn get_in(&self, slot: Slot, key: &[u8]) -> Option<Record> {
        self.find(slot, key).map(|cell| cell.record())
    }

    /// Returns a key's version.
    pub fn version(&self, key: &(impl AsRef<[u8]> + ?Sized)) -> Option<Version> {
        self.version_in(slot_of(key, self.size), key.as_ref())
    }

    /// Returns a key's version, given its slot.
    pub fn version_in(&self, slot: Slot, key: &[u8]) -> Option<Version> {
        self.find(slot, key).map(|cell| cell.version)
    }

    /// Borrows a key's record, given its slot.
    #[inline]
    pub fn find(&self, slot: Slot, key: &[u8]) -> Option<RecordRef<'_>> {
        let leaf = self.slot(slot)?.leaves.leaf_for(key);
        leaf.find(self.fingerprint(key), |cell_id| self.cells.get_if_key(cell_id, key))
            .map(|(_, cell)| cell)
    }

    /// Returns, for each key and version, whether the store holds exactly that version.
    pub fn holds(&self, records: &[(&[u8], Version)]) -> Vec<bool> {
        let slots: Vec<Slot> = records.iter().map(|(key, _)| slot_of(key, self.size)).collect();
        self.prefetch_versions(slots.iter().copied().zip(records.iter().map(|(key, _)| *key)));
        let is_held = |(slot, (key, version)): (&Slot, &(&[u8], Version))| {
            self.find(*slot, key).is_some_and(|cell| cell.version == *version)
        };
        slots.iter().zip(records).map(is_held).collect()
    }

    /// Prefetches the memory that lookups of these keys will read.
    ///
    /// Lookups are dominated by cache misses. Loads that do not depend on each other let the processor overlap many
    /// misses, instead of waiting for each in turn.
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = (Slot, &'a [u8])>) {
        self.prefetch_cells::<MAX_PREFETCH_LINES>(keys);
    }

    /// Like [`Store::prefetch`], for lookups that need no value.
    pub(crate) fn prefetch_versions<'a>(&self, keys: impl Iterator<Item = (Slot, &'a [u8])>) {
        self.prefetch_cells::<1>(keys);
    }

    /// Prefetches the index entries of keys, and up to `LINES` cache lines of each of their cells.
    fn prefetch_cells<'a, const LINES: usize>(
        &self,
        mut keys: impl Iterator<Item = (Slot, &'a [u8])>,
    ) {
        let mut sink = 0;
        loop {
            let mut states = [None; PREFETCH_BATCH];
            let mut count = 0;
            // The shorter a loop's body, the more of its iterations overlap their misses.
            for (state, (slot, key)) in states.iter_mut().zip(keys.by_ref()) {
                *state = self.slot(slot).map(|state| (state, key));
                count += 1;
            }
            let leaves =
                states.iter().flatten().map(|(state, key)| (state.leaves.leaf_for(key), *key));
            sink ^= leaves.clone().fold(0, |all, (leaf, _)| all ^ leaf.first_word());
            let mut cell_ids = [None; PREFETCH_BATCH];
            for (cell_id, (leaf, key)) in cell_ids.iter_mut().zip(leaves) {
                *cell_id = leaf.find(self.fingerprint(key), Some).map(|(_, cell_id)| cell_id);
            }
            let cells = cell_ids.map(|cell_id| cell_id.map(|cell_id| self.cells.bytes(cell_id)));
            sink ^= cells.iter().flatten().fold(0, |all, cell| all ^ touch::<LINES>(cell));
            if count < PREFETCH_BATCH {
                break;
            }
        }
        std::hint::black_box(sink);
    }

    /// Returns the one-byte fingerprint of a key that its leaf stores.
    #[inline]
    fn fingerprint(&self, key: &[u8]) -> u8 {
        self.fingerprint_of_hash(xxh3_64(key))
    }

    /// Returns the fingerprint for a key's hash.
    fn fingerprint_of_hash(&self, key_hash: u64) -> u8 {
        ((key_hash ^ self.seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8
    }

    /// Merges a record into `slot`, which must be its key's. Returns whether the record was stored, because the key was
    /// absent or older, or because the record is the tombstone of its expired value.
    pub fn merge(
        &mut self,
        slot: Slot,
        key: &(impl AsRef<[u8]> + ?Sized),
        record: &Record,
    ) -> bool {
        self.merge_ref(slot, &RecordRef::of(key.as_ref(), record))
    }

    /// Like [`Store::merge`], for a borrowed record.
    pub fn merge_ref(&mut self, slot: Slot, record: &RecordRef<'_>) -> bool {
        let key = record.key;
        let key_hash = xxh3_64(key);
        let fingerprint = self.fingerprint_of_hash(key_hash);
        let is_match = |state: &SlotState| state.slot == slot;
        let entry = self.slots.entry(slot_hash(slot), is_match, |state| slot_hash(state.slot));
        let new = || SlotState { slot, tombstones: 0, digest: 0, leaves: Leaves::default() };
        let state = entry.or_insert_with(new).into_mut();
        let leaf = state.leaves.leaf_for_mut(key);
        let inspect = |cell_id| {
            let cell = self.cells.get_if_key(cell_id, key)?;
            Some((cell_id, cell.version, Counts::of(&cell)))
        };
        let mut change = record_digest(key_hash, record.version);
        let mut freed = None;
        let cell_id = if let Some((at, (mut cell_id, old_version, old_counts))) =
            leaf.find(fingerprint, inspect)
        {
            let is_expiry =
                record.version == old_version && !record.is_live() && old_counts.expiring > 0;
            if !record.wins_over(old_version) && !is_expiry {
                return false;
            }
            change ^= record_digest(key_hash, old_version);
            self.live -= usize::from(old_counts.tombstones == 0);
            self.expiring -= usize::from(old_counts.expiring);
            state.tombstones -= u32::from(old_counts.tombstones);
            leaf.counts.subtract(old_counts);
            leaf.counts.add(Counts::of(record));
            if !self.cells.replace(cell_id, record) {
                let old = std::mem::replace(&mut cell_id, self.cells.add(record));
                leaf.put(at, cell_id);
                self.by_hash.moved(state, key, old, cell_id);
                freed = Some(old);
            }
            cell_id
        } else {
            let cell_id = self.cells.add(record);
            state.leaves.add(fingerprint, cell_id, |cell_id| self.cells.get(cell_id));
            self.by_hash.added(state, &self.cells, cell_id);
            cell_id
        };
        self.expiries.note(cell_id, record.deadline);
        state.tombstones += u32::from(record.value.is_none());
        state.digest ^= change;
        self.groups[group_of(slot)] ^= change;
        self.live += usize::from(record.value.is_some());
        self.expiring += usize::from(record.deadline.is_some());
        if let Some(cell_id) = freed {
            self.free(cell_id);
        }
        true
    }

    /// Frees an unreferenced cell, and updates the references to the cell that moves into its position.
    fn free(&mut self, cell_id: CellId) {
        let Some(from) = self.cells.remove(cell_id) else { return };
        let RecordRef { key, deadline, .. } = self.cells.get(cell_id);
        let slot = slot_of(key, self.size);
        let state = self.slots.find_mut(slot_hash(slot), |state| state.slot == slot);
        let state = state.expect("a slot with a record has a state");
        state.leaves.leaf_for_mut(key).moved(from, cell_id);
        self.by_hash.moved(state, key, from, cell_id);
        self.expiries.note(cell_id, deadline);
    }

    /// Returns a slot's digest, which is zero if the slot is empty. Barring a 64-bit hash collision, two replicas have
    /// equal digests exactly when they hold the same versions of the same keys.
    #[inline]
    pub fn digest(&self, slot: Slot) -> u64 {
        self.slot(slot).map_or(0, |state| state.digest)
    }

    /// Returns the nonempty slots with their digests, in ascending order.
    pub fn digests(&self) -> Vec<(Slot, u64)> {
        let mut all: Vec<_> = self.slots.iter().map(|state| (state.slot, state.digest)).collect();
        all.sort_unstable();
        all
    }

    /// Returns the nonempty slots that satisfy `predicate`, in ascending order.
    pub fn slots_matching(&self, predicate: impl Fn(&Slot) -> bool) -> Vec<Slot> {
        // A bitmap is faster than sorting thousands of slots, and `predicate` sees them in order.
        let mut words = vec![0_u64; usize::from(self.size).div_ceil(64)];
        for Slot(slot) in self.slots.iter().map(|state| state.slot) {
            words[usize::from(slot / 64)] |= 1 << (slot % 64);
        }
        let mut slots = Vec::new();
        for (at, mut word) in (0..).zip(words) {
            while word != 0 {
                slots.push(Slot(64 * at + word.trailing_zeros() as u16));
                word &= word - 1;
            }
        }
        slots.retain(predicate);
        slots
    }

    /// Returns the digest of each group: the XOR of its slots' digests.
    pub fn groups(&self) -> &[u64; GROUPS] {
        &self.groups
    }

    /// Returns the group digests over the slots that satisfy `predicate`. Visits every nonempty slot.
    pub fn groups_of(&self, predicate: impl Fn(Slot) -> bool) -> [u64; GROUPS] {
        let mut groups = [0; GROUPS];
        for state in self.slots.iter().filter(|state| predicate(state.slot)) {
            groups[group_of(state.slot)] ^= state.digest;
        }
        groups
    }

    /// Returns the number of records in a slot.
    pub fn count(&self, slot: Slot) -> usize {
        self.slot(slot).map_or(0, |state| self.by_hash.count(state))
    }

    /// Returns the number of records in a slot that are not tombstones.
    pub fn live_in(&self, slot: Slot) -> usize {
        self.slot(slot).map_or(0, |state| self.by_hash.count(state) - state.tombstones as usize)
    }

    /// Returns up to `limit` versions of a slot after a key, in key order, and whether they are the last.
    pub fn versions(
        &self,
        slot: Slot,
        after: Option<&Key>,
        limit: usize,
    ) -> (Vec<(Key, Version)>, bool) {
        self.page_with(slot, after, &mut PageBudget::for_records(limit), |cell| cell.version)
    }

    /// Returns as many records of a slot after a key as `budget` allows, in key order, and whether they are the last.
    pub fn page(
        &self,
        slot: Slot,
        after: Option<&Key>,
        budget: &mut PageBudget,
    ) -> (Vec<(Key, Record)>, bool) {
        self.page_with(slot, after, budget, |cell| cell.record())
    }

    fn page_with<T>(
        &self,
        slot: Slot,
        after: Option<&Key>,
        budget: &mut PageBudget,
        project: impl Fn(&RecordRef<'_>) -> T,
    ) -> (Vec<(Key, T)>, bool) {
        let Some(state) = self.slot(slot) else { return (Vec::new(), true) };
        let after = after.map(|key| key.as_bytes());
        let mut page = Vec::new();
        for leaf in state.leaves.after(after) {
            let (cells, is_truncated) = self.first_in_leaf(leaf, after, budget.records);
            for cell in &cells {
                if budget.is_exhausted() {
                    return (page, false);
                }
                budget.take(cell.bytes());
                page.push((cell.key(), project(cell)));
            }
            if is_truncated {
                return (page, false);
            }
        }
        (page, true)
    }

    /// Returns the first `limit` records of a leaf after a key, in key order, and whether the leaf has more.
    fn first_in_leaf(
        &self,
        leaf: &Leaf,
        after: Option<&[u8]>,
        limit: usize,
    ) -> (Vec<RecordRef<'_>>, bool) {
        // Prefetch all cells together, as in [`Store::prefetch`].
        let encoded = leaf.cell_ids().map(|cell_id| self.cells.bytes(cell_id));
        std::hint::black_box(encoded.fold(0, |all, cell| all ^ touch::<MAX_PREFETCH_LINES>(cell)));
        let cells = leaf.cell_ids().map(|cell_id| self.cells.get(cell_id));
        let is_after = |cell: &RecordRef<'_>| after.is_none_or(|after| cell.key > after);
        let mut cells: Vec<RecordRef<'_>> = cells.filter(is_after).collect();
        let is_truncated = cells.len() > limit;
        if is_truncated {
            cells.select_nth_unstable_by(limit, |a, b| a.key.cmp(b.key));
            cells.truncate(limit);
        }
        cells.sort_unstable_by(|a, b| a.key.cmp(b.key));
        (cells, is_truncated)
    }

    /// Returns the tombstones among the next `limit` records of a slot after a key, in key order, and the last key
    /// examined if more records follow.
    pub fn tombstones(
        &self,
        slot: Slot,
        after: Option<&Key>,
        limit: usize,
    ) -> (Vec<(Key, Version)>, Option<Key>) {
        let budget = &mut PageBudget::for_records(limit);
        let (records, is_last) =
            self.page_with(slot, after, budget, |cell| (cell.version, cell.is_live()));
        let upto = records.last().map(|(key, _)| key.clone()).filter(|_| !is_last);
        let dead = records.into_iter().filter(|(_, (_, is_live))| !is_live);
        (dead.map(|(key, (version, _))| (key, version)).collect(), upto)
    }

    /// Returns the slots that have tombstones, in ascending order.
    pub fn slots_with_tombstones(&self) -> Vec<Slot> {
        let some = self.slots.iter().filter(|state| state.tombstones > 0);
        let mut slots: Vec<Slot> = some.map(|state| state.slot).collect();
        slots.sort_unstable();
        slots
    }

    /// Drops up to `limit` records of a slot, and returns their keys in ascending order. Repeated calls empty the slot.
    pub fn drop_some(&mut self, slot: Slot, limit: usize) -> Vec<Key> {
        let Some(state) = self.slot(slot) else { return Vec::new() };
        let cell_ids = state.leaves.after(None).flat_map(|leaf| leaf.cell_ids());
        let mut keys: Vec<Key> =
            cell_ids.take(limit).map(|cell_id| self.cells.get(cell_id).key()).collect();
        keys.sort_unstable();
        for key in &keys {
            assert!(self.remove(slot, key.as_bytes()), "{key:?} is not found by its key");
        }
        keys
    }

    /// Removes a key's record, whether value or tombstone. Returns false if there is none.
    pub fn remove(&mut self, slot: Slot, key: &(impl AsRef<[u8]> + ?Sized)) -> bool {
        let key = key.as_ref();
        let fingerprint = self.fingerprint(key);
        let found = self.slots.find_entry(slot_hash(slot), |state| state.slot == slot);
        let Ok(mut entry) = found else { return false };
        let state = entry.get_mut();
        let leaf = state.leaves.leaf_for(key);
        let found = leaf.find(fingerprint, |cell_id| self.cells.get_if_key(cell_id, key));
        let Some((at, cell)) = found else { return false };
        let cell_id = state.leaves.take(&cell, at);
        self.by_hash.removed(state, key, cell_id);
        let part = record_digest(xxh3_64(key), cell.version);
        self.live -= usize::from(cell.is_live());
        self.expiring -= usize::from(cell.deadline.is_some());
        self.groups[group_of(slot)] ^= part;
        state.digest ^= part;
        state.tombstones -= u32::from(!cell.is_live());
        if state.leaves.is_empty() {
            entry.remove();
        }
        self.free(cell_id);
        true
    }

    fn all(&self) -> impl Iterator<Item = RecordRef<'_>> {
        self.cells.cell_ids().map(|cell_id| self.cells.get(cell_id))
    }

    /// Returns all records, in key order.
    pub fn records(&self) -> Vec<(Key, Record)> {
        let mut all: Vec<(Key, Record)> =
            self.all().map(|cell| (cell.key(), cell.record())).collect();
        all.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        all
    }

    #[inline]
    fn slot(&self, slot: Slot) -> Option<&SlotState> {
        self.slots.find(slot_hash(slot), |state| state.slot == slot)
    }
}

fn group_of(slot: Slot) -> usize {
    usize::from(slot.0 / GROUP_SLOTS) % GROUPS
}

fn slot_hash(slot: Slot) -> u64 {
    u64::from(slot.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Returns a record's contribution to its slot's digest: the SplitMix64 finalizer over the key's hash and the version.
fn record_digest(key_hash: u64, version: Version) -> u64 {
    let word = u64::from(version.node.0).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut z = key_hash ^ version.timestamp.0.rotate_left(32) ^ word;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::core::{
        time::Timestamp,
        types::{NodeId, Value},
    };

    const SIZE: u16 = 8;

    fn record(time: u64, node: u32, value: Option<&str>) -> Record {
        let version = Version { timestamp: Timestamp(time), node: NodeId(node) };
        Record { version, value: value.map(Value::trusted) }
    }

    fn put(store: &mut Store, key: &str, record: &Record) -> bool {
        store.merge(slot_of(key, SIZE), key, record)
    }

    /// Nodes of different releases compare digests.
    #[test]
    fn digests_are_stable_across_releases() {
        let version = Version { timestamp: Timestamp(2), node: NodeId(3) };
        assert_eq!(record_digest(1, version), 3_250_253_608_604_881_875);
    }

    #[test]
    fn slot_state_fits_one_cache_line() {
        assert_eq!(size_of::<SlotState>(), 64);
    }

    #[test]
    fn page_respects_byte_budget_but_returns_at_least_one() {
        let mut store = Store::new(1, SIZE);
        assert!(store.is_empty());
        for key in ["{a}1", "{a}2", "{a}3"] {
            put(&mut store, key, &record(1, 1, Some(&"v".repeat(96))));
        }
        assert!(!store.is_empty());
        assert_ne!(store, Store::new(1, SIZE));
        let slot = slot_of("a", SIZE);
        for (bytes, found) in [(1, 1), (100, 1), (101, 2), (200, 2), (201, 3)] {
            let mut budget = PageBudget { records: 9, bytes };
            let (page, is_last) = store.page(slot, None, &mut budget);
            assert_eq!((page.len(), is_last), (found, found == 3), "{bytes}");
            assert_eq!(budget.records, 9 - found);
        }
        let now = Timestamp::default();
        assert_eq!(store.live_keys(slot, None, 2, now).0, ["{a}1", "{a}2"].map(Key::trusted));
        assert_eq!((0..SIZE).map(|slot| store.live_in(Slot(slot))).sum::<usize>(), 3);
        put(&mut store, "{a}0", &record(1, 1, None));
        assert_eq!(store.live_in(slot), 3);
        let mut others = [Store::new(1, SIZE), Store::new(1, SIZE)];
        put(&mut others[0], "{a}0", &record(1, 1, None));
        put(&mut others[1], "{a}1", &record(1, 1, None));
        assert!(others[0] != others[1]);
        assert_eq!(store.drop_some(slot, 9), ["{a}0", "{a}1", "{a}2", "{a}3"].map(Key::trusted));
    }

    #[test]
    fn large_slot_pages_in_order_and_accepts_dropped_keys_again() {
        let mut store = Store::new(3, SIZE);
        let slot = slot_of("{tag}", SIZE);
        let mut model = BTreeMap::new();
        for round in 1..=2 {
            for number in 0..10_000u64 {
                let key = format!("{{tag}}{}", number * 7_919 % 10_007);
                let new = record(round, 1, Some("a value that is too long for the item"));
                assert!(put(&mut store, &key, &new));
                model.insert(Key::trusted(&key), new);
            }
            store.check();
            let mut all = Vec::new();
            let mut after = None;
            while let (page, false) =
                store.page(slot, after.as_ref(), &mut PageBudget::for_records(256))
            {
                after = page.last().map(|(key, _)| key.clone());
                all.extend(page);
            }
            all.extend(store.page(slot, after.as_ref(), &mut PageBudget::for_records(256)).0);
            assert!(all.iter().map(|(key, record)| (key, record)).eq(&model));
            let dropped = store.drop_some(slot, 3_000);
            assert_eq!(dropped.len(), 3_000);
            store.check();
            model.retain(|key, _| dropped.binary_search(key).is_err());
        }
    }

    #[test]
    fn live_keys_omits_deleted_and_expired_keys() {
        let mut store = Store::new(1, SIZE);
        let until = |ms: u64| {
            let value = Value::trusted("v").until(ms.try_into().ok());
            Record { value: Some(value), ..record(1, 1, None) }
        };
        put(&mut store, "{a}deleted", &record(1, 1, None));
        put(&mut store, "{a}expired", &until(1));
        put(&mut store, "{a}later", &until(9));
        put(&mut store, "{a}plain", &record(1, 1, Some("v")));
        let (keys, _) = store.live_keys(slot_of("a", SIZE), None, 9, Timestamp::from_micros(5_000));
        assert_eq!(keys, ["{a}later", "{a}plain"].map(Key::trusted));
    }

    /// The table picks a bucket from the low bits of a hash. Slots that share them would be searched linearly.
    #[test]
    fn slot_hash_is_collision_free_in_a_full_size_table() {
        let size = crate::core::ring::RING_SIZE;
        let buckets = (0..size).map(|slot| slot_hash(Slot(slot)) % u64::from(size));
        assert_eq!(buckets.collect::<std::collections::BTreeSet<_>>().len(), usize::from(size));
    }

    #[test]
    fn empty_keys_and_values_are_stored_like_others() {
        let mut store = Store::new(1, SIZE);
        assert!(put(&mut store, "", &record(1, 1, Some(""))));
        assert_eq!(store.get(""), Some(record(1, 1, Some(""))));
        assert!(put(&mut store, "", &record(2, 1, None)));
        assert_eq!(store.get(""), Some(record(2, 1, None)));
        assert_eq!((store.len(), store.live()), (1, 0));
        store.check();
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        /// Compares the store with a `BTreeMap`, using long and short keys and values.
        #[test]
        fn store_behaves_like_last_write_wins_map(
            steps in prop::collection::vec((0usize..12, 0u64..20, 0u32..3, 0usize..60), 0..200),
        ) {
            let mut store = Store::new(7, SIZE);
            let mut model: BTreeMap<String, Record> = BTreeMap::new();
            for (key, time, node, length) in steps {
                let key = "k".repeat(key * 5);
                let value = format!("{time}/{node}/{}", "v".repeat(length));
                let new = record(time, node, (length % 7 != 0).then_some(value.as_str()));
                let wins = model.get(&key).is_none_or(|old| new.version > old.version);
                prop_assert_eq!(put(&mut store, &key, &new), wins);
                if wins {
                    model.insert(key.clone(), new);
                }
                prop_assert_eq!(store.get(&key), model.get(&key).cloned());
            }
            store.check();
            let all: Vec<(Key, Record)> =
                model.iter().map(|(key, record)| (Key::trusted(key), record.clone())).collect();
            prop_assert_eq!(store.records(), all);
        }

        #[test]
        fn consecutive_pages_cover_entire_slot(
            keys in prop::collection::btree_set(0u32..1_000, 0..40),
            limit in 1usize..20,
        ) {
            let mut store = Store::new(1, SIZE);
            let keys: Vec<String> = keys.iter().map(|key| format!("{{tag}}{key}")).collect();
            for key in &keys {
                put(&mut store, key, &record(1, 1, Some("v")));
            }
            put(&mut store, "elsewhere", &record(1, 1, Some("v")));
            let slot = slot_of("{tag}", SIZE);
            let (mut all, mut after) = (Vec::new(), None);
            loop {
                let (page, is_last) = store.page(slot, after.as_ref(), &mut PageBudget::for_records(limit));
                prop_assert!(page.len() <= limit && (is_last || page.len() == limit));
                after = page.last().map(|(key, _)| key.clone());
                all.extend(page);
                if is_last {
                    break;
                }
            }
            prop_assert_eq!(store.count(slot), all.len());
            let versions: Vec<(Key, Version)> =
                all.iter().map(|(key, record)| (key.clone(), record.version)).collect();
            for first in 0..=versions.len() {
                let after = first.checked_sub(1).map(|at| &versions[at].0);
                let (some, is_last) = store.versions(slot, after, limit);
                let upto = versions.len().min(first + limit);
                prop_assert_eq!(&some, &versions[first..upto]);
                prop_assert_eq!(is_last, upto == versions.len());
            }
            let mut of_slot = store.records();
            of_slot.retain(|(key, _)| slot_of(key.as_bytes(), SIZE) == slot);
            prop_assert_eq!(all, of_slot);
        }

        /// Compares the store with a `BTreeMap`, for small and large slots that are dropped in batches.
        #[test]
        #[ignore = "slow without optimization; run by `cargo verify --all`"]
        fn slot_of_any_size_pages_and_drops_in_batches(
            keys in 0u32..1_500,
            step in prop::sample::select(vec![1u32, 7, 389, 1_499]),
            (limit, dropped) in (1usize..700, 100usize..700),
            after in 0u32..1_600,
        ) {
            let mut store = Store::new(u64::from(keys), SIZE);
            let mut model: BTreeMap<Key, Record> = BTreeMap::new();
            for number in 0..keys {
                let key = format!("{{tag}}{}", u64::from(number) * u64::from(step) % 1_511);
                let new = record(u64::from(number) + 1, 1, (number % 5 != 0).then_some("v"));
                prop_assert!(put(&mut store, &key, &new));
                model.insert(Key::trusted(&key), new);
            }
            put(&mut store, "elsewhere", &record(1, 1, Some("v")));
            let slot = slot_of("{tag}", SIZE);
            store.check();
            prop_assert_eq!(store.count(slot), model.len());
            let some: Vec<Key> = (0..1_511).map(|key| Key::trusted(&format!("{{tag}}{key}"))).collect();
            let of_turn = |turn: u64| {
                some.iter().map(move |key| (key.as_bytes(), record(turn, 1, None).version))
            };
            let queries: Vec<(&[u8], Version)> = of_turn(1).chain(of_turn(u64::from(keys))).chain(
                model.iter().map(|(key, record)| (key.as_bytes(), record.version)),
            ).collect();
            let expected: Vec<bool> =
                queries.iter().map(|(key, version)| store.version(key) == Some(*version)).collect();
            prop_assert!(expected.ends_with(&vec![true; model.len()]));
            prop_assert_eq!(store.holds(&queries), expected);
            let after = Key::trusted(&format!("{{tag}}{after}"));
            let (page, is_last) = store.page(slot, Some(&after), &mut PageBudget::for_records(limit));
            let remaining = model.iter().filter(|(key, _)| **key > after);
            let expected: Vec<(Key, Record)> =
                remaining.clone().take(limit).map(|(key, record)| (key.clone(), record.clone())).collect();
            prop_assert_eq!(page, expected);
            prop_assert_eq!(is_last, remaining.count() <= limit);
            let mut all = Vec::new();
            loop {
                let keys = store.drop_some(slot, dropped);
                store.check();
                prop_assert!(keys.len() == dropped || store.count(slot) == 0);
                if keys.is_empty() {
                    break;
                }
                for key in &keys {
                    assert_eq!(store.get(key.as_bytes()), None);
                }
                all.extend(keys);
            }
            all.sort();
            prop_assert_eq!(all, model.into_keys().collect::<Vec<_>>());
            prop_assert_eq!((store.len(), store.digest(slot)), (1, 0));
        }

        /// Compares the store with a `BTreeMap`, for slots of one leaf and of many, removing from any position.
        #[test]
        #[ignore = "slow without optimization; run by `cargo verify --all`"]
        fn remove_works_at_any_position_in_a_slot(
            keys in prop::sample::select(vec![1u32, 2, 40, 700, 1_500]),
            step in prop::sample::select(vec![1u32, 7, 389, 1_499]),
            seed: u64,
        ) {
            let mut store = Store::new(seed, SIZE);
            let mut model: BTreeMap<Key, Record> = BTreeMap::new();
            let key = |number: u32| Key::trusted(&format!("{{tag}}{}", number % 1_511));
            let new = |number: u32| record(u64::from(number) + 1, 1, (!number.is_multiple_of(5)).then_some("v"));
            let slot = slot_of("{tag}", SIZE);
            for number in 0..keys {
                store.merge(slot, key(number).as_bytes(), &new(number));
                model.insert(key(number), new(number));
            }
            put(&mut store, "elsewhere", &record(1, 1, Some("v")));
            let digest_of = |model: &BTreeMap<Key, Record>| {
                let mut store = Store::new(1, SIZE);
                for (key, record) in model {
                    store.merge(slot, key.as_bytes(), record);
                }
                store.digest(slot)
            };
            for turn in 0..keys {
                let key = key(turn * step);
                prop_assert_eq!(store.remove(slot, key.as_bytes()), model.remove(&key).is_some());
                prop_assert_eq!(store.get(key.as_bytes()), None);
                if turn % 97 == 0 || model.len() < 3 {
                    store.check();
                    prop_assert_eq!(store.digest(slot), digest_of(&model));
                    let expected: Vec<_> = model.clone().into_iter().collect();
                    prop_assert_eq!(store.page(slot, None, &mut PageBudget::for_records(2_000)), (expected, true));
                }
            }
            // A removed key can be inserted again.
            let again = new(1);
            prop_assert_eq!(store.merge(slot, key(1).as_bytes(), &again), !model.contains_key(&key(1)));
            store.check();
        }

        #[test]
        fn digests_are_independent_of_write_order_and_seed(
            writes in prop::collection::vec((0usize..6, 1u64..9), 0..40),
        ) {
            let (mut one, mut other) = (Store::new(1, SIZE), Store::new(2, SIZE));
            let write = |store: &mut Store, (key, time): &(usize, u64)| {
                put(store, &format!("key{key}"), &record(*time, 1, Some("v")));
            };
            for (first, last) in writes.iter().zip(writes.iter().rev()) {
                write(&mut one, first);
                write(&mut other, last);
            }
            prop_assert_eq!(one.digests(), other.digests());
            prop_assert!(one == other);
        }
    }
}
