//! The expiry index.
//!
//! A heap of expiry times would cost memory for each value with a TTL. The index instead keeps one lower bound for each
//! block of cells, and a sweep reads only the blocks whose bound has passed.

use super::cells::CellId;
use crate::core::time::{Deadline, Timestamp};

/// The number of cells that share one bound.
pub(super) const BLOCK_CELLS: usize = 64;

/// The earliest expiry time in each block of cells, and the position of the sweep.
#[derive(Clone, Debug, Default)]
pub(super) struct ExpiryIndex {
    /// Indexed by size class and block. No value in a block expires before its bound; without a bound, none expires at
    /// all.
    bounds: Vec<Vec<Option<Deadline>>>,
    /// The size class being swept, and how many of its blocks remain. `None` means that the next step starts a sweep.
    ///
    /// A sweep descends, because the last cell of a class fills the hole that another leaves: only swept cells move.
    cursor: Option<(usize, usize)>,
}

impl ExpiryIndex {
    /// Records that a cell now holds a record with this expiry time.
    #[inline]
    pub(super) fn note(&mut self, cell_id: CellId, deadline: Option<Deadline>) {
        if let Some(deadline) = deadline {
            self.lower(cell_id, deadline);
        }
    }

    fn lower(&mut self, cell_id: CellId, deadline: Deadline) {
        if self.bounds.len() <= cell_id.size() {
            self.bounds.resize_with(cell_id.size() + 1, Vec::new);
        }
        let row = &mut self.bounds[cell_id.size()];
        let block = cell_id.number() / knob!(BLOCK_CELLS);
        if row.len() <= block {
            row.resize(block + 1, None);
        }
        row[block] = Some(row[block].map_or(deadline, |bound| bound.min(deadline)));
    }

    /// Returns whether a sweep reads this cell once `deadline` has passed.
    pub(super) fn covers(&self, cell_id: CellId, deadline: Deadline) -> bool {
        let row = self.bounds.get(cell_id.size());
        let bound = row.and_then(|row| *row.get(cell_id.number() / knob!(BLOCK_CELLS))?);
        bound.is_some_and(|bound| bound <= deadline)
    }

    /// Advances the sweep by one block, and returns its size class and index, or `None` if the sweep is complete.
    pub(super) fn next_block(&mut self) -> Option<(usize, usize)> {
        let (mut size, mut blocks) = self.cursor.take().unwrap_or((self.bounds.len(), 0));
        while blocks == 0 {
            size = size.checked_sub(1)?;
            blocks = self.bounds[size].len();
        }
        self.cursor = Some((size, blocks - 1));
        Some((size, blocks - 1))
    }

    /// Returns whether a sweep is in progress.
    pub(super) fn is_sweeping(&self) -> bool {
        self.cursor.is_some()
    }

    /// Clears a block's bound if it has passed, and returns whether it had. The caller must note the values that remain.
    pub(super) fn take_due(&mut self, size: usize, block: usize, now: Timestamp) -> bool {
        self.bounds[size][block].take_if(|bound| bound.has_passed(now)).is_some()
    }
}
