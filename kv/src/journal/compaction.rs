//! Cleaning: what still counts of the oldest segment is appended once more; when that is safe the segment is free. So
//! the journal needs no snapshot, nor a second copy of what it keeps (Rosenblum and Ousterhout, "The Design and
//! Implementation of a Log-Structured File System", 1992).

use super::{
    corruption::Damage,
    disk::{Disk, DiskFile},
    error::{At as _, Error, Place},
    format::{BATCH_HEAD, BatchHead, PAGE, Pending, pages, read_batch_head, read_records},
    log::{Log, Used},
    scan::{Segment, read_batch},
};
use crate::core::{env::Entry, record::Version};

/// So much of a segment is cleaned at a time, and a batch more at most.
pub const CLEANED_BYTES: u64 = 1 << 18;
/// So many segments may be used, however little counts, while there is better to do than to clean: with segments of the
/// usual length those are 64 MiB.
const MOST_WHILE_BUSY: u64 = 32;

/// What was done beside writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tidied {
    /// Nothing: there is nothing to do.
    Nothing,
    /// A part of a segment was made.
    Prepared,
    /// A part of the oldest segment was read: its records were handed out, and this says whether those were the last.
    Cleaned(bool),
}

impl<D: Disk> Log<D> {
    /// Does a part of what can be done beside writing: cleans a journal that is too long for what counts, as [`Self::clean`]
    /// says, which frees a segment; or makes one where none is free. `live` says how many bytes count, about, beside the
    /// latest states.
    ///
    /// # Errors
    ///
    /// The disk fails, or the segment is damaged.
    pub fn tidy(
        &mut self,
        is_busy: bool,
        live: impl FnOnce() -> u64,
        are_held: impl FnMut(&[(&[u8], Version)]) -> Vec<bool>,
        take: impl FnMut(Entry),
    ) -> Result<Tidied, Error> {
        // Before anything else: what is written next would have to wait for it.
        if self.free.is_empty() && self.prepare()? {
            return Ok(Tidied::Prepared);
        }
        let may_wait = is_busy
            && !self.is_short_of_room()
            && self.unread_bytes() <= MOST_WHILE_BUSY * self.segment_bytes();
        let is_due = !may_wait && (self.is_cleaning() || self.is_too_long(live));
        if is_due && let Some(is_last) = self.clean_held(are_held, take)? {
            return Ok(Tidied::Cleaned(is_last));
        }
        Ok(if self.prepare()? { Tidied::Prepared } else { Tidied::Nothing })
    }

    /// Whether it is so long, for what counts, that it is to be cleaned: with this, what is being written, and a segment
    /// or two in reserve, it stays below 2.5 times that. What counts is looked at only if that matters.
    fn is_too_long(&self, live: impl FnOnce() -> u64) -> bool {
        let used = self.unread_bytes();
        let longest = self.used.iter().map(|used| used.segment.length).max().unwrap_or(0);
        let most = |live: u64| live + live / 2 + 2 * longest.max(self.segment_bytes());
        used > most(0) && used > most(live().saturating_add(self.states.bytes()))
    }

    /// Whether a segment is being cleaned.
    pub fn is_cleaning(&self) -> bool {
        self.cleaning.is_some_and(|(_, page)| page > 1)
    }

    /// Batches before this one need no cleaning, or were read for that.
    fn read_upto(&self) -> u64 {
        self.cleaning.map_or(0, |(number, _)| number).max(self.next_floor)
    }

    /// How many bytes the segments have that are used, without those that are about to be free.
    fn unread_bytes(&self) -> u64 {
        let upto = self.read_upto();
        let unread = self.used.iter().skip_while(|used| used.batches.1 < upto);
        unread.map(|used| used.segment.length).sum()
    }

    /// Reads on in the oldest segment, to clean it: hands out its records, of which those that still count are to be
    /// appended once more. Says whether those were the last: then, when they were, it is [`Self::cleaned`]. The next
    /// segment may be read before that. None: there is only the segment that is written to.
    ///
    /// What was written in many small batches comes at once, so that it is written in few large ones.
    ///
    /// # Errors
    ///
    /// The disk fails, or the segment is damaged.
    pub fn clean(&mut self, take: impl FnMut(Entry)) -> Result<Option<bool>, Error> {
        self.clean_held(|records| vec![true; records.len()], take)
    }

    fn clean_held(
        &mut self,
        mut are_held: impl FnMut(&[(&[u8], Version)]) -> Vec<bool>,
        mut take: impl FnMut(Entry),
    ) -> Result<Option<bool>, Error> {
        let upto = self.read_upto();
        let mut others = self.used.iter().take(self.used.len().saturating_sub(1));
        let oldest = others.find(|used| used.batches.1 >= upto);
        let Some(Used { segment, batches: (first, last) }) = oldest else { return Ok(None) };
        let (mut number, mut page) =
            self.cleaning.filter(|(number, _)| number >= first).unwrap_or((*first, 1));
        let mut bytes = 0;
        while number <= *last && bytes < CLEANED_BYTES {
            let head = clean_batch(segment, (number, page), &mut are_held, &mut take)?;
            bytes += head.length;
            (number, page) = (number + 1, page + pages(head.length));
        }
        let is_last = number > *last;
        self.cleaning = Some((number, if is_last { 1 } else { page }));
        Ok(Some(is_last))
    }

    /// What still counts of the records that were handed out was appended to what waits: the latest of each kind of state
    /// that is in the segments that were read to their ends is appended too. These are free when what waits is safe.
    pub fn cleaned(&mut self, pending: &mut Pending) {
        let upto = self.read_upto();
        let read = self.used.iter().map(|used| used.batches.1).take_while(|last| *last < upto);
        let read: Vec<u64> = read.skip_while(|last| *last < self.next_floor).collect();
        let Some(last) = read.last() else { return };
        for state in self.states.up_to(*last, pending.states()) {
            pending.push(&state);
        }
        self.next_floor = last + 1;
        self.counts.cleaned += read.len() as u64;
    }
}

/// Hands out the records of a batch that is cleaned, by its number and its page.
fn clean_batch<F: DiskFile>(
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
