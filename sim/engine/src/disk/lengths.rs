//! The lengths of a file that has been resized: the current one, and those that a power failure may leave.

use std::ops::RangeInclusive;

use super::sparse::SparseBytes;
use crate::util::random::Random;

/// The number of unsynced lengths that are kept. Older ones never survive a power failure.
const MAX_UNSYNCED: usize = 16;

/// The durable end of a file, which a truncation has removed without an fsync.
#[derive(Clone, Debug)]
pub(super) struct Truncation {
    /// The shortest length since the last fsync.
    pub(super) at: usize,
    /// The durable bytes from there on, at their offsets in the file. Zeros follow them, up to `length`.
    pub(super) bytes: SparseBytes,
    pub(super) length: usize,
}

/// The lengths of a file, which may exceed those of its cache and its platter.
#[derive(Clone, Debug)]
pub(super) struct Lengths {
    pub(super) current: usize,
    /// The durable length, once any truncation is durable.
    pub(super) durable: usize,
    /// The lengths since the last fsync. A write passes through every length, and `set_len` only through one.
    unsynced: Vec<RangeInclusive<usize>>,
    pub(super) truncation: Option<Truncation>,
    pub(super) has_unsynced_resize: bool,
}

impl Lengths {
    pub(super) fn new(durable: usize, current: usize) -> Self {
        let mut lengths = Self {
            current: durable,
            durable,
            unsynced: Vec::new(),
            truncation: None,
            has_unsynced_resize: false,
        };
        lengths.write_up_to(current);
        lengths
    }

    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Returns whether a write has extended the file since the last fsync.
    pub(super) fn has_appends(&self) -> bool {
        self.unsynced.iter().any(|lengths| lengths.start() < lengths.end())
    }

    pub(super) fn write_up_to(&mut self, end: usize) {
        if end > self.current {
            self.push(self.current..=end);
        }
    }

    /// Sets the length of a file whose durable bytes are `platter`.
    pub(super) fn resize(&mut self, length: usize, platter: &SparseBytes) {
        if length == self.current {
            return;
        }

        // A power failure may undo the truncation, so keep the durable bytes that it removes, followed by those that an
        // earlier unsynced truncation has removed.
        if length < self.durable {
            let mut bytes = SparseBytes::default();
            bytes.replace_end(platter, length);
            let mut old_length = self.durable;
            if let Some(earlier) = self.truncation.take() {
                old_length = earlier.length;
                bytes.replace_end(&earlier.bytes, earlier.at);
            }
            self.truncation = Some(Truncation { at: length, bytes, length: old_length });
            self.durable = length;
        }

        self.unsynced.retain(|lengths| *lengths.end() <= length);
        self.push(length..=length);
        self.has_unsynced_resize = true;
    }

    fn push(&mut self, lengths: RangeInclusive<usize>) {
        if self.unsynced.len() == MAX_UNSYNCED {
            self.unsynced.remove(0);
        }
        self.current = *lengths.end();
        self.unsynced.push(lengths);
    }

    /// Draws the length after a power failure that keeps any truncation.
    pub(super) fn draw(&self, random: &mut Random) -> usize {
        if self.is_synced() {
            return self.current;
        }
        match random.random_range(0..3_u32) {
            0 => self.durable,
            1 => self.current,
            _ => {
                let lengths = &self.unsynced[random.random_range(0..self.unsynced.len())];
                random.random_range(lengths.clone())
            }
        }
    }
}
