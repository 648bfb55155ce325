//! Values whose deadlines have passed.
//!
//! Nothing is sorted by deadlines: that would cost memory for each value that has one. The records are gone through a few
//! at a time, and who reads one that was not reached yet looks at its deadline.

use super::{Store, cells::Place, slot_hash};
use crate::core::{
    record::RecordRef,
    ring::slot_of,
    time::{Deadline, Timestamp},
    types::Key,
};

impl Store {
    /// How many values have a deadline.
    pub fn mortal(&self) -> usize {
        self.mortal
    }

    /// Looks at the next few records. Those whose deadlines have passed become tombstones of the same version, so that no
    /// digest changes: how many did, and whether all records were gone through.
    pub fn expire(&mut self, most: usize, now: Timestamp) -> (usize, bool) {
        let next: Vec<Place> = self.cells.places_down_from(self.next).take(most + 1).collect();
        self.next = next.get(most).copied().unwrap_or(Place::LAST);
        let cells = next.into_iter().take(most).map(|place| self.cells.get(place));
        let has_passed = |deadline: Option<Deadline>| deadline.is_some_and(|it| it.has_passed(now));
        let gone: Vec<Key> =
            cells.filter(|cell| has_passed(cell.deadline)).map(|cell| cell.key()).collect();
        gone.iter().for_each(|key| self.end(key.as_bytes()));
        (gone.len(), self.next == Place::LAST)
    }

    /// A value becomes a tombstone.
    fn end(&mut self, key: &[u8]) {
        let (slot, mark) = (slot_of(key, self.size), self.mark(key));
        let state = self.slots.find_mut(slot_hash(slot), |state| state.slot == slot);
        let state = state.expect("a slot with a record has a state");
        let leaf = state.leaves.of_mut(key);
        let seen = |place| self.cells.of_key(place, key).map(|cell| (place, cell.version));
        let (at, (place, version)) = leaf.find(mark, seen).expect("it was there just now");
        let tombstone = RecordRef { key, version, value: None, deadline: None };
        let is_replaced = self.cells.replace(place, &tombstone);
        if !is_replaced {
            leaf.put(at, self.cells.add(&tombstone));
        }
        state.tombstones += 1;
        self.live -= 1;
        self.mortal -= 1;
        if !is_replaced {
            self.free(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::record::Record;
    use crate::core::{
        record::Version,
        types::{NodeId, Slot, Value},
    };

    const SIZE: u16 = 8;

    proptest! {
        #![proptest_config(crate::core::properties::usual())]

        /// Against a list: whatever came and went, all that is over is gone after a round, and no digest changes.
        #[test]
        fn all_that_is_over_becomes_a_tombstone_of_its_version(
            steps in prop::collection::vec((0u8..30, 0u64..9, 0usize..300, any::<bool>()), 0..200),
            most in 1usize..20,
        ) {
            let mut store = Store::new(1, SIZE);
            for (time, (key, ms, length, is_removed)) in (1..).zip(steps) {
                let key = key.to_string();
                let slot = slot_of(&key, SIZE);
                if is_removed {
                    store.remove(slot, &key);
                    continue;
                }
                let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
                let value = Value::trusted(&"v".repeat(length)).until(ms.try_into().ok());
                store.merge(slot, &key, &Record { version, value: Some(value) });
            }
            let (before, now) = (store.records(), Timestamp::from_micros(5_000));
            let digests: Vec<u64> = (0..SIZE).map(|slot| store.digest(Slot(slot))).collect();
            while !store.expire(most, now).1 {
                store.check();
            }
            store.check();
            let after: Vec<_> =
                before.into_iter().map(|(key, record)| (key, record.at(now))).collect();
            prop_assert_eq!(store.records(), after);
            let still: Vec<u64> = (0..SIZE).map(|slot| store.digest(Slot(slot))).collect();
            prop_assert_eq!(still, digests);
        }
    }
}
