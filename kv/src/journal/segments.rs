//! Segment allocation: segments are preallocated in the background, and recycled.

use super::{
    corruption::name_of,
    disk::{Disk, DiskFile as _},
    error::{At as _, Error, Place},
    format::{PAGE, SegmentHead, VERSION, pages, segment_head},
    log::{Log, MOST_BATCH_BYTES, UNREADY, Unready, Used},
    scan::Segment,
};

/// The segment size for a batch with one very large entry. Several such batches fit, so little space is wasted at the
/// end.
const LONG_SEGMENT: u64 = 8 << 20;
/// Beyond this many segments, new ones are larger, because each takes a file descriptor.
const FEW_SEGMENTS: u64 = 64;
/// Beyond this many segments, even a write that has to wait for the allocation gets a large one.
const MANY_SEGMENTS: u64 = 4 * FEW_SEGMENTS;
/// The largest segment has 2^28 bytes, which is 256 MiB.
const MOST_SEGMENT_BITS: u32 = 28;
/// Bytes that one preallocation step fills with zeros.
const FILL_BYTES: usize = 1 << 18;
/// Bytes that preallocation writes between two fsyncs.
const SYNCED_BYTES: u64 = 8 << 20;
/// Free segments to keep, unless recent writes needed more. One is ready for the next write, and one has just been
/// compacted; removing that one would force an allocation each time.
const MOST_FREE: usize = 2;
/// After finding the disk full, preallocation pauses for this many segments, because each attempt briefly fills it.
const TRIED_AGAIN: u32 = 16;
/// Maximum growth factor from one segment to the next, so that one allocation does not use up a nearly full disk.
const GROWTH: u64 = 4;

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
        if is_ready || self.is_short_of_room() {
            return Ok(false);
        }
        self.unless_failed(|log| match log.prepare_some(log.next_length) {
            Err(Error::Full { .. }) => {
                log.short_for = TRIED_AGAIN;
                log.give_up_unready()?;
                Ok(false)
            }
            done => done,
        })
    }

    /// Returns whether the disk had no space for the next segment. Writes continue until the current segment is full;
    /// then [`Self::write`] fails, unless space has been freed.
    pub fn is_short_of_room(&self) -> bool {
        self.short_for > 0
    }

    fn give_up_unready(&mut self) -> Result<(), Error> {
        match self.unready.take() {
            Some(_) => self.disk.remove(UNREADY).at(Place::Folder),
            None => Ok(()),
        }
    }

    /// Ensures that the current segment has `needed` free pages, by switching to another segment if necessary.
    pub(super) fn make_room(&mut self, needed: u64) -> Result<(), Error> {
        let left = self
            .used
            .back()
            .map_or(0, |used| (used.segment.length / PAGE as u64).saturating_sub(self.page));
        if left >= needed {
            return Ok(());
        }
        let is_long = needed > pages(MOST_BATCH_BYTES as u64) && !self.is_short_of_room();
        let usual = match is_long {
            true => LONG_SEGMENT,
            false => self.settings.segment_bytes,
        };
        let shortest = ((needed + 1) * PAGE as u64).max(self.settings.segment_bytes);
        let least = shortest.max(usual);
        // The size at which the journal would have FEW_SEGMENTS segments, rounded down to a power of two.
        let fair = self.used_bytes() / FEW_SEGMENTS;
        let length = least.max(1 << fair.max(1).ilog2().min(MOST_SEGMENT_BITS));
        let place = match self.free_of(least) {
            Some(place) => place,
            None => {
                // A write is waiting, and the disk may be nearly full. Allocate the minimum, unless there are already
                // very many segments.
                let is_crowded =
                    self.used.len() as u64 >= MANY_SEGMENTS && !self.is_short_of_room();
                let made = if is_crowded { length } else { least };
                match self.make_now(made) {
                    Err(Error::Full { .. }) if made > shortest => {
                        self.short_for = TRIED_AGAIN;
                        self.give_up_unready()?;
                        match self.free_of(shortest) {
                            Some(place) => place,
                            None => self.make_now(shortest)?,
                        }
                    }
                    made => made?,
                }
            }
        };
        self.short_for = self.short_for.saturating_sub(1);
        let mut segment = self.free.swap_remove(place);
        self.next_length = length.min(GROWTH * segment.length);
        // Update the header first, so that an older release rejects the segment before it reads newer entries.
        if segment.version != Some(VERSION) {
            let head = self.head(segment.number);
            segment.file.write_at(0, &head).at(Place::Segment(segment.number))?;
            segment.version = Some(VERSION);
        }
        // Segments are allocated in numerical order, so a lower number means a recycled one.
        let newest = self.used.iter().map(|used| used.segment.number).max().unwrap_or(0);
        self.counts.reused += u64::from(segment.number < newest);
        self.used.push_back(Used { segment, batches: (self.next, self.next) });
        self.begun += 1;
        self.page = 1;
        Ok(())
    }

    /// Returns the index of a free segment of at least `length` bytes.
    fn free_of(&self, length: u64) -> Option<usize> {
        self.free.iter().position(|free| free.length >= length)
    }

    /// Allocates a segment of at least `length` bytes now, continuing a partial one if there is one. Returns its index
    /// in `free`.
    fn make_now(&mut self, length: u64) -> Result<usize, Error> {
        if let Some(unready) = &mut self.unready {
            unready.length = unready.filled.max(length);
        }
        while self.prepare_some(length)? {}
        Ok(self.free.len() - 1)
    }

    fn head(&self, segment: u32) -> Vec<u8> {
        segment_head(SegmentHead { version: VERSION, folder: self.folder, segment })
    }

    /// Performs one step of preallocation. Returns whether there is more to do.
    fn prepare_some(&mut self, length: u64) -> Result<bool, Error> {
        let number = self.next_segment;
        let place = Place::Segment(number);
        let head = self.head(number);
        let unready = match &mut self.unready {
            Some(unready) => unready,
            None => {
                let file = self.disk.create(UNREADY).at(place)?;
                self.unready.insert(Unready { file, filled: 0, length })
            }
        };
        if unready.filled < unready.length {
            let some = (FILL_BYTES as u64).min(unready.length - unready.filled);
            let zeros = vec![0; usize::try_from(some).expect("at most FILL_BYTES")];
            unready.file.write_at(unready.filled, &zeros).at(place)?;
            unready.filled += some;
            // Fsync in small steps, because the next batch waits behind this fsync.
            if unready.filled.is_multiple_of(SYNCED_BYTES) {
                unready.file.sync().at(place)?;
            }
            return Ok(true);
        }
        unready.file.write_at(0, &head).at(place)?;
        unready.file.sync().at(place)?;
        // The rename makes the file a segment. If it fails on a full disk, the caller discards the partial file.
        self.disk.rename(UNREADY, &name_of(number)).at(place)?;
        let Some(Unready { file, length, .. }) = self.unready.take() else { return Ok(false) };
        self.disk.sync_names().at(Place::Folder)?;
        self.free.push(Segment { number, file, length, version: Some(VERSION) });
        self.next_segment += 1;
        Ok(false)
    }

    /// Removes free segments beyond those that the next write may need. Called once per fsync.
    pub(super) fn remove_free(&mut self) -> Result<(), Error> {
        let rarer = self.usually_begun - self.usually_begun.div_ceil(8);
        self.usually_begun = std::mem::take(&mut self.begun).max(rarer);
        let most = match self.is_short_of_room() {
            true => MOST_FREE,
            false => MOST_FREE.max(self.usually_begun),
        };
        while self.free.len() > most {
            // Keep the large ones, which fit any batch.
            let shortest = (0..self.free.len()).rev().min_by_key(|at| self.free[*at].length);
            let free = self.free.remove(shortest.expect("the free list is not empty"));
            self.disk.remove(&name_of(free.number)).at(Place::Segment(free.number))?;
        }
        Ok(())
    }
}
