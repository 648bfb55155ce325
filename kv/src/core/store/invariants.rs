//! The invariants of a store.

use xxhash_rust::xxh3::xxh3_64;

use super::{Store, leaf::Counts, record_digest};
use crate::core::{ring::slot_of, types::Slot};

impl Store {
    /// Panics unless a slot's digest, counts and indexes match its records, and each record is found by its key.
    pub fn check_slot(&self, slot: Slot) {
        let Some(state) = self.slot(slot) else { return };
        let mut digest = 0;
        let mut tombstones = 0;
        for cell_id in state.leaves.after(None).flat_map(|leaf| leaf.cell_ids()) {
            let cell = self.cells.get(cell_id);
            let key = cell.key;
            assert_eq!(slot_of(key, self.size), slot, "{key:?} is in a foreign slot");
            let found = self.find(slot, key).map(|found| found.version);
            assert_eq!(found, Some(cell.version), "{key:?} is not found by its key");
            digest ^= record_digest(xxh3_64(cell.key), cell.version);
            tombstones += u32::from(!cell.is_live());
            let will_expire = cell.deadline.is_none_or(|at| self.expiries.covers(cell_id, at));
            assert!(will_expire, "{key:?} is missing from the expiry index");
        }
        for leaf in state.leaves.after(None) {
            let mut counts = Counts::default();
            for cell_id in leaf.cell_ids() {
                counts.add(Counts::of(&self.cells.get(cell_id)));
            }
            assert_eq!(counts, leaf.counts, "counts of a leaf of {slot}");
        }
        self.by_hash.check(state, &self.cells);
        assert_eq!(digest, state.digest, "the digest of {slot}");
        assert_eq!(tombstones, state.tombstones, "tombstones of {slot}");
    }

    /// Panics unless every slot is consistent, and every record is in exactly one.
    pub fn check(&self) {
        for state in self.slots.iter() {
            self.check_slot(state.slot);
        }
        let held: usize = self.slots.iter().map(|state| state.leaves.len()).sum();
        assert_eq!(held, self.len(), "records that are in no slot");
        assert_eq!(self.groups, self.groups_of(|_| true), "the digests of the groups");
        let live = self.all().filter(|cell| cell.is_live()).count();
        assert_eq!(live, self.live, "live records");
        let expiring = self.all().filter(|cell| cell.deadline.is_some()).count();
        assert_eq!(expiring, self.expiring, "values with a TTL");
    }
}
