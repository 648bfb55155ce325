//! The recorded answers, in chunks, of which the least recently used are evicted.

use std::{
    any::Any,
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use super::snapshot::Snapshot;

/// The maximum size of the answers and the snapshots. A snapshot counts in full, although it shares pages with others.
const MAX_BYTES: usize = 1 << 30;

/// The hash of a request and of all before it.
pub(super) type TapePosition = u64;

pub(super) struct TapeEntry {
    pub(super) position: TapePosition,
    pub(super) answer: Box<dyn Any + Send + Sync>,
}

/// Consecutive entries. Another chunk may branch off after any of them.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) entries: Vec<TapeEntry>,
    pub(super) bytes: usize,
    /// The state after the last entry.
    pub(super) snapshot: OnceLock<Snapshot>,
}

impl Chunk {
    fn total_bytes(&self) -> usize {
        self.bytes + self.snapshot.get().map_or(0, Snapshot::bytes)
    }
}

struct Slot {
    chunk: Arc<Chunk>,
    bytes: usize,
    last_use: u64,
}

#[derive(Default)]
struct Index {
    /// By the positions of their first entries.
    slots: BTreeMap<TapePosition, Slot>,
    bytes: usize,
    uses: u64,
}

#[derive(Default)]
pub(super) struct Tape(Mutex<Index>);

impl Tape {
    fn index(&self) -> MutexGuard<'_, Index> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn find(&self, position: TapePosition) -> Option<Arc<Chunk>> {
        let Index { slots, uses, .. } = &mut *self.index();
        let slot = slots.get_mut(&position)?;
        *uses += 1;
        slot.last_use = *uses;
        Some(slot.chunk.clone())
    }

    /// Adds a chunk, or updates its size. Of two runs that record the same one, the first wins.
    pub(super) fn store(&self, chunk: Arc<Chunk>) {
        let Some(position) = chunk.entries.first().map(|entry| entry.position) else { return };
        let Index { slots, bytes, uses } = &mut *self.index();
        *uses += 1;

        let slot = slots.entry(position).or_insert(Slot { chunk, bytes: 0, last_use: *uses });
        *bytes -= slot.bytes;
        slot.bytes = slot.chunk.total_bytes();
        *bytes += slot.bytes;

        while *bytes > MAX_BYTES {
            let oldest =
                slots.iter().min_by_key(|(_, slot)| slot.last_use).map(|(position, _)| *position);
            *bytes -= oldest
                .and_then(|position| slots.remove(&position))
                .expect("only slots have bytes")
                .bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_chunk_is_evicted() {
        let tape = Tape::default();
        for position in 0..4 {
            let entries = vec![TapeEntry { position, answer: Box::new(()) }];
            tape.store(Arc::new(Chunk { entries, bytes: MAX_BYTES / 3, ..Chunk::default() }));
            tape.find(0);
        }
        assert_eq!(
            [0, 1, 2, 3].map(|position| tape.find(position).is_some()),
            [true, false, true, true]
        );
    }
}
