//! The bytes of one sector, the ways in which it is torn, and runs of adjacent sectors.

use super::sparse::SparseBytes;
use crate::util::random::Random;

/// The offset at which a sector is torn, and whether the part before it is the new one.
#[derive(Clone, Copy)]
pub(super) struct Tear {
    at: usize,
    begins_new: bool,
}

impl Tear {
    /// Draws a visible tear, which has changed bytes on both sides.
    pub(super) fn draw(old: &[u8], new: &[u8], random: &mut Random) -> Option<Self> {
        let changed: Vec<usize> = (0..old.len()).filter(|at| old[*at] != new[*at]).collect();
        let first = *changed.first()?;
        let last = *changed.last()?;
        (first < last).then(|| Self {
            at: random.random_range(first + 1..=last),
            begins_new: random.random_bool(0.5),
        })
    }

    pub(super) fn apply(self, old: &[u8], new: &[u8]) -> Vec<u8> {
        let (head, tail) = if self.begins_new { (new, old) } else { (old, new) };
        [&head[..self.at], &tail[self.at..]].concat()
    }
}

/// Returns a full sector, zero-padded beyond the end of the file.
pub(super) fn sector(content: &SparseBytes, index: usize, size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    content.read(index * size, &mut bytes);
    bytes
}

/// Copies a sector into a file, truncated at the end of the file.
pub(super) fn put(into: &mut SparseBytes, index: usize, sector: &[u8]) {
    let from = (index * sector.len()).min(into.len());
    let count = sector.len().min(into.len() - from);
    into.write(from, &sector[..count]);
}

/// Groups ascending numbers into consecutive runs, and returns the start and length of each.
pub(super) fn consecutive_runs(numbers: impl IntoIterator<Item = usize>) -> Vec<(usize, usize)> {
    let mut found: Vec<(usize, usize)> = Vec::new();
    for number in numbers {
        match found.last_mut() {
            Some((first, count)) if *first + *count == number => *count += 1,
            Some(_) | None => found.push((number, 1)),
        }
    }
    found
}
