//! A sequence of bytes whose holes take no memory.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

const PAGE_BYTES: usize = 4_096;

/// Bytes that are stored in pages. A *hole* is a page that nothing has written, and reads as zeros.
///
/// Copies share their pages until one of them changes. So do a file's cache and its platter.
#[derive(Clone, Debug, Default)]
pub(super) struct SparseBytes {
    /// The pages by their indices. All that they hold beyond `length` is zeros.
    pages: BTreeMap<usize, Arc<[u8; PAGE_BYTES]>>,
    length: usize,
}

/// Returns the indices of the pages that a range touches.
fn pages_of(range: &Range<usize>) -> Range<usize> {
    if range.is_empty() { 0..0 } else { range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES) }
}

/// Splits a range at the bounds of pages. Yields the index of each page, and the part of that page.
fn parts(range: Range<usize>) -> impl Iterator<Item = (usize, Range<usize>)> {
    pages_of(&range).map(move |index| {
        let first = index * PAGE_BYTES;
        (index, range.start.saturating_sub(first)..(range.end - first).min(PAGE_BYTES))
    })
}

impl SparseBytes {
    pub(super) fn len(&self) -> usize {
        self.length
    }

    /// Truncates it, or extends it with a hole.
    pub(super) fn resize(&mut self, length: usize) {
        if length < self.length {
            self.pages.split_off(&length.div_ceil(PAGE_BYTES));
            if let Some(last) = self.pages.get_mut(&(length / PAGE_BYTES)) {
                Arc::make_mut(last)[length % PAGE_BYTES..].fill(0);
            }
        }
        self.length = length;
    }

    pub(super) fn truncate(&mut self, max_length: usize) {
        self.resize(self.length.min(max_length));
    }

    pub(super) fn grow(&mut self, min_length: usize) {
        self.length = self.length.max(min_length);
    }

    /// Fills a buffer from an offset on. Zeros follow the end.
    pub(super) fn read(&self, at: usize, into: &mut [u8]) {
        let mut filled = 0;
        for (index, part) in parts(at..at + into.len()) {
            let target = &mut into[filled..filled + part.len()];
            filled += part.len();
            match self.pages.get(&index) {
                Some(page) => target.copy_from_slice(&page[part]),
                None => target.fill(0),
            }
        }
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.length];
        self.read(0, &mut bytes);
        bytes
    }

    /// Writes at an offset, which may be beyond the end.
    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        self.grow(at + bytes.len());

        let mut written = 0;
        for (index, part) in parts(at..at + bytes.len()) {
            let source = &bytes[written..written + part.len()];
            written += part.len();
            self.page_mut(index)[part].copy_from_slice(source);
        }
    }

    fn page_mut(&mut self, index: usize) -> &mut [u8; PAGE_BYTES] {
        Arc::make_mut(self.pages.entry(index).or_insert_with(|| Arc::new([0; PAGE_BYTES])))
    }

    /// Copies a range, which must lie within its length, from the same place of `source`.
    pub(super) fn copy_from(&mut self, source: &Self, range: Range<usize>) {
        assert!(range.end <= self.length, "a copy ends within its target");

        for (index, part) in parts(range) {
            match source.pages.get(&index) {
                Some(page) if part.len() == PAGE_BYTES => {
                    self.pages.insert(index, page.clone());
                }
                Some(page) => self.page_mut(index)[part.clone()].copy_from_slice(&page[part]),
                None if self.pages.contains_key(&index) => self.page_mut(index)[part].fill(0),
                None => {}
            }
        }
    }

    /// Replaces all from an offset on by the end of `source`, unless that has no bytes there.
    pub(super) fn replace_end(&mut self, source: &Self, at: usize) {
        if source.length <= at {
            return;
        }
        self.resize(at);
        self.resize(source.length);

        self.copy_from(source, at..at.next_multiple_of(PAGE_BYTES).min(source.length));
        let later_pages = source.pages.range(at.div_ceil(PAGE_BYTES)..);
        self.pages.extend(later_pages.map(|(index, page)| (*index, page.clone())));
    }

    /// Returns the size of its pages.
    pub(super) fn stored_bytes(&self) -> usize {
        self.pages.len() * PAGE_BYTES
    }

    /// Returns the size of the pages that a write to a range would add.
    pub(super) fn missing_bytes(&self, range: &Range<usize>) -> usize {
        let indices = pages_of(range);
        (indices.len() - self.pages.range(indices).count()) * PAGE_BYTES
    }

    /// Returns the ranges between its holes, in ascending order.
    pub(super) fn stored_ranges(&self) -> Vec<Range<usize>> {
        let mut ranges: Vec<Range<usize>> = Vec::new();
        for index in self.pages.keys() {
            let start = index * PAGE_BYTES;
            let end = (start + PAGE_BYTES).min(self.length);
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                Some(_) | None => ranges.push(start..end),
            }
        }
        ranges
    }
}
