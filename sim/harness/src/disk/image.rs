//! A file's bytes in the page cache and on the platter.

use std::ops::Range;

/// The two copies of a file's bytes. The platter is never longer than the cache.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    /// The bytes that reads see.
    pub(super) cache: Vec<u8>,
    /// The bytes that survive a power failure if no dirty sector is written back.
    pub(super) platter: Vec<u8>,
}

impl Image {
    /// Copies a range from the cache to the platter, which must already be long enough.
    pub(super) fn persist(&mut self, range: Range<usize>) {
        self.platter[range.clone()].copy_from_slice(&self.cache[range]);
    }

    /// Copies a range from the cache to the platter, extending the platter if needed.
    pub(super) fn persist_and_grow(&mut self, range: Range<usize>) {
        let length = self.platter.len().max(range.start);
        self.platter.resize(length, 0);
        let beyond = length.min(range.end);
        self.persist(range.start..beyond);
        self.platter.extend_from_slice(&self.cache[beyond..range.end]);
    }
}
