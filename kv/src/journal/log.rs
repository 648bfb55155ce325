//! An open journal: recovery, appending batches, and fsync.

use std::collections::VecDeque;

use super::{
    corruption::number_of,
    disk::{Disk, DiskFile},
    error::{AtPlace as _, Error, Place},
    format::{BatchHead, PAGE, Pending, VERSION, pages, size_of, write_batch},
    mark::{self, Mark},
    metadata::Metadata,
    scan::{Scan, Segment, scan},
};
use crate::core::env::Entry;

/// The file name of a segment that is still being preallocated.
pub(super) const PARTIAL_SEGMENT: &str = "unready-segment";
/// Maximum size of a batch with more than one entry. It also bounds the space wasted at the end of a segment when the
/// next such batch does not fit.
pub(super) const MAX_BATCH_BYTES: usize = 1 << 18;

/// Journal settings.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The minimum segment size in bytes, a multiple of the page size. The default is 2 MiB.
    ///
    /// A shorter segment counts as truncated, so a journal must not be opened with a larger size than it was created
    /// with.
    pub segment_bytes: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { segment_bytes: 2 << 20 }
    }
}

/// Counters since the journal was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Pages of unacknowledged batches that recovery discarded from the end.
    pub cut_pages: u64,
    /// Segments recycled.
    pub reused: u64,
    /// Segments compacted.
    pub cleaned: u64,
}

/// A segment that holds live batches.
#[derive(Debug)]
pub(super) struct UsedSegment<F> {
    pub(super) segment: Segment<F>,
    /// The numbers of its first and last batch.
    pub(super) batches: (u64, u64),
}

/// A segment that is being preallocated.
#[derive(Debug)]
pub(super) struct PartialSegment<F> {
    pub(super) file: F,
    pub(super) filled: u64,
    pub(super) length: u64,
}

/// An open journal.
#[derive(Debug)]
pub struct Log<D: Disk> {
    pub(super) disk: D,
    pub(super) settings: Settings,
    pub(super) directory_id: u64,
    opening: u64,
    /// In batch order. The last one is being written.
    pub(super) used: VecDeque<UsedSegment<D::File>>,
    pub(super) free: Vec<Segment<D::File>>,
    pub(super) partial: Option<PartialSegment<D::File>>,
    /// Set when preallocation finds the disk full. For this many more segments, they are allocated only on demand.
    pub(super) low_space_countdown: u32,
    /// The number of the next segment to allocate.
    pub(super) next_segment: u32,
    /// The size of the next segment to allocate, based on the last one that was needed.
    pub(super) next_length: u64,
    /// The page of the current segment at which the next batch starts.
    pub(super) page: u64,
    /// The number of the next batch.
    pub(super) next: u64,
    synced: u64,
    /// Whether the mark was readable when the journal was opened.
    had_mark: bool,
    mark: Mark<D::File>,
    /// Bytes written since the mark was last set.
    unmarked: u64,
    /// The floor in the last batch: earlier batches are no longer needed. `next_floor` is the one for the next write.
    floor: u64,
    pub(super) next_floor: u64,
    /// Segments written since the last fsync.
    unsynced: Vec<u32>,
    pub(super) metadata: Metadata,
    /// The next batch to compact, and its page. The page is 1 between segments.
    pub(super) compaction_cursor: Option<(u64, u64)>,
    /// Segments started since the last fsync. `peak_started` is its decaying maximum: that many free segments are kept.
    pub(super) started: usize,
    pub(super) peak_started: usize,
    pub(super) counts: Counts,
    has_failed: bool,
    buffer: Vec<u8>,
}

impl<D: Disk> Log<D> {
    /// Opens the journal on `disk`, and passes its entries to `take` in order. If there is none, creates one with
    /// `directory_id`, which must be unique.
    ///
    /// Opening it again yields the same entries, even after a crash during this call.
    ///
    /// # Errors
    ///
    /// The disk fails, or the journal is corrupt or foreign. Nothing was changed. After [`Error::Damaged`], all
    /// readable entries have been passed to `take`.
    pub fn open(
        disk: D,
        settings: Settings,
        directory_id: u64,
        mut take: impl FnMut(Entry),
    ) -> Result<Self, Error> {
        let mut scan = scan(&disk)?;
        scan.detect_truncation(settings.segment_bytes);
        if let (None, Some(segment)) = (scan.folder, scan.segments.keys().next()) {
            return Err(Error::Unreadable { segment: *segment });
        }
        let mut metadata = Metadata::default();
        let last = scan.batches.last().map_or(0, |head| head.number);
        scan.entries(|entry| {
            // Batch 0 is a safe lower bound: the next compaction appends the entry again.
            metadata.track(&entry, 0);
            take(entry);
        })?;
        if !scan.damage.is_empty() {
            return Err(Error::Damaged(scan.damage));
        }
        if disk.names().at(Place::Folder)?.iter().any(|name| name == PARTIAL_SEGMENT) {
            disk.remove(PARTIAL_SEGMENT).at(Place::Folder)?;
        }
        let directory_id = scan.folder.unwrap_or(directory_id);
        let mark = Mark::open(&disk, directory_id).at(Place::Mark)?;
        let mut log = Self {
            disk,
            settings,
            directory_id,
            opening: scan.opening + 1,
            used: VecDeque::new(),
            free: Vec::new(),
            partial: None,
            low_space_countdown: 0,
            next_segment: scan.segments.keys().last().map_or(1, |last| last + 1),
            next_length: settings.segment_bytes,
            page: 1,
            next: last + 1,
            synced: last,
            had_mark: scan.has_mark,
            mark,
            unmarked: 0,
            floor: scan.floor,
            next_floor: scan.floor,
            unsynced: Vec::new(),
            metadata,
            compaction_cursor: None,
            started: 0,
            peak_started: 0,
            counts: Counts { cut_pages: scan.cut, ..Counts::default() },
            has_failed: false,
            buffer: Vec::new(),
        };
        log.recover(scan)?;
        Ok(log)
    }

    /// Makes the recovered batches durable, and separates used segments from free ones.
    fn recover(&mut self, scan: Scan<D::File>) -> Result<(), Error> {
        let mut segments = scan.segments;
        for head in &scan.batches {
            match self.used.back_mut().filter(|used| used.segment.number == head.segment) {
                Some(used) => used.batches.1 = head.number,
                None => {
                    let segment = segments.remove(&head.segment).ok_or(Error::Changed)?;
                    let batches = (head.number, head.number);
                    self.used.push_back(UsedSegment { segment, batches });
                }
            }
            self.page = u64::from(head.page) + pages(head.length);
        }
        self.close_older_segment();
        // Rewrite the batches that are not known to be durable. The previous process may have died before its fsync, or
        // because it failed. After a failed fsync the kernel marks the pages clean, and would not write them again.
        for head in scan.batches.iter().filter(|head| head.number > scan.synced) {
            let used = self.used.iter().find(|used| used.segment.number == head.segment);
            let file = &used.ok_or(Error::Changed)?.segment.file;
            let place = Place::Segment(head.segment);
            let at = u64::from(head.page) * PAGE as u64;
            let length = pages(head.length) * PAGE as u64;
            let mut bytes = vec![0; usize::try_from(length).map_err(|_| Error::Changed)?];
            let count = file.read_at(at, &mut bytes).at(place)?;
            file.write_at(at, &bytes[..count]).at(place)?;
        }
        for used in &self.used {
            used.segment.file.sync().at(Place::Segment(used.segment.number))?;
        }
        if let Some(last) = self.used.back() {
            self.next_length = last.segment.length;
        }
        self.free = segments.into_values().collect();
        self.disk.sync_names().at(Place::Folder)?;
        self.set_mark()
    }

    /// Counts the last segment as full if its header declares an earlier format.
    fn close_older_segment(&mut self) {
        if let Some(last) = self.used.back().filter(|last| last.segment.version != Some(VERSION)) {
            self.page = last.segment.length / PAGE as u64;
        }
    }

    /// Advances the mark to the last durable batch.
    fn set_mark(&mut self) -> Result<(), Error> {
        self.unmarked = 0;
        if self.synced > self.mark.upto() {
            self.mark.set(&self.disk, self.synced).at(Place::Mark)
        } else {
            Ok(())
        }
    }

    /// Returns the id that is unique to this journal's directory.
    pub fn directory_id(&self) -> u64 {
        self.directory_id
    }

    /// Returns whether the mark was readable when the journal was opened. If not, a lost tail cannot be detected.
    pub fn had_mark(&self) -> bool {
        self.had_mark
    }

    /// Returns how many times the journal has been opened.
    pub fn opening(&self) -> u64 {
        self.opening
    }

    /// Returns the number of the last batch written.
    pub fn last(&self) -> u64 {
        self.next - 1
    }

    /// Returns whether the oldest batch in use is later than `batch`.
    pub fn starts_after(&self, batch: u64) -> bool {
        self.used.front().is_some_and(|used| used.batches.0 > batch)
    }

    /// Returns the counters since the journal was opened.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the size of all segments in bytes, including free ones.
    pub fn bytes(&self) -> u64 {
        let used = self.used.iter().map(|used| used.segment.length);
        let partial = self.partial.iter().map(|partial| partial.filled);
        used.chain(self.free.iter().map(|free| free.length)).chain(partial).sum()
    }

    /// Returns the size of the segments in use, in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.used.iter().map(|used| used.segment.length).sum()
    }

    /// Writes and clears `pending`. The entries are durable after the next [`Self::sync`].
    ///
    /// With nothing to write, advances the mark instead, so that a loss of the last durable batches can be detected.
    ///
    /// # Errors
    ///
    /// The disk fails. Its contents are then unknown, and all later writes fail.
    pub fn write(&mut self, pending: &mut Pending) -> Result<(), Error> {
        self.unless_failed(|log| log.write_all(pending))?;
        pending.clear();
        Ok(())
    }

    /// Makes all written batches durable.
    ///
    /// # Errors
    ///
    /// The disk fails. Its contents are then unknown, and all later writes fail.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.unless_failed(Self::sync_all)
    }

    pub(super) fn unless_failed<T>(
        &mut self,
        operation: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.has_failed {
            return Err(Error::Failed);
        }
        let result = operation(self);
        self.has_failed = result.is_err();
        result
    }

    fn write_all(&mut self, pending: &Pending) -> Result<(), Error> {
        let mut entries = pending.iter().peekable();
        if entries.peek().is_none() && self.next_floor <= self.floor {
            return self.set_mark();
        }
        let first = self.next;
        let mut buffer = std::mem::take(&mut self.buffer);
        let mut result: Result<(), Error> = Ok(());
        loop {
            let mut batch = Vec::new();
            let mut size = 0;
            while let Some(entry) = entries.next_if(|entry| {
                batch.is_empty() || size + size_of(entry) <= knob!(MAX_BATCH_BYTES)
            }) {
                size += size_of(entry);
                batch.push(entry);
            }
            assert_budget!(
                MAX_BATCH_BYTES,
                batch.iter().map(|entry| entry.len()),
                knob!(MAX_BATCH_BYTES)
            );
            let is_last = entries.peek().is_none();

            result = result.and_then(|()| self.write_one(&batch, size, is_last, &mut buffer));
            if is_last || result.is_err() {
                break;
            }
        }
        self.buffer = buffer;
        // The exact batch of each entry is not tracked; the first is a lower bound.
        self.metadata.track_all(pending, first);
        result
    }

    fn write_one(
        &mut self,
        batch: &[&[u8]],
        size: usize,
        is_last: bool,
        buffer: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let needed = pages(size as u64);
        self.reserve_pages(needed)?;
        // Only the last batch may raise the floor: all entries that compaction appended again must precede it or be in
        // it.
        let floor = if is_last { self.next_floor } else { self.floor };
        let used = self.used.back_mut().expect("a segment was reserved");
        let number = used.segment.number;
        let mut head = BatchHead {
            folder: self.directory_id,
            segment: number,
            page: u32::try_from(self.page).expect("page number fits in u32"),
            number: self.next,
            opening: self.opening,
            synced: self.synced,
            floor,
            length: 0,
            count: 0,
        };
        buffer.clear();
        write_batch(&mut head, batch.iter().copied(), buffer);
        used.segment.file.write_at(self.page * PAGE as u64, buffer).at(Place::Segment(number))?;
        used.batches.1 = self.next;
        if !self.unsynced.contains(&number) {
            self.unsynced.push(number);
        }
        self.page += needed;
        self.next += 1;
        self.floor = floor;
        self.unmarked += needed * PAGE as u64;
        Ok(())
    }

    fn sync_all(&mut self) -> Result<(), Error> {
        for number in &self.unsynced {
            let used = self.used.iter().rev().find(|used| used.segment.number == *number);
            let used = used.expect("an unsynced segment is in use");
            used.segment.file.sync().at(Place::Segment(*number))?;
        }
        self.unsynced.clear();
        self.synced = self.next - 1;
        let is_new = self.used.back().is_some_and(|used| used.batches.0 > self.mark.upto());
        if is_new || self.unmarked >= self.settings.segment_bytes {
            // From here on, recovery detects the loss of the new segment, or of the tail of a large one.
            self.set_mark()?;
        }
        // The floor in the last batch is now durable, so the segments below it are free.
        while self.used.len() > 1 && self.used[0].batches.1 < self.floor {
            let used = self.used.pop_front().expect("the length was checked");
            self.free.push(used.segment);
        }
        self.remove_free()
    }

    /// Returns the name of a segment for which `is_in_place` fails. Free segments count, since they are written to
    /// next.
    #[cfg(feature = "server")]
    pub(crate) fn misplaced_segment(
        &self,
        is_in_place: impl Fn(&D, &str, &D::File) -> bool,
    ) -> Option<String> {
        let segments = self.used.iter().map(|used| &used.segment).chain(&self.free);
        let mut named =
            segments.map(|segment| (super::corruption::name_of(segment.number), &segment.file));
        named.find(|(name, file)| !is_in_place(&self.disk, name, file)).map(|(name, _)| name)
    }

    /// Returns the minimum segment size in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.settings.segment_bytes
    }
}

/// Returns whether a directory contains any part of a journal.
///
/// # Errors
///
/// The directory cannot be read.
pub fn exists(disk: &impl Disk) -> Result<bool, Error> {
    let names = disk.names().at(Place::Folder)?;
    // A mark without segments is a journal that has lost all of them.
    Ok(names.iter().any(|name| number_of(name).is_some())
        || mark::read(disk).at(Place::Mark)?.is_some())
}
