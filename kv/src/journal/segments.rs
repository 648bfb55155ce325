//! Segment allocation: segments are preallocated in the background, and recycled.

use super::{
    corruption::name_of,
    disk::{Disk, DiskFile as _},
    error::{AtPlace as _, Error, Place},
    format::{PAGE, SegmentHead, VERSION, pages, segment_head},
    log::{Log, MAX_BATCH_BYTES, PARTIAL_SEGMENT, PartialSegment, UsedSegment},
    scan::Segment,
};

/// The segment size for a batch with one very large entry. Several such batches fit, so little space is wasted at the
/// end.
const LARGE_SEGMENT_BYTES: u64 = 8 << 20;
/// Beyond this many segments, new ones are larger, because each takes a file descriptor.
const FEW_SEGMENTS: u64 = 64;
/// Beyond this many segments, even a write that has to wait for the allocation gets a large one.
const MANY_SEGMENTS: u64 = 4 * FEW_SEGMENTS;
/// The largest segment has 2^28 bytes, which is 256 MiB.
const MAX_SEGMENT_BITS: u32 = 28;
/// Bytes that one preallocation step fills with zeros.
const FILL_BYTES: usize = 1 << 18;
/// Bytes that preallocation writes between two fsyncs.
const FSYNC_STEP_BYTES: u64 = 8 << 20;
/// Free segments to keep, unless recent writes needed more. One is ready for the next write, and one has just been
/// compacted; removing that one would force an allocation each time.
const MAX_FREE_SEGMENTS: usize = 2;
/// After finding the disk full, preallocation pauses for this many segments, because each attempt briefly fills it.
const RETRY_AFTER_SEGMENTS: u32 = 16;
/// Maximum growth factor from one segment to the next, so that one allocation does not use up a nearly full disk.
const MAX_GROWTH: u64 = 4;

impl<D: Disk> Log<D> {
    /// Preallocates part of the next segment, unless one is ready. Returns whether there is more to do.
    ///
    /// A full disk is not yet an error: see [`Self::is_low_on_space`].
    ///
    /// # Errors
    ///
    /// The disk fails. Earlier writes are unaffected, but the process must exit.
    pub fn prepare(&mut self) -> Result<bool, Error> {
        let is_ready = self.free.iter().any(|free| free.length >= self.next_length);
        if is_ready || self.is_low_on_space() {
            return Ok(false);
        }
        self.unless_failed(|log| match log.preallocate_step(log.next_length) {
            Err(Error::Full { .. }) => {
                log.low_space_countdown = knob!(RETRY_AFTER_SEGMENTS);
                log.discard_partial_segment()?;
                Ok(false)
            }
            result => result,
        })
    }

    /// Returns whether the disk had no space for the next segment. Writes continue until the current segment is full;
    /// then [`Self::write`] fails, unless space has been freed.
    pub fn is_low_on_space(&self) -> bool {
        self.low_space_countdown > 0
    }

    fn discard_partial_segment(&mut self) -> Result<(), Error> {
        match self.partial.take() {
            Some(_) => self.disk.remove(PARTIAL_SEGMENT).at(Place::Folder),
            None => Ok(()),
        }
    }

    /// Ensures that the current segment has `needed` free pages, by switching to another segment if necessary.
    pub(super) fn reserve_pages(&mut self, needed: u64) -> Result<(), Error> {
        let left = self
            .used
            .back()
            .map_or(0, |used| (used.segment.length / PAGE as u64).saturating_sub(self.page));
        if left >= needed {
            return Ok(());
        }
        let is_long = needed > pages(knob!(MAX_BATCH_BYTES) as u64) && !self.is_low_on_space();
        let default_length =
            if is_long { knob!(LARGE_SEGMENT_BYTES) } else { self.settings.segment_bytes };
        let shortest = ((needed + 1) * PAGE as u64).max(self.settings.segment_bytes);
        let min_length = shortest.max(default_length);
        // The size at which the journal would have FEW_SEGMENTS segments, rounded down to a power of two.
        let proportional = self.used_bytes() / knob!(FEW_SEGMENTS);
        let length = min_length.max(1 << proportional.max(1).ilog2().min(MAX_SEGMENT_BITS));
        let index = match self.find_free(min_length) {
            Some(index) => index,
            None => {
                // A write is waiting, and the disk may be nearly full. Allocate the minimum, unless there are already
                // very many segments.
                let is_crowded =
                    self.used.len() as u64 >= knob!(MANY_SEGMENTS) && !self.is_low_on_space();
                let made = if is_crowded { length } else { min_length };
                match self.allocate_now(made) {
                    Err(Error::Full { .. }) if made > shortest => {
                        self.low_space_countdown = knob!(RETRY_AFTER_SEGMENTS);
                        self.discard_partial_segment()?;
                        match self.find_free(shortest) {
                            Some(index) => index,
                            None => self.allocate_now(shortest)?,
                        }
                    }
                    made => made?,
                }
            }
        };
        self.low_space_countdown = self.low_space_countdown.saturating_sub(1);
        let mut segment = self.free.swap_remove(index);
        self.next_length = length.min(MAX_GROWTH * segment.length);
        // Update the header first, so that an older release rejects the segment before it reads newer entries.
        if segment.version != Some(VERSION) {
            let head = self.head(segment.number);
            segment.file.write_at(0, &head).at(Place::Segment(segment.number))?;
            // A power failure could otherwise keep the next batch, and lose the header.
            segment.file.sync().at(Place::Segment(segment.number))?;
            segment.version = Some(VERSION);
        }
        // Segments are allocated in numerical order, so a lower number means a recycled one.
        let newest = self.used.iter().map(|used| used.segment.number).max().unwrap_or(0);
        self.counts.reused += u64::from(segment.number < newest);
        self.used.push_back(UsedSegment { segment, batches: (self.next, self.next) });
        self.started += 1;
        self.page = 1;
        Ok(())
    }

    /// Returns the index of a free segment of at least `length` bytes.
    fn find_free(&self, length: u64) -> Option<usize> {
        self.free.iter().position(|free| free.length >= length)
    }

    /// Allocates a segment of at least `length` bytes now, continuing a partial one if there is one. Returns its index
    /// in `free`.
    fn allocate_now(&mut self, length: u64) -> Result<usize, Error> {
        if let Some(partial) = &mut self.partial {
            partial.length = partial.filled.max(length);
        }
        while self.preallocate_step(length)? {}
        Ok(self.free.len() - 1)
    }

    fn head(&self, segment: u32) -> Vec<u8> {
        segment_head(SegmentHead { version: VERSION, folder: self.directory_id, segment })
    }

    /// Performs one step of preallocation. Returns whether there is more to do.
    fn preallocate_step(&mut self, length: u64) -> Result<bool, Error> {
        let number = self.next_segment;
        let place = Place::Segment(number);
        let head = self.head(number);
        let partial = match &mut self.partial {
            Some(partial) => partial,
            None => {
                let file = self.disk.create(PARTIAL_SEGMENT).at(place)?;
                self.partial.insert(PartialSegment { file, filled: 0, length })
            }
        };
        if partial.filled < partial.length {
            let step_bytes = (knob!(FILL_BYTES) as u64).min(partial.length - partial.filled);
            let zeros = vec![0; usize::try_from(step_bytes).expect("at most FILL_BYTES")];
            partial.file.write_at(partial.filled, &zeros).at(place)?;
            partial.filled += step_bytes;
            // Fsync in small steps, because the next batch waits behind this fsync.
            if partial.filled.is_multiple_of(knob!(FSYNC_STEP_BYTES)) {
                partial.file.sync().at(place)?;
            }
            return Ok(true);
        }
        partial.file.write_at(0, &head).at(place)?;
        partial.file.sync().at(place)?;
        // The rename makes the file a segment. If it fails on a full disk, the caller discards the partial file.
        self.disk.rename(PARTIAL_SEGMENT, &name_of(number)).at(place)?;
        let Some(PartialSegment { file, length, .. }) = self.partial.take() else {
            return Ok(false);
        };
        self.disk.sync_names().at(Place::Folder)?;
        self.free.push(Segment { number, file, length, version: Some(VERSION) });
        self.next_segment += 1;
        Ok(false)
    }

    /// Removes free segments beyond those that the next write may need. Called once per fsync.
    pub(super) fn remove_free(&mut self) -> Result<(), Error> {
        let decayed = self.peak_started - self.peak_started.div_ceil(8);
        self.peak_started = std::mem::take(&mut self.started).max(decayed);
        let max_free = if self.is_low_on_space() {
            knob!(MAX_FREE_SEGMENTS)
        } else {
            knob!(MAX_FREE_SEGMENTS).max(self.peak_started)
        };
        while self.free.len() > max_free {
            // Keep the large ones, which fit any batch.
            let shortest = (0..self.free.len()).rev().min_by_key(|at| self.free[*at].length);
            let free = self.free.remove(shortest.expect("the free list is not empty"));
            self.disk.remove(&name_of(free.number)).at(Place::Segment(free.number))?;
        }
        Ok(())
    }
}
