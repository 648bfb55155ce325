//! Leaves: the per-slot index from keys to cells.

use super::cells::Place;
use crate::core::{
    record::RecordRef,
    types::{Key, Slot},
};

/// The maximum number of records in a leaf. A lookup scans all its fingerprints, and a range query reads all its
/// records.
const MOST: usize = 256;

/// The number of fingerprints in a word.
const MARKS: usize = 4;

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

    fn room(&self) -> usize {
        self.words.len() / (MARKS + 1) * MARKS
    }

    /// Returns the first word, or zero if the leaf has no allocation. Used for prefetching.
    pub(super) fn first_word(&self) -> u32 {
        self.words.first().copied().unwrap_or_default()
    }

    pub(super) fn at(&self, at: usize) -> Place {
        Place(self.words[self.room() / MARKS + at])
    }

    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        let first = self.room() / MARKS;
        self.words[first..first + self.len()].iter().map(|place| Place(*place))
    }

    /// Calls `inspect` on the cells whose fingerprints may match, until it returns a value. Returns that value with the
    /// record's index.
    pub(super) fn find<T>(
        &self,
        mark: u8,
        seen: impl Fn(Place) -> Option<T>,
    ) -> Option<(usize, T)> {
        const ONES: u32 = 0x0101_0101;
        let (marks, places) = self.words.split_at(self.room() / MARKS);
        let wanted = u32::from(mark) * ONES;
        for (word, first) in marks.iter().zip((0..).step_by(MARKS)) {
            let other = word ^ wanted;
            // Sets the high bit of each zero byte. A byte that follows a zero byte may be a false positive.
            let mut hits = other.wrapping_sub(ONES) & !other & (ONES << 7);
            while hits != 0 {
                let at = first + hits.trailing_zeros() as usize / 8;
                if at < self.len()
                    && let Some(found) = seen(Place(places[at]))
                {
                    return Some((at, found));
                }
                hits &= hits - 1;
            }
        }
        None
    }

    fn mark(&self, at: usize) -> u8 {
        self.words[at / MARKS].to_le_bytes()[at % MARKS]
    }

    fn set(&mut self, at: usize, mark: u8, place: Place) {
        let shift = 8 * (at % MARKS);
        let word = &mut self.words[at / MARKS];
        *word = *word & !(0xff << shift) | u32::from(mark) << shift;
        self.put(at, place);
    }

    pub(super) fn put(&mut self, at: usize, place: Place) {
        self.words[self.room() / MARKS + at] = place.0;
    }

    /// Reallocates with an eighth of spare capacity. Doubling would waste a byte or two per record.
    fn resize(&mut self) {
        let marks = (self.len() + self.len() / 8 + 1).div_ceil(MARKS);
        let old = std::mem::take(&mut self.words);
        let mut words = vec![0; marks * (MARKS + 1)];
        let (used, first) = (self.len().div_ceil(MARKS), old.len() / (MARKS + 1));
        words[..used].copy_from_slice(&old[..used]);
        words[marks..marks + self.len()].copy_from_slice(&old[first..first + self.len()]);
        self.words = words.into();
    }

    fn add(&mut self, mark: u8, place: Place) {
        if self.len() == self.room() {
            self.resize();
        }
        self.len += 1;
        self.set(self.len() - 1, mark, place);
    }

    /// Removes a record, and moves the last one to its index.
    fn take(&mut self, at: usize) -> Place {
        let (place, last) = (self.at(at), self.len() - 1);
        self.set(at, self.mark(last), self.at(last));
        self.len -= 1;
        if self.len() < self.room() / 2 {
            self.resize();
        }
        place
    }

    /// Updates the cell id of a record that has moved.
    pub(super) fn moved(&mut self, from: Place, to: Place) {
        let at = self.places().position(|place| place == from);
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
    fn before(&self, key: &[u8]) -> usize {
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
        self.more.len() >= MAX_UNINDEXED_LEAVES
    }

    /// Returns the leaf that covers a key.
    #[inline]
    pub(super) fn of(&self, key: &[u8]) -> &Leaf {
        match self.before(key) {
            0 => &self.first,
            at => &self.more[at - 1].1,
        }
    }

    /// Returns the leaf that covers a key, for updating a cell id.
    pub(super) fn of_mut(&mut self, key: &[u8]) -> &mut Leaf {
        match self.before(key) {
            0 => &mut self.first,
            at => &mut self.more[at - 1].1,
        }
    }

    /// Adds the record of a new key, and splits the leaf if it overflows.
    pub(super) fn add<'a>(
        &mut self,
        mark: u8,
        place: Place,
        record_at: impl Fn(Place) -> RecordRef<'a>,
    ) {
        let record = record_at(place);
        let at = self.before(record.key);
        let leaf = match at {
            0 => &mut self.first,
            at => &mut self.more[at - 1].1,
        };
        leaf.add(mark, place);
        leaf.counts.add(Counts::of(&record));
        if leaf.len() > MOST {
            let upper = split(leaf, record_at);
            self.more.insert(at, upper);
        }
    }

    /// Removes a record from the leaf that covers its key.
    pub(super) fn take(&mut self, record: &RecordRef<'_>, at: usize) -> Place {
        let (key, leaf) = (record.key, self.before(record.key));
        self.of_mut(key).counts.subtract(Counts::of(record));
        let place = self.of_mut(key).take(at);
        if leaf > 0 && self.more[leaf - 1].1.len() == 0 {
            self.more.remove(leaf - 1);
        }
        place
    }

    /// Returns the leaves that hold the records after a key, in ascending order. The first may also hold earlier
    /// records.
    pub(super) fn behind(&self, key: Option<&[u8]>) -> impl Iterator<Item = &Leaf> {
        let skipped = key.map_or(0, |key| self.before(key));
        let more = self.more[skipped.saturating_sub(1)..].iter().map(|(_, leaf)| leaf);
        (skipped == 0).then_some(&self.first).into_iter().chain(more)
    }
}

/// Splits off the upper half of a leaf, and returns it with its lowest key.
fn split<'a>(leaf: &mut Leaf, record_at: impl Fn(Place) -> RecordRef<'a>) -> (Key, Leaf) {
    let old = std::mem::take(leaf);
    let record = |(at, place)| (record_at(place).key, old.mark(at), place);
    let mut all: Vec<(&[u8], u8, Place)> = old.places().enumerate().map(record).collect();
    let half = all.len() / 2;
    let (_, (from, ..), _) = all.select_nth_unstable_by(half, |a, b| a.0.cmp(b.0));
    let from = Key::trusted(from);
    let mut upper = Leaf::default();
    for (at, (_, mark, place)) in all.into_iter().enumerate() {
        let part = if at < half { &mut *leaf } else { &mut upper };
        part.add(mark, place);
        part.counts.add(Counts::of(&record_at(place)));
    }
    (from, upper)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{record::Version, time::Timestamp, types::NodeId};

    #[test]
    fn a_leaf_has_little_room_to_spare_and_keeps_it() {
        let mut leaf = Leaf::default();
        for number in 0..1_000 {
            leaf.add(0, Place(number));
            assert!(
                leaf.room() <= leaf.len() + leaf.len() / 8 + MARKS,
                "{number}: {}",
                leaf.room()
            );
        }
        let room = leaf.room();
        for _ in 0..100 {
            leaf.take(0);
        }
        assert_eq!(leaf.room(), room, "a few removals do not shrink the leaf");
    }

    #[test]
    fn leaves_that_are_empty_go() {
        let keys: Vec<String> = (0..1_000).map(|number| format!("{number:04}")).collect();
        let key_at = |place: Place| keys[place.0 as usize].as_bytes();
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        let tombstone = |key| RecordRef { key, version, value: None, deadline: None };
        let mut leaves = Leaves::default();
        (0..1_000).for_each(|place| leaves.add(0, Place(place), |at| tombstone(key_at(at))));
        assert!(leaves.more.len() > 1);
        for key in &keys {
            let is_it = |place| (key_at(place) == key.as_bytes()).then_some(());
            let (at, ()) = leaves.of(key.as_bytes()).find(0, is_it).unwrap();
            leaves.take(&tombstone(key.as_bytes()), at);
        }
        assert_eq!((leaves.len(), leaves.more.len()), (0, 0));
    }
}
