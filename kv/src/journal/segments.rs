//! Room for what is written: segments are made ready beside writing, and used again.

use super::{
    corruption::name_of,
    disk::{Disk, DiskFile as _},
    error::{At as _, Error, Place},
    format::{PAGE, SegmentHead, VERSION, pages, segment_head},
    log::{Log, MOST_BATCH_BYTES, UNREADY, Unready, Used},
    scan::Segment,
};

/// The length of a segment for a batch with one very long entry: several of these fit, so that little room is left at
/// the end.
const LONG_SEGMENT: u64 = 8 << 20;
/// A journal with more segments than this gets longer ones: each segment takes an open file.
const FEW_SEGMENTS: u64 = 64;
/// From here on even a write that waits for its segment gets a long one.
const MANY_SEGMENTS: u64 = 4 * FEW_SEGMENTS;
/// The longest segment has 2^28 bytes, which is 256 MiB.
const MOST_SEGMENT_BITS: u32 = 28;
/// So much of a new segment is filled with zeros at a time.
const FILL_BYTES: usize = 1 << 18;
/// So much of a new segment is synced at a time.
const SYNCED_BYTES: u64 = 8 << 20;
/// Free segments beyond this many are removed, unless batches are long. One is ready for what is written, and one was
/// cleaned just then: if that were removed, another one would have to be made each time.
const MOST_FREE: usize = 2;
/// A disk that was full is tried again after so many segments: each time it is full for a moment.
const TRIED_AGAIN: u32 = 16;
/// The next segment is at most so many times as long as this one: where little room is left, it is not all taken at once.
const GROWTH: u64 = 4;

impl<D: Disk> Log<D> {
    /// Makes a part of the segment that will be needed next, if there is none. True: there is more to do.
    ///
    /// A full disk is no error yet: see [`Self::is_short_of_room`].
    ///
    /// # Errors
    ///
    /// The disk fails. What was written before is not concerned, but the process must end.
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

    /// Whether the disk had no room for the next segment. What is written still has room in the last one; after that
    /// [`Self::write`] fails, unless there is room by then.
    pub fn is_short_of_room(&self) -> bool {
        self.short_for > 0
    }

    fn give_up_unready(&mut self) -> Result<(), Error> {
        match self.unready.take() {
            Some(_) => self.disk.remove(UNREADY).at(Place::Folder),
            None => Ok(()),
        }
    }

    /// Sees to it that the segment that is written to has so many pages left: else it is another one's turn.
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
        // As long as the segments of a journal that has FEW_SEGMENTS, to a power of two.
        let fair = self.used_bytes() / FEW_SEGMENTS;
        let length = least.max(1 << fair.max(1).ilog2().min(MOST_SEGMENT_BITS));
        let place = match self.free_of(least) {
            Some(place) => place,
            None => {
                // Whoever writes waits for this, and the disk may be nearly full: no longer than it has to be, unless there
                // are very many.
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
        // A program that does not know this version of the format is to see that first.
        if segment.version != Some(VERSION) {
            let head = self.head(segment.number);
            segment.file.write_at(0, &head).at(Place::Segment(segment.number))?;
            segment.version = Some(VERSION);
        }
        // Segments are made in the order of their numbers, so this one had its turn before.
        let newest = self.used.iter().map(|used| used.segment.number).max().unwrap_or(0);
        self.counts.reused += u64::from(segment.number < newest);
        self.used.push_back(Used { segment, batches: (self.next, self.next) });
        self.begun += 1;
        self.page = 1;
        Ok(())
    }

    /// The place of a free segment that is so long at least.
    fn free_of(&self, length: u64) -> Option<usize> {
        self.free.iter().position(|free| free.length >= length)
    }

    /// Makes a segment of this length at once, or of what is made already: its place among the free ones.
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

    /// Makes a part of a segment. True: there is more to do.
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
            let zeros = vec![0; usize::try_from(some).expect("little")];
            unready.file.write_at(unready.filled, &zeros).at(place)?;
            unready.filled += some;
            // A little at a time: whoever waits for the next batch waits for this, too.
            if unready.filled.is_multiple_of(SYNCED_BYTES) {
                unready.file.sync().at(place)?;
            }
            return Ok(true);
        }
        unready.file.write_at(0, &head).at(place)?;
        unready.file.sync().at(place)?;
        // From here on the name says that it is a segment. Where there is no room for that, it is given up as it is.
        self.disk.rename(UNREADY, &name_of(number)).at(place)?;
        let Some(Unready { file, length, .. }) = self.unready.take() else { return Ok(false) };
        self.disk.sync_names().at(Place::Folder)?;
        self.free.push(Segment { number, file, length, version: Some(VERSION) });
        self.next_segment += 1;
        Ok(false)
    }

    /// Removes what is free beyond what the next batch may need. Called once a sync.
    pub(super) fn remove_free(&mut self) -> Result<(), Error> {
        let rarer = self.usually_begun - self.usually_begun.div_ceil(8);
        self.usually_begun = std::mem::take(&mut self.begun).max(rarer);
        let most = match self.is_short_of_room() {
            true => MOST_FREE,
            false => MOST_FREE.max(self.usually_begun),
        };
        while self.free.len() > most {
            // A long one is good for everything.
            let shortest = (0..self.free.len()).rev().min_by_key(|at| self.free[*at].length);
            let free = self.free.remove(shortest.expect("there are some"));
            self.disk.remove(&name_of(free.number)).at(Place::Segment(free.number))?;
        }
        Ok(())
    }
}
