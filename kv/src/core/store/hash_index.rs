//! The hash index of large slots.
//!
//! Leaves are ordered by key and SCAN by hash, so a page of a small slot reads the entire slot. A large slot, such as that
//! of a popular hash tag, has an index by hash: a page then costs as much as the keys that it returns.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    cells::{CellId, Cells},
    leaf::SlotState,
};
use crate::core::{record::scan_position, types::Slot};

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
    pub(super) fn added(&mut self, state: &SlotState, cells: &Cells, cell_id: CellId) {
        if state.leaves.is_large() {
            let index = self.0.entry(state.slot);
            let index = index.or_insert_with(|| entries(state, cells).collect());
            index.insert((scan_position(cells.get(cell_id).key), cell_id.0));
        }
    }

    /// Follows a record to another cell.
    #[inline]
    pub(super) fn moved(&mut self, state: &SlotState, key: &[u8], from: CellId, to: CellId) {
        if let Some(index) = self.0.get_mut(&state.slot) {
            let hash = scan_position(key);
            index.remove(&(hash, from.0));
            index.insert((hash, to.0));
        }
    }

    /// Drops a record, or the slot's index if the slot is no longer large.
    pub(super) fn removed(&mut self, state: &SlotState, key: &[u8], cell_id: CellId) {
        if !state.leaves.is_large() {
            self.0.remove(&state.slot);
        } else if let Some(index) = self.0.get_mut(&state.slot) {
            index.remove(&(scan_position(key), cell_id.0));
        }
    }

    /// Panics unless a large slot has an exact index, and a small slot has none.
    pub(super) fn check(&self, state: &SlotState, cells: &Cells) {
        let expected = state.leaves.is_large().then(|| entries(state, cells).collect());
        assert!(self.0.get(&state.slot) == expected.as_ref(), "hash index of {}", state.slot);
    }

    /// Returns the cells to read for a page of `limit` keys from hash `from`. In a large slot, that is `limit` cells
    /// beyond those that share the first hash; in a small slot, all cells.
    pub(super) fn candidates(&self, state: &SlotState, from: u32, limit: usize) -> Vec<CellId> {
        let Some(index) = self.0.get(&state.slot) else {
            return state.leaves.after(None).flat_map(|leaf| leaf.cell_ids()).collect();
        };
        let rest = index.range((from, 0)..);
        let first = rest.clone().next().map(|(hash, _)| *hash);
        let ties = rest.clone().take_while(|(hash, _)| Some(*hash) == first).count();
        rest.take(limit.saturating_add(ties)).map(|(_, cell_id)| CellId(*cell_id)).collect()
    }
}

fn entries(state: &SlotState, cells: &Cells) -> impl Iterator<Item = (u32, u32)> {
    let cell_ids = state.leaves.after(None).flat_map(|leaf| leaf.cell_ids());
    cell_ids.map(|cell_id| (scan_position(cells.get(cell_id).key), cell_id.0))
}
