//! Key listings. SCAN reads a slot in the order of its keys' hashes, so that a number can serve as the cursor.

use super::Store;
use crate::core::{
    record::{Listed, scan_position},
    time::{Deadline, Timestamp},
    types::{Key, Slot},
};

/// The cap on the page size that a very large slot gets beyond the requested count.
const MAX_PAGE_KEYS: usize = 4_096;

/// The maximum number of leaves that one call of [`Store::live_keys`] reads.
const MAX_LEAVES_READ: usize = 64;

impl Store {
    /// Returns up to `limit` live keys after a key, in ascending order, and the key to resume after if more may follow.
    /// Expired values are left out, so a page may be short. Leaves that hold only tombstones are not read.
    pub fn live_keys(
        &self,
        slot: Slot,
        after: Option<&Key>,
        limit: usize,
        now: Timestamp,
    ) -> (Vec<Key>, Option<Key>) {
        let Some(state) = self.slot(slot) else { return (Vec::new(), None) };
        let after = after.map(|key| key.as_bytes());
        let leaves = state.leaves.after(after);
        let leaves = leaves.filter(|leaf| usize::from(leaf.counts.tombstones) < leaf.len());
        let mut keys = Vec::new();
        let mut last = None;
        for (read, leaf) in leaves.enumerate() {
            // The first leaf may have no key after `after`, and stopping without a key would mean the end of the slot.
            if read >= knob!(MAX_LEAVES_READ) && last.is_some() {
                return (keys, last.map(Key::trusted));
            }
            for cell in self.first_in_leaf(leaf, after, usize::MAX).0 {
                if keys.len() == limit {
                    return (keys, last.map(Key::trusted));
                }
                keys.extend(cell.value_at(now).map(|_| cell.key()));
                last = Some(cell.key);
            }
        }
        (keys, None)
    }

    /// Returns a page of a slot's keys with their versions, starting at scan position `from`. Tombstones are included,
    /// and expired values count as tombstones. A page has about `count` keys, or more if the slot is very large.
    pub fn list(&self, slot: Slot, from: u32, count: usize, now: Timestamp) -> Listed {
        let Some(state) = self.slot(slot) else { return Listed::default() };
        let limit = (self.by_hash.count(state) / 64).min(MAX_PAGE_KEYS).max(count);
        let cell_ids = self.by_hash.candidates(state, from, limit).into_iter();
        let cells = cell_ids.map(|place| self.cells.get(place));
        let mut cells: Vec<_> = cells
            .map(|cell| (scan_position(cell.key), cell))
            .filter(|(place, _)| *place >= from)
            .collect();
        let next = (cells.len() > limit).then(|| {
            let first = cells.iter().map(|(place, _)| *place).min().unwrap_or(from);
            let (_, (next, _), _) = cells.select_nth_unstable_by_key(limit, |(place, _)| *place);
            // Keys with the same hash stay on one page.
            (*next).max(first.saturating_add(1))
        });
        let has_passed =
            |deadline: Option<Deadline>| deadline.is_some_and(|deadline| deadline.has_passed(now));
        let page = cells.into_iter().filter(|(place, _)| next.is_none_or(|next| *place < next));
        let keys = page.map(|(_, cell)| {
            (cell.key(), cell.version, cell.is_live() && !has_passed(cell.deadline))
        });
        Listed { keys: keys.collect(), next, horizon: Timestamp::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{
        record::{Record, Version},
        ring::slot_of,
        types::{NodeId, Value},
    };

    const SIZE: u16 = 8;
    const NOW: Timestamp = Timestamp::from_micros(5_000);

    fn slot() -> Slot {
        slot_of("t", SIZE)
    }

    fn key(number: usize) -> Key {
        Key::trusted(&format!("{{t}}{number:05}"))
    }

    fn put(store: &mut Store, number: usize, time: u64, value: Option<Value>) {
        let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
        assert!(store.merge(slot(), key(number).as_bytes(), &Record { version, value }));
    }

    fn expired() -> Option<Value> {
        Some(Value::trusted("v").until(1.try_into().ok()))
    }

    /// Returns the sorted live keys of a full scan, and the number of records that it reads.
    fn scan(store: &Store) -> (Vec<Key>, usize) {
        let mut keys = Vec::new();
        let mut read = 0;
        let mut next = Some(0);
        while let Some(from) = next {
            read += store.by_hash.candidates(store.slot(slot()).unwrap(), from, 256).len();
            let page = store.list(slot(), from, 256, NOW);
            keys.extend(page.keys.into_iter().filter(|entry| entry.2).map(|entry| entry.0));
            next = page.next;
        }
        keys.sort();
        (keys, read)
    }

    #[test]
    fn scan_of_a_large_slot_reads_each_record_about_once() {
        let mut store = Store::new(1, SIZE);
        for number in 0..10_000 {
            put(&mut store, number, 1, Some(Value::trusted("v")));
        }
        let (keys, read) = scan(&store);
        assert!(keys.into_iter().eq((0..10_000).map(key)));
        assert!(read < 10_100, "{read}");
    }

    #[test]
    fn hash_index_follows_records_that_grow_expire_and_are_purged() {
        let mut store = Store::new(1, SIZE);
        for number in 0..3_000 {
            put(&mut store, number, 1, Some(Value::trusted("v")));
        }
        for number in 0..3_000 {
            match number % 4 {
                0 => put(&mut store, number, 2, Some(Value::trusted(&"v".repeat(50)))),
                1 => put(&mut store, number, 2, expired()),
                2 => assert!(store.remove(slot(), key(number).as_bytes())),
                _ => {}
            }
        }
        while !store.expire(100, NOW).1 {}
        let live = |upto| (0..upto).filter(|number| matches!(number % 4, 0 | 3)).map(key);
        store.check();
        assert!(scan(&store).0.into_iter().eq(live(3_000)));
        for number in 100..3_000 {
            store.remove(slot(), key(number).as_bytes());
        }
        store.check();
        assert!(!store.slot(slot()).unwrap().leaves.is_large());
        assert!(scan(&store).0.into_iter().eq(live(100)));
    }

    #[test]
    fn live_keys_skips_tombstones_and_pages_through_expired_values() {
        for (dead, pages) in [(None, 1), (expired(), 2)] {
            let mut store = Store::new(1, SIZE);
            for number in 0..10_000 {
                put(&mut store, number, 1, dead.clone());
            }
            put(&mut store, 10_000, 1, Some(Value::trusted("v")));
            let mut keys = Vec::new();
            let mut after = None;
            for _ in 0..pages {
                assert!(keys.is_empty());
                (keys, after) = store.live_keys(slot(), after.as_ref(), 1, NOW);
            }
            assert_eq!((keys, after), (vec![key(10_000)], None));
        }
    }
}
