//! Leaves: the per-slot index from keys to cells.

use super::cells::CellId;
use crate::core::{
    record::RecordRef,
    types::{Key, Slot},
};

/// The maximum number of records in a leaf. A lookup scans all its fingerprints, and a range query reads all its
/// records.
const MAX_LEAF_RECORDS: usize = 256;

/// The number of fingerprints in a word.
const FINGERPRINTS_PER_WORD: usize = 4;

/// A slot with more leaves than this is large: the store indexes its keys by hash (`hash_index.rs`).
const MAX_UNINDEXED_LEAVES: usize = 8;

/// Counts of the tombstones and of the values with a TTL, in a leaf or in a single record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) tombstones: u16,
    pub(super) expiring: u16,
}

impl Counts {
    #[inline]
    pub(super) fn of(record: &RecordRef<'_>) -> Self {
        Self { tombstones: (!record.is_live()).into(), expiring: record.deadline.is_some().into() }
    }

    #[inline]
    pub(super) fn add(&mut self, other: Self) {
        self.tombstones += other.tombstones;
        self.expiring += other.expiring;
    }

    #[inline]
    pub(super) fn subtract(&mut self, other: Self) {
        self.tombstones -= other.tombstones;
        self.expiring -= other.expiring;
    }
}

/// An unordered set of a slot's records: all of them, or those in one key range.
///
/// Each record has a fingerprint, one byte of its key's hash, so that a lookup seldom reads the wrong record. All
/// fingerprints precede all cell ids in one allocation, of which a small slot needs a single cache line.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaf {
    /// The fingerprints, four to a word, and then the cell ids, four for each word of fingerprints.
    words: Box<[u32]>,
    len: u32,
    pub(super) counts: Counts,
}

impl Leaf {
    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    fn capacity(&self) -> usize {
        self.words.len() / (FINGERPRINTS_PER_WORD + 1) * FINGERPRINTS_PER_WORD
    }

    /// Returns the first word, or zero if the leaf has no allocation. Used for prefetching.
    pub(super) fn first_word(&self) -> u32 {
        self.words.first().copied().unwrap_or_default()
    }

    pub(super) fn at(&self, at: usize) -> CellId {
        CellId(self.words[self.capacity() / FINGERPRINTS_PER_WORD + at])
    }

    pub(super) fn cell_ids(&self) -> impl Iterator<Item = CellId> {
        let first = self.capacity() / FINGERPRINTS_PER_WORD;
        self.words[first..first + self.len()].iter().map(|cell_id| CellId(*cell_id))
    }

    /// Calls `inspect` on the cells whose fingerprints may match, until it returns a value. Returns that value with the
    /// record's index.
    pub(super) fn find<T>(
        &self,
        fingerprint: u8,
        inspect: impl Fn(CellId) -> Option<T>,
    ) -> Option<(usize, T)> {
        const ONES: u32 = 0x0101_0101;
        let (fingerprints, cell_ids) = self.words.split_at(self.capacity() / FINGERPRINTS_PER_WORD);
        let wanted = u32::from(fingerprint) * ONES;
        for (word, first) in fingerprints.iter().zip((0..).step_by(FINGERPRINTS_PER_WORD)) {
            let other = word ^ wanted;
            // Sets the high bit of each zero byte. A byte that follows a zero byte may be a false positive.
            let mut hits = other.wrapping_sub(ONES) & !other & (ONES << 7);
            while hits != 0 {
                let at = first + hits.trailing_zeros() as usize / 8;
                if at < self.len()
                    && let Some(found) = inspect(CellId(cell_ids[at]))
                {
                    return Some((at, found));
                }
                hits &= hits - 1;
            }
        }
        None
    }

    fn fingerprint(&self, at: usize) -> u8 {
        self.words[at / FINGERPRINTS_PER_WORD].to_le_bytes()[at % FINGERPRINTS_PER_WORD]
    }

    fn set(&mut self, at: usize, fingerprint: u8, cell_id: CellId) {
        let shift = 8 * (at % FINGERPRINTS_PER_WORD);
        let word = &mut self.words[at / FINGERPRINTS_PER_WORD];
        *word = *word & !(0xff << shift) | u32::from(fingerprint) << shift;
        self.put(at, cell_id);
    }

    pub(super) fn put(&mut self, at: usize, cell_id: CellId) {
        self.words[self.capacity() / FINGERPRINTS_PER_WORD + at] = cell_id.0;
    }

    /// Reallocates with an eighth of spare capacity. Doubling would waste a byte or two per record.
    fn resize(&mut self) {
        let fingerprint_words = (self.len() + self.len() / 8 + 1).div_ceil(FINGERPRINTS_PER_WORD);
        let old = std::mem::take(&mut self.words);
        let mut words = vec![0; fingerprint_words * (FINGERPRINTS_PER_WORD + 1)];
        let used = self.len().div_ceil(FINGERPRINTS_PER_WORD);
        let first = old.len() / (FINGERPRINTS_PER_WORD + 1);
        words[..used].copy_from_slice(&old[..used]);
        words[fingerprint_words..fingerprint_words + self.len()]
            .copy_from_slice(&old[first..first + self.len()]);
        self.words = words.into();
    }

    fn add(&mut self, fingerprint: u8, cell_id: CellId) {
        if self.len() == self.capacity() {
            self.resize();
        }
        self.len += 1;
        self.set(self.len() - 1, fingerprint, cell_id);
    }

    /// Removes a record, and moves the last one to its index.
    fn take(&mut self, at: usize) -> CellId {
        let cell_id = self.at(at);
        let last = self.len() - 1;
        self.set(at, self.fingerprint(last), self.at(last));
        self.len -= 1;
        if self.len() < self.capacity() / 2 {
            self.resize();
        }
        cell_id
    }

    /// Updates the cell id of a record that has moved.
    pub(super) fn moved(&mut self, from: CellId, to: CellId) {
        let at = self.cell_ids().position(|cell_id| cell_id == from);
        self.put(at.expect("a record is in its slot"), to);
    }
}

/// The state of a nonempty slot. It fills one cache line.
#[derive(Clone, Debug)]
#[repr(align(64))]
pub(super) struct SlotState {
    pub(super) slot: Slot,
    pub(super) tombstones: u32,
    pub(super) digest: u64,
    pub(super) leaves: Leaves,
}

/// The leaves of a slot: one at first, and more as the slot grows.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaves {
    first: Leaf,
    /// The further leaves, each with the lowest key of its range, in ascending order.
    more: Vec<(Key, Leaf)>,
}

impl Leaves {
    /// Returns the index of the leaf that covers a key.
    #[inline]
    fn leaf_index(&self, key: &[u8]) -> usize {
        self.more.partition_point(|(from, _)| from.as_bytes() <= key)
    }

    /// Returns the number of records.
    pub(super) fn len(&self) -> usize {
        self.first.len() + self.more.iter().map(|(_, leaf)| leaf.len()).sum::<usize>()
    }

    /// Returns whether there are no records, without visiting each leaf.
    pub(super) fn is_empty(&self) -> bool {
        self.first.len() == 0 && self.more.is_empty()
    }

    /// Returns whether the slot has too many leaves to read all of them in one step.
    #[inline]
    pub(super) fn is_large(&self) -> bool {
        self.more.len() >= knob!(MAX_UNINDEXED_LEAVES)
    }

    /// Returns the leaf that covers a key.
    #[inline]
    pub(super) fn leaf_for(&self, key: &[u8]) -> &Leaf {
        match self.leaf_index(key) {
            0 => &self.first,
            at => &self.more[at - 1].1,
        }
    }

    /// Returns the leaf that covers a key, for updating a cell id.
    pub(super) fn leaf_for_mut(&mut self, key: &[u8]) -> &mut Leaf {
        match self.leaf_index(key) {
            0 => &mut self.first,
            at => &mut self.more[at - 1].1,
        }
    }

    /// Adds the record of a new key, and splits the leaf if it overflows.
    pub(super) fn add<'a>(
        &mut self,
        fingerprint: u8,
        cell_id: CellId,
        record_at: impl Fn(CellId) -> RecordRef<'a>,
    ) {
        let record = record_at(cell_id);
        let at = self.leaf_index(record.key);
        let leaf = match at {
            0 => &mut self.first,
            at => &mut self.more[at - 1].1,
        };
        leaf.add(fingerprint, cell_id);
        leaf.counts.add(Counts::of(&record));
        if leaf.len() > knob!(MAX_LEAF_RECORDS) {
            let upper = split(leaf, record_at);
            self.more.insert(at, upper);
        }
    }

    /// Removes a record from the leaf that covers its key.
    pub(super) fn take(&mut self, record: &RecordRef<'_>, at: usize) -> CellId {
        let key = record.key;
        let leaf = self.leaf_index(record.key);
        self.leaf_for_mut(key).counts.subtract(Counts::of(record));
        let cell_id = self.leaf_for_mut(key).take(at);
        if leaf > 0 && self.more[leaf - 1].1.len() == 0 {
            self.more.remove(leaf - 1);
        }
        cell_id
    }

    /// Returns the leaves that hold the records after a key, in ascending order. The first may also hold earlier
    /// records.
    pub(super) fn after(&self, key: Option<&[u8]>) -> impl Iterator<Item = &Leaf> {
        let skipped = key.map_or(0, |key| self.leaf_index(key));
        let more = self.more[skipped.saturating_sub(1)..].iter().map(|(_, leaf)| leaf);
        (skipped == 0).then_some(&self.first).into_iter().chain(more)
    }
}

/// Splits off the upper half of a leaf, and returns it with its lowest key.
fn split<'a>(leaf: &mut Leaf, record_at: impl Fn(CellId) -> RecordRef<'a>) -> (Key, Leaf) {
    let old = std::mem::take(leaf);
    let record = |(at, cell_id)| (record_at(cell_id).key, old.fingerprint(at), cell_id);
    let mut all: Vec<(&[u8], u8, CellId)> = old.cell_ids().enumerate().map(record).collect();
    let half = all.len() / 2;
    let (_, (from, ..), _) = all.select_nth_unstable_by(half, |a, b| a.0.cmp(b.0));
    let from = Key::trusted(from);
    let mut upper = Leaf::default();
    for (at, (_, fingerprint, cell_id)) in all.into_iter().enumerate() {
        let part = if at < half { &mut *leaf } else { &mut upper };
        part.add(fingerprint, cell_id);
        part.counts.add(Counts::of(&record_at(cell_id)));
    }
    (from, upper)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{record::Version, time::Timestamp, types::NodeId};

    #[test]
    fn leaf_capacity_grows_by_an_eighth_and_shrinks_lazily() {
        let mut leaf = Leaf::default();
        for number in 0..1_000 {
            leaf.add(0, CellId(number));
            assert!(
                leaf.capacity() <= leaf.len() + leaf.len() / 8 + FINGERPRINTS_PER_WORD,
                "{number}: {}",
                leaf.capacity()
            );
        }
        let capacity = leaf.capacity();
        for _ in 0..100 {
            leaf.take(0);
        }
        assert_eq!(leaf.capacity(), capacity, "a few removals do not shrink the leaf");
    }

    #[test]
    fn empty_leaves_are_removed() {
        let keys: Vec<String> = (0..1_000).map(|number| format!("{number:04}")).collect();
        let key_at = |cell_id: CellId| keys[cell_id.0 as usize].as_bytes();
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        let tombstone = |key| RecordRef { key, version, value: None, deadline: None };
        let mut leaves = Leaves::default();
        for cell_id in 0..1_000 {
            leaves.add(0, CellId(cell_id), |at| tombstone(key_at(at)));
        }
        assert!(leaves.more.len() > 1);
        for key in &keys {
            let is_match = |cell_id| (key_at(cell_id) == key.as_bytes()).then_some(());
            let (at, ()) = leaves.leaf_for(key.as_bytes()).find(0, is_match).unwrap();
            leaves.take(&tombstone(key.as_bytes()), at);
        }
        assert_eq!((leaves.len(), leaves.more.len()), (0, 0));
    }
}
