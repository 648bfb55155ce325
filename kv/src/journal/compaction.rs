//! Compaction, or segment cleaning. The live entries of the oldest segment are appended again, and the segment is freed
//! once they are durable. The journal thus needs neither snapshots nor a second copy of its data (Rosenblum and
//! Ousterhout, "The Design and Implementation of a Log-Structured File System", 1992).

use super::{
    corruption::Damage,
    disk::{Disk, DiskFile},
    error::{AtPlace as _, Error, Place},
    format::{BATCH_HEAD, BatchHead, PAGE, Pending, pages, read_batch_head, read_records},
    log::{Log, UsedSegment},
    scan::{Segment, read_batch},
};
use crate::core::{env::Entry, record::Version};

/// Bytes that one compaction step reads. A step may exceed this by one batch.
pub const COMPACTION_STEP_BYTES: u64 = 1 << 18;
/// While clients write, compaction waits until the journal exceeds this many segments, however little of it is live.
/// That is 64 MiB at the default segment size.
const MAX_SEGMENTS_WHILE_BUSY: u64 = 32;

/// The result of one step of background maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceStep {
    /// There was nothing to do.
    Nothing,
    /// Part of a new segment was preallocated.
    Prepared,
    /// Part of the oldest segment was read, and its records were passed to the caller. True if that was its last part.
    Cleaned(bool),
}

impl<D: Disk> Log<D> {
    /// Performs one step of background maintenance: preallocates a segment if none is free, or compacts a journal that
    /// is too large for its live data, as in [`Self::compact`].
    ///
    /// `live` estimates the live bytes, excluding metadata. `are_held` returns which of the given records are still
    /// current; only those are decoded and passed to `take`.
    ///
    /// # Errors
    ///
    /// The disk fails, or the segment is corrupt.
    pub fn maintain(
        &mut self,
        is_busy: bool,
        live: impl FnOnce() -> u64,
        are_held: impl FnMut(&[(&[u8], Version)]) -> Vec<bool>,
        take: impl FnMut(Entry),
    ) -> Result<MaintenanceStep, Error> {
        // Preallocation comes first, because the next write would otherwise have to wait for it.
        if self.free.is_empty() && self.prepare()? {
            return Ok(MaintenanceStep::Prepared);
        }
        let may_wait = is_busy
            && !self.is_low_on_space()
            && self.unread_bytes() <= knob!(MAX_SEGMENTS_WHILE_BUSY) * self.segment_bytes();
        let is_due = !may_wait && (self.is_compacting() || self.needs_compaction(live));
        if is_due && let Some(is_last) = self.compact_live(are_held, take)? {
            return Ok(MaintenanceStep::Cleaned(is_last));
        }
        Ok(if self.prepare()? { MaintenanceStep::Prepared } else { MaintenanceStep::Nothing })
    }

    /// Returns whether the journal needs compaction. Including the segment being written and one or two spares, the
    /// threshold keeps the journal below 2.5 times its live data. Calls `live` only if the result depends on it.
    fn needs_compaction(&self, live: impl FnOnce() -> u64) -> bool {
        let used = self.unread_bytes();
        let longest = self.used.iter().map(|used| used.segment.length).max().unwrap_or(0);
        let threshold = |live: u64| live + live / 2 + 2 * longest.max(self.segment_bytes());
        used > threshold(0) && used > threshold(live().saturating_add(self.metadata.bytes()))
    }

    /// Returns whether compaction is partway through a segment.
    pub fn is_compacting(&self) -> bool {
        self.compaction_cursor.is_some_and(|(_, page)| page > 1)
    }

    /// Returns the first batch that compaction has yet to read.
    fn first_unread_batch(&self) -> u64 {
        self.compaction_cursor.map_or(0, |(number, _)| number).max(self.next_floor)
    }

    /// Returns the size in bytes of the segments in use, excluding those that compaction has finished reading.
    fn unread_bytes(&self) -> u64 {
        let upto = self.first_unread_batch();
        let unread = self.used.iter().skip_while(|used| used.batches.1 < upto);
        unread.map(|used| used.segment.length).sum()
    }

    /// Reads the next part of the oldest segment, and passes its records to `take`. The caller must append the live
    /// ones again.
    ///
    /// Returns `Some(true)` at the end of a segment. Once its live records are appended, call
    /// [`Self::finish_compaction`]; the next segment may be read before that. Returns `None` if only the segment being
    /// written is left.
    ///
    /// One call reads many small batches, so that their records are rewritten in a few large ones.
    ///
    /// # Errors
    ///
    /// The disk fails, or the segment is corrupt.
    pub fn compact(&mut self, take: impl FnMut(Entry)) -> Result<Option<bool>, Error> {
        self.compact_live(|records| vec![true; records.len()], take)
    }

    fn compact_live(
        &mut self,
        mut are_held: impl FnMut(&[(&[u8], Version)]) -> Vec<bool>,
        mut take: impl FnMut(Entry),
    ) -> Result<Option<bool>, Error> {
        let upto = self.first_unread_batch();
        let mut others = self.used.iter().take(self.used.len().saturating_sub(1));
        let oldest = others.find(|used| used.batches.1 >= upto);
        let Some(UsedSegment { segment, batches: (first, last) }) = oldest else { return Ok(None) };
        let (mut number, mut page) =
            self.compaction_cursor.filter(|(number, _)| number >= first).unwrap_or((*first, 1));
        let mut bytes = 0;
        while number <= *last && bytes < knob!(COMPACTION_STEP_BYTES) {
            let head = compact_batch(segment, (number, page), &mut are_held, &mut take)?;
            bytes += head.length;
            number += 1;
            page += pages(head.length);
        }
        let is_last = number > *last;
        self.compaction_cursor = Some((number, if is_last { 1 } else { page }));
        Ok(Some(is_last))
    }

    /// Finishes the segments that compaction has read to their end, by appending their current metadata entries to
    /// `pending`. The caller must already have appended their live records. The segments are freed once `pending` is
    /// durable.
    pub fn finish_compaction(&mut self, pending: &mut Pending) {
        let upto = self.first_unread_batch();
        let read = self.used.iter().map(|used| used.batches.1).take_while(|last| *last < upto);
        let read: Vec<u64> = read.skip_while(|last| *last < self.next_floor).collect();
        let Some(last) = read.last() else { return };
        for state in self.metadata.up_to(*last, pending.states()) {
            pending.push(&state);
        }
        self.next_floor = last + 1;
        self.counts.cleaned += read.len() as u64;
    }
}

/// Passes the live records of one batch, given by its number and page, to `take`.
fn compact_batch<F: DiskFile>(
    segment: &Segment<F>,
    (number, page): (u64, u64),
    are_held: &mut impl FnMut(&[(&[u8], Version)]) -> Vec<bool>,
    take: &mut impl FnMut(Entry),
) -> Result<BatchHead, Error> {
    let place = Place::Segment(segment.number);
    let near = Some(segment.number);
    let missing = || Error::Damaged(vec![Damage::Missing { batches: number..=number, near }]);
    let mut start = [0; BATCH_HEAD];
    let count = segment.file.read_at(page * PAGE as u64, &mut start).at(place)?;
    let head = read_batch_head(&start[..count]).filter(|head| head.number == number);
    let head = head.ok_or_else(missing)?;
    let bytes = read_batch(&segment.file, &head).at(place)?;
    read_records(&head, &bytes, are_held).map_err(|_| missing())?.into_iter().for_each(take);
    Ok(head)
}
