//! The random choices of the scheduler.
//!
//! Each is a hash of its thread, the number of that thread's waits, and its position since the last of them. With one
//! stream for all, a few more calls at the start would shift every later choice, and a saved race would pass.

use xxhash_rust::xxh3::xxh3_64_with_seed;
use zerocopy::IntoBytes as _;

use crate::abi::Id;

pub(crate) struct Choices {
    seed: u64,
    stream: u64,
    waits: u64,
    position: u64,
}

impl Choices {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, stream: 0, waits: 0, position: 0 }
    }

    /// Returns the choices of the nth thread.
    pub(super) fn of_thread(&self, index: Id) -> Self {
        Self { stream: u64::from(index) + 1, ..Self::new(self.seed) }
    }

    pub(super) fn seed(&self) -> u64 {
        self.seed
    }

    pub(super) fn count_wait(&mut self) {
        self.waits += 1;
        self.position = 0;
    }

    pub(crate) fn draw_below(&mut self, bound: u64) -> u64 {
        self.position += 1;
        xxh3_64_with_seed([self.stream, self.waits, self.position].as_bytes(), self.seed) % bound
    }
}
