//! Token ranges: the runs of slots between two tokens, which have the same replicas.

use std::sync::Arc;

use super::owners::Owners;
use crate::core::types::Slot;

/// The replica sets and token ranges of a ring. `Ring` describes the fields.
pub(super) struct ReplicaTable {
    pub(super) sets: Vec<Arc<Owners>>,
    pub(super) table: Vec<u16>,
    pub(super) range_ends: Vec<u16>,
}

/// Returns the last slot and the length of each range. `ends` must be strictly ascending.
pub(super) fn ranges(ends: &[u16]) -> impl Iterator<Item = (Slot, usize)> {
    let starts = [0].into_iter().chain(ends.iter().map(|end| end + 1));
    ends.iter().zip(starts).map(|(end, start)| (Slot(*end), usize::from(end - start) + 1))
}
