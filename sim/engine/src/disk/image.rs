//! A file's bytes in the page cache and on the platter.

use std::ops::Range;

use super::sparse::SparseBytes;

/// The two copies of a file's bytes. The platter is never longer than the cache.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    /// The bytes that reads see.
    pub(super) cache: SparseBytes,
    /// The bytes that survive a power failure if no dirty sector is written back.
    pub(super) platter: SparseBytes,
}

impl Image {
    /// Copies a range from the cache to the platter, which must already be long enough.
    pub(super) fn persist(&mut self, range: Range<usize>) {
        self.platter.copy_from(&self.cache, range);
    }
}
