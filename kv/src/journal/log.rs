//! A journal that is open: batches are appended, made safe, and their segments cleaned and used again.

use std::collections::VecDeque;

use super::{
    corruption::number_of,
    disk::{Disk, DiskFile},
    error::{At as _, Error, Place},
    format::{BatchHead, PAGE, Pending, VERSION, pages, size_of, write_batch},
    mark::{self, Mark},
    metadata::States,
    scan::{Scan, Segment, scan},
};
use crate::core::env::Entry;

/// The name of a segment that is not ready.
pub(super) const UNREADY: &str = "unready-segment";
/// A batch has no more entries than fit into so many bytes, or one. What is left at the end of a segment, because the
/// next batch does not fit, is shorter than that.
pub(super) const MOST_BATCH_BYTES: usize = 1 << 18;

/// What decides about a journal.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The length of its segments in bytes, in whole pages. A shorter one was cut off: so a journal may not be opened with
    /// a greater length than it was begun with.
    pub segment_bytes: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { segment_bytes: 2 << 20 }
    }
}

/// What a journal did since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Whole pages behind its end that were cut off when it was opened.
    pub cut_pages: u64,
    /// Segments that were used again.
    pub reused: u64,
    /// Segments that were cleaned.
    pub cleaned: u64,
}

/// A segment with batches that count.
#[derive(Debug)]
pub(super) struct Used<F> {
    pub(super) segment: Segment<F>,
    /// Its first batch and its last.
    pub(super) batches: (u64, u64),
}

/// A segment that is being made.
#[derive(Debug)]
pub(super) struct Unready<F> {
    pub(super) file: F,
    pub(super) filled: u64,
    pub(super) length: u64,
}

/// A journal that is open.
#[derive(Debug)]
pub struct Log<D: Disk> {
    pub(super) disk: D,
    pub(super) settings: Settings,
    pub(super) folder: u64,
    opening: u64,
    /// In the order of their batches: the last one is written to.
    pub(super) used: VecDeque<Used<D::File>>,
    pub(super) free: Vec<Segment<D::File>>,
    pub(super) unready: Option<Unready<D::File>>,
    /// There was no room for the next segment. For so many segments it is made only when it is needed.
    pub(super) short_for: u32,
    /// The number of the next segment that is made.
    pub(super) next_segment: u32,
    /// How long it is to be: as the last one that was needed.
    pub(super) next_length: u64,
    /// Where the next batch begins, in the segment that is written to.
    pub(super) page: u64,
    /// The number of the next batch.
    pub(super) next: u64,
    synced: u64,
    /// Whether the mark could be read when the journal was opened.
    had_mark: bool,
    mark: Mark<D::File>,
    /// Bytes that were written since the mark was set.
    unmarked: u64,
    /// What the last batch says is not needed any more, and what the next one may say.
    floor: u64,
    pub(super) next_floor: u64,
    /// Segments that were written to since the last sync.
    unsynced: Vec<u32>,
    pub(super) states: States,
    /// The next batch that is to be cleaned, and its page in its segment: the first one where that was not begun.
    pub(super) cleaning: Option<(u64, u64)>,
    /// How many segments were begun since the last sync, and how many that mostly are: so many are kept free.
    pub(super) begun: usize,
    pub(super) usually_begun: usize,
    pub(super) counts: Counts,
    has_failed: bool,
    buffer: Vec<u8>,
}

impl<D: Disk> Log<D> {
    /// Opens the journal of a folder, and hands out its entries in their order; or makes one in an empty folder, under
    /// this number, which no other folder may have.
    ///
    /// Opening it again, after a crash in the middle of that as well, hands out the same entries.
    ///
    /// # Errors
    ///
    /// Nothing was changed then. Where it is damaged, all entries that can be read were handed out.
    pub fn open(
        disk: D,
        settings: Settings,
        folder: u64,
        mut take: impl FnMut(Entry),
    ) -> Result<Self, Error> {
        let mut scan = scan(&disk)?;
        scan.look_for_cuts(settings.segment_bytes);
        if let (None, Some(segment)) = (scan.folder, scan.segments.keys().next()) {
            return Err(Error::Unreadable { segment: *segment });
        }
        let mut states = States::default();
        let last = scan.batches.last().map_or(0, |head| head.number);
        scan.entries(|entry| {
            // When they were written does not matter: they count as old as can be.
            states.note(&entry, 0);
            take(entry);
        })?;
        if !scan.damage.is_empty() {
            return Err(Error::Damaged(scan.damage));
        }
        if disk.names().at(Place::Folder)?.iter().any(|name| name == UNREADY) {
            disk.remove(UNREADY).at(Place::Folder)?;
        }
        let folder = scan.folder.unwrap_or(folder);
        let mark = Mark::open(&disk, folder).at(Place::Mark)?;
        let mut log = Self {
            disk,
            settings,
            folder,
            opening: scan.opening + 1,
            used: VecDeque::new(),
            free: Vec::new(),
            unready: None,
            short_for: 0,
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
            states,
            cleaning: None,
            begun: 0,
            usually_begun: 0,
            counts: Counts { cut_pages: scan.cut, ..Counts::default() },
            has_failed: false,
            buffer: Vec::new(),
        };
        log.sort(scan)?;
        Ok(log)
    }

    /// Makes safe what was read, and tells used segments from free ones.
    fn sort(&mut self, scan: Scan<D::File>) -> Result<(), Error> {
        let mut segments = scan.segments;
        for head in &scan.batches {
            match self.used.back_mut().filter(|used| used.segment.number == head.segment) {
                Some(used) => used.batches.1 = head.number,
                None => {
                    let segment = segments.remove(&head.segment).ok_or(Error::Changed)?;
                    let batches = (head.number, head.number);
                    self.used.push_back(Used { segment, batches });
                }
            }
            self.page = u64::from(head.page) + pages(head.length);
        }
        if let Some(last) = self.used.back().filter(|last| last.segment.version != Some(VERSION)) {
            // What is written from now on may be of a later version than it says: nothing goes into it.
            self.page = last.segment.length / PAGE as u64;
        }
        // A process before this one may have ended before its sync, or because of it: a system that could not write
        // takes what it has for clean, and would not try again.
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

    /// Says beside the segments that all is safe, as far as it is.
    fn set_mark(&mut self) -> Result<(), Error> {
        self.unmarked = 0;
        match self.synced > self.mark.upto() {
            true => self.mark.set(&self.disk, self.synced).at(Place::Mark),
            false => Ok(()),
        }
    }

    /// The number that only this folder has.
    pub fn folder(&self) -> u64 {
        self.folder
    }

    /// Whether the mark could be read when the journal was opened. If not, nobody knows whether something is missing at the
    /// end.
    pub fn had_mark(&self) -> bool {
        self.had_mark
    }

    /// How often the journal was opened.
    pub fn opening(&self) -> u64 {
        self.opening
    }

    /// The number of the last batch: there is none after it.
    pub fn last(&self) -> u64 {
        self.next - 1
    }

    /// Whether all its batches come after this one.
    pub fn begins_behind(&self, batch: u64) -> bool {
        self.used.front().is_some_and(|used| used.batches.0 > batch)
    }

    /// What it did since it was opened.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// How many bytes all its files have.
    pub fn bytes(&self) -> u64 {
        let used = self.used.iter().map(|used| used.segment.length);
        let unready = self.unready.iter().map(|unready| unready.filled);
        used.chain(self.free.iter().map(|free| free.length)).chain(unready).sum()
    }

    /// How many bytes the segments have that are used.
    pub fn used_bytes(&self) -> u64 {
        self.used.iter().map(|used| used.segment.length).sum()
    }

    /// Writes what waits, and forgets it. It is safe after the next [`Self::sync`].
    ///
    /// Where nothing waits it says so beside the segments if all is safe: what is lost of the last batches is noticed
    /// then.
    ///
    /// # Errors
    ///
    /// The disk fails, and what is on it is unknown from then on.
    pub fn write(&mut self, pending: &mut Pending) -> Result<(), Error> {
        self.unless_failed(|log| log.write_all(pending))?;
        pending.clear();
        Ok(())
    }

    /// Makes safe what was written.
    ///
    /// # Errors
    ///
    /// The disk fails, and what is on it is unknown from then on.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.unless_failed(Self::sync_all)
    }

    pub(super) fn unless_failed<T>(
        &mut self,
        act: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.has_failed {
            return Err(Error::Failed);
        }
        let done = act(self);
        self.has_failed = done.is_err();
        done
    }

    fn write_all(&mut self, pending: &Pending) -> Result<(), Error> {
        let mut entries = pending.iter().peekable();
        if entries.peek().is_none() && self.next_floor <= self.floor {
            return self.set_mark();
        }
        let first = self.next;
        let mut buffer = std::mem::take(&mut self.buffer);
        let mut done: Result<(), Error> = Ok(());
        loop {
            let (mut batch, mut size) = (Vec::new(), 0);
            while let Some(entry) = entries
                .next_if(|entry| batch.is_empty() || size + size_of(entry) <= MOST_BATCH_BYTES)
            {
                size += size_of(entry);
                batch.push(entry);
            }
            let is_last = entries.peek().is_none();
            done = done.and_then(|()| self.write_one(&batch, size, is_last, &mut buffer));
            if is_last || done.is_err() {
                break;
            }
        }
        self.buffer = buffer;
        // Which of the batches a state is in is not known: it counts as old as it can be.
        self.states.note_all(pending, first);
        done
    }

    fn write_one(
        &mut self,
        batch: &[&[u8]],
        size: usize,
        is_last: bool,
        buffer: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let needed = pages(size as u64);
        self.make_room(needed)?;
        // What was appended once more for this floor is in this batch or before it.
        let floor = if is_last { self.next_floor } else { self.floor };
        let used = self.used.back_mut().expect("there is room");
        let number = used.segment.number;
        let mut head = BatchHead {
            folder: self.folder,
            segment: number,
            page: u32::try_from(self.page).expect("segments are short"),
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
        (self.page, self.next, self.floor) = (self.page + needed, self.next + 1, floor);
        self.unmarked += needed * PAGE as u64;
        Ok(())
    }

    fn sync_all(&mut self) -> Result<(), Error> {
        for number in &self.unsynced {
            let used = self.used.iter().rev().find(|used| used.segment.number == *number);
            let used = used.expect("what is written to is used");
            used.segment.file.sync().at(Place::Segment(*number))?;
        }
        self.unsynced.clear();
        self.synced = self.next - 1;
        let is_new = self.used.back().is_some_and(|used| used.batches.0 > self.mark.upto());
        if is_new || self.unmarked >= self.settings.segment_bytes {
            // What is lost from now on is missed: a segment, or the end of a long one.
            self.set_mark()?;
        }
        // What the last batch says is safe too.
        while self.used.len() > 1 && self.used[0].batches.1 < self.floor {
            let used = self.used.pop_front().expect("there are two");
            self.free.push(used.segment);
        }
        self.remove_free()
    }

    /// The name of a segment for which `is_in_place` fails. Free segments count, since they are written to next.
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

    /// The length of a segment.
    pub fn segment_bytes(&self) -> u64 {
        self.settings.segment_bytes
    }
}

/// Whether a folder has anything of a journal.
///
/// # Errors
///
/// The folder cannot be read.
pub fn is_there(disk: &impl Disk) -> Result<bool, Error> {
    let names = disk.names().at(Place::Folder)?;
    // Where only the mark is left, all segments are lost.
    Ok(names.iter().any(|name| number_of(name).is_some())
        || mark::read(disk).at(Place::Mark)?.is_some())
}
