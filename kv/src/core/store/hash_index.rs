//! The hash index of large slots.
//!
//! Leaves are ordered by key and SCAN by hash, so a page of a small slot reads the entire slot. A large slot, such as that
//! of a popular hash tag, has an index by hash: a page then costs as much as the keys that it returns.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    cells::{Cells, Place},
    leaf::SlotState,
};
use crate::core::{record::place_of, types::Slot};

/// For each large slot, the hash and the cell of every record. The store calls it after it has changed the slot's leaves.
#[derive(Clone, Debug, Default)]
pub(super) struct HashIndex(BTreeMap<Slot, BTreeSet<(u32, u32)>>);

impl HashIndex {
    /// Returns the number of records in a slot.
    pub(super) fn count(&self, state: &SlotState) -> usize {
        self.0.get(&state.slot).map_or_else(|| state.leaves.len(), BTreeSet::len)
    }

    /// Indexes a new record, or the entire slot if that record made it large.
    #[inline]
    pub(super) fn added(&mut self, state: &SlotState, cells: &Cells, place: Place) {
        if state.leaves.is_large() {
            let index = self.0.entry(state.slot);
            let index = index.or_insert_with(|| entries(state, cells).collect());
            index.insert((place_of(cells.get(place).key), place.0));
        }
    }

    /// Follows a record to another cell.
    #[inline]
    pub(super) fn moved(&mut self, state: &SlotState, key: &[u8], from: Place, to: Place) {
        if let Some(index) = self.0.get_mut(&state.slot) {
            let hash = place_of(key);
            index.remove(&(hash, from.0));
            index.insert((hash, to.0));
        }
    }

    /// Drops a record, or the slot's index if the slot is no longer large.
    pub(super) fn removed(&mut self, state: &SlotState, key: &[u8], place: Place) {
        if !state.leaves.is_large() {
            self.0.remove(&state.slot);
        } else if let Some(index) = self.0.get_mut(&state.slot) {
            index.remove(&(place_of(key), place.0));
        }
    }

    /// Panics unless a large slot has an exact index, and a small slot has none.
    pub(super) fn check(&self, state: &SlotState, cells: &Cells) {
        let expected = state.leaves.is_large().then(|| entries(state, cells).collect());
        assert!(self.0.get(&state.slot) == expected.as_ref(), "hash index of {}", state.slot);
    }

    /// Returns the cells to read for a page of `limit` keys from hash `from`. In a large slot, that is `limit` cells
    /// beyond those that share the first hash; in a small slot, all cells.
    pub(super) fn candidates(&self, state: &SlotState, from: u32, most: usize) -> Vec<Place> {
        let Some(index) = self.0.get(&state.slot) else {
            return state.leaves.behind(None).flat_map(|leaf| leaf.places()).collect();
        };
        let rest = index.range((from, 0)..);
        let first = rest.clone().next().map(|(hash, _)| *hash);
        let ties = rest.clone().take_while(|(hash, _)| Some(*hash) == first).count();
        rest.take(most.saturating_add(ties)).map(|(_, place)| Place(*place)).collect()
    }
}

fn entries(state: &SlotState, cells: &Cells) -> impl Iterator<Item = (u32, u32)> {
    let places = state.leaves.behind(None).flat_map(|leaf| leaf.places());
    places.map(|place| (place_of(cells.get(place).key), place.0))
}
