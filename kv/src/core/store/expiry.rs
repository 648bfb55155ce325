//! Expiry: turns values whose TTL has run out into tombstones.
//!
//! A read checks the expiry time itself, so it never depends on the sweep.

use super::{Store, cells::CellId, expiry_index::BLOCK_CELLS, leaf::Counts, slot_hash};
use crate::core::{
    record::{RecordRef, Version},
    ring::slot_of,
    time::Timestamp,
    types::{Key, Slot},
};

/// The number of bounds that cost about as much to check as one record.
const BOUNDS_PER_RECORD: usize = 8;

impl Store {
    /// Returns the number of values with a TTL.
    pub fn expiring(&self) -> usize {
        self.expiring
    }

    /// Returns the number of values with a TTL in a slot.
    pub fn expiring_in(&self, slot: Slot) -> usize {
        let leaves = self.slot(slot).into_iter().flat_map(|state| state.leaves.after(None));
        leaves.map(|leaf| usize::from(leaf.counts.expiring)).sum()
    }

    /// Continues the sweep for the cost of reading about `limit` records. Expired values become tombstones of the same
    /// version, so that no digest changes. Returns their number, and whether the sweep is complete.
    pub fn expire(&mut self, limit: usize, now: Timestamp) -> (usize, bool) {
        self.expire_with(limit, now, |_| {})
    }

    /// Like [`Store::expire`], and passes each new tombstone to `on_expired`.
    pub(crate) fn expire_with(
        &mut self,
        limit: usize,
        now: Timestamp,
        mut on_expired: impl FnMut(&RecordRef<'_>),
    ) -> (usize, bool) {
        let mut expired = Vec::new();
        let mut budget = limit.max(1).saturating_mul(BOUNDS_PER_RECORD);
        while budget > 0
            && let Some((size, block)) = self.expiries.next_block()
        {
            let read = self.sweep_block(size, block, now, &mut expired);
            budget = budget.saturating_sub(1 + read * BOUNDS_PER_RECORD);
        }
        for key in expired.iter() {
            let version = self.expire_key(key.as_bytes());
            on_expired(&RecordRef::tombstone(key.as_bytes(), version));
        }
        (expired.len(), !self.expiries.is_sweeping())
    }

    /// If a block's bound has passed, adds its expired keys to `expired` and recomputes the bound from the other
    /// values. Returns the number of records read.
    fn sweep_block(
        &mut self,
        size: usize,
        block: usize,
        now: Timestamp,
        expired: &mut Vec<Key>,
    ) -> usize {
        if !self.expiries.take_due(size, block, now) {
            return 0;
        }
        let cells = block * knob!(BLOCK_CELLS)
            ..self.cells.class_len(size).min((block + 1) * knob!(BLOCK_CELLS));
        for cell_id in cells.clone().rev().map(|number| CellId::new(size, number)) {
            let cell = self.cells.get(cell_id);
            match cell.deadline {
                Some(deadline) if deadline.has_passed(now) => expired.push(cell.key()),
                deadline => self.expiries.note(cell_id, deadline),
            }
        }
        cells.len()
    }

    /// Replaces an expired value with a tombstone of the same version, and returns that version.
    pub(crate) fn expire_key(&mut self, key: &[u8]) -> Version {
        let slot = slot_of(key, self.size);
        let fingerprint = self.fingerprint(key);
        let state = self.slots.find_mut(slot_hash(slot), |state| state.slot == slot);
        let state = state.expect("a slot with a record has a state");
        let leaf = state.leaves.leaf_for_mut(key);
        let inspect =
            |cell_id| self.cells.get_if_key(cell_id, key).map(|cell| (cell_id, cell.version));
        let (at, (cell_id, version)) =
            leaf.find(fingerprint, inspect).expect("the sweep just found the key");
        let tombstone = RecordRef::tombstone(key, version);
        let is_replaced = self.cells.replace(cell_id, &tombstone);
        leaf.counts.subtract(Counts { tombstones: 0, expiring: 1 });
        leaf.counts.add(Counts::of(&tombstone));
        if !is_replaced {
            let new = self.cells.add(&tombstone);
            leaf.put(at, new);
            self.by_hash.moved(state, key, cell_id, new);
        }
        state.tombstones += 1;
        self.live -= 1;
        self.expiring -= 1;
        if !is_replaced {
            self.free(cell_id);
        }
        version
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::{
        record::Record,
        types::{NodeId, Value},
    };

    const SIZE: u16 = 8;

    fn put(store: &mut Store, number: usize, time: u64, expires_ms: u64) {
        let key = format!("{number:05}");
        let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
        let value = Some(Value::trusted("v").until(expires_ms.try_into().ok()));
        store.merge(slot_of(&key, SIZE), &key, &Record { version, value });
    }

    #[test]
    fn tombstone_of_an_expired_value_wins_in_either_order() {
        let mut store = Store::new(1, SIZE);
        put(&mut store, 0, 1, 9);
        let slot = slot_of("00000", SIZE);
        let value = store.get("00000").unwrap();
        let digest = store.digest(slot);

        let tombstone = Record { value: None, ..value.clone() };
        assert!(store.merge(slot, "00000", &tombstone));
        assert!(!store.merge(slot, "00000", &tombstone));
        assert!(!store.merge(slot, "00000", &value));
        assert_eq!((store.get("00000"), store.digest(slot)), (Some(tombstone), digest));
        store.check();
    }

    #[test]
    fn sweep_skips_blocks_in_which_nothing_has_expired() {
        let mut store = Store::new(1, SIZE);
        for number in 0..10_000 {
            put(&mut store, number, 1, if number % 2_500 == 7 { 1 } else { 9 });
        }
        assert_eq!(store.expire(512, Timestamp::from_micros(5_000)), (4, true));
        assert_eq!(store.expire(64, Timestamp::from_micros(5_000)), (0, true));
        let (expired, is_complete) = store.expire(512, Timestamp::from_micros(10_000));
        assert!((400..=512 + BLOCK_CELLS).contains(&expired), "{expired}");
        assert!(!is_complete, "{expired}");
        store.check();
    }

    #[test]
    fn expiry_index_follows_a_value_that_moves_to_another_block() {
        let mut store = Store::new(1, SIZE);
        for number in 0..200 {
            put(&mut store, number, 1, 9);
        }
        put(&mut store, 199, 2, 1);
        assert!(store.remove(slot_of("00000", SIZE), "00000"));
        assert_eq!(store.expire(1_000, Timestamp::from_micros(5_000)), (1, true));
        assert_eq!((0..SIZE).map(|slot| store.expiring_in(Slot(slot))).sum::<usize>(), 198);
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        /// After any inserts and removals, one sweep turns every expired value into a tombstone, and changes no digest.
        #[test]
        fn sweep_turns_expired_values_into_tombstones_of_same_version(
            steps in prop::collection::vec((0u8..30, 0u64..9, 0usize..300, any::<bool>()), 0..200),
            limit in 1usize..20,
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
            while !store.expire(limit, now).1 {
                store.check();
            }
            store.check();
            let after: Vec<_> =
                before.into_iter().map(|(key, record)| (key, record.at(now))).collect();
            prop_assert_eq!(store.records(), after);
            let digests_after: Vec<u64> = (0..SIZE).map(|slot| store.digest(Slot(slot))).collect();
            prop_assert_eq!(digests_after, digests);
        }
    }
}
