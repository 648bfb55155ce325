//! The recovery scan: finds the batches in a directory, and decides which are valid.
//!
//! Let `S` be the highest batch number that any batch or the mark records as durable. A batch missing at or below `S`
//! may have been acknowledged, so the journal is corrupt. A batch missing above `S` was not, so the journal ends before
//! it. That holds even if later batches are intact, because a disk may reorder writes.
//!
//! A later opening reuses the numbers of discarded batches. Of two batches with one number, the one from the later
//! opening wins, and a batch from an earlier opening never counts after one from a later opening.

use std::collections::BTreeMap;

use super::{
    corruption::{Damage, name_of, number_of},
    disk::{Disk, DiskFile, is_bad_sector},
    error::{AtPlace as _, Error, Place},
    format::{
        self, BATCH_HEAD, BatchHead, PAGE, ParsedHead, SegmentHead, VERSION, read_batch_head,
        read_entries, read_segment_head,
    },
    mark::{self, Marked},
};
use crate::core::env::Entry;

/// The highest valid segment number. No journal reaches it, and it leaves headroom for new segments.
const MAX_SEGMENT_NUMBER: u32 = u32::MAX - (1 << 24);

/// An open segment file.
#[derive(Debug)]
pub struct Segment<F> {
    /// The number in its file name.
    pub number: u32,
    /// The file.
    pub file: F,
    /// Its length in bytes.
    pub length: u64,
    /// The format version in its header, or `None` if the header is invalid.
    pub version: Option<u32>,
}

/// The result of scanning a directory.
#[derive(Debug)]
pub struct Scan<F> {
    /// The directory id, or `None` if there is no journal.
    pub folder: Option<u64>,
    /// All segments, by number.
    pub segments: BTreeMap<u32, Segment<F>>,
    /// The valid batches, in order.
    pub batches: Vec<BatchHead>,
    /// The highest opening in any batch.
    pub opening: u64,
    /// All batches up to this number are known to have been durable.
    pub synced: u64,
    /// Whether the mark is readable. Without it, a lost tail cannot be detected.
    pub has_mark: bool,
    /// Batches below this number are no longer needed.
    pub floor: u64,
    /// Pages of unacknowledged batches after the end of the journal.
    pub cut: u64,
    /// The corruption found so far.
    pub damage: Vec<Damage>,
}

/// Scans all segments of a directory. Writes nothing.
///
/// # Errors
///
/// The disk fails, or a segment belongs to another journal or has a newer format version.
pub fn scan<D: Disk>(disk: &D) -> Result<Scan<D::File>, Error> {
    let names = disk.names().at(Place::Folder)?;
    let mut scan = Scan {
        folder: None,
        segments: BTreeMap::new(),
        batches: Vec::new(),
        opening: 0,
        synced: 0,
        has_mark: false,
        floor: 1,
        cut: 0,
        damage: Vec::new(),
    };
    let mut found = Vec::new();
    for number in names.iter().filter_map(|name| number_of(name)) {
        if number > MAX_SEGMENT_NUMBER {
            return Err(Error::NotOurs { segment: number });
        }
        scan.segment(disk, number, &mut found)?;
    }
    if let Some(Marked { folder: says, upto }) = mark::read(disk).at(Place::Mark)? {
        let ours = *scan.folder.get_or_insert(says);
        if ours != says {
            return Err(Error::ForeignMark { says, ours });
        }
        scan.synced = upto;
        scan.has_mark = true;
    }
    scan.select_batches(found)?;
    Ok(scan)
}

impl<F: DiskFile> Scan<F> {
    /// Scans one segment, and adds its batch headers to `found`.
    fn segment<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        number: u32,
        found: &mut Vec<BatchHead>,
    ) -> Result<(), Error> {
        let place = Place::Segment(number);
        let file = disk.open(&name_of(number)).at(place)?;
        let length = file.length().at(place)?;
        let mut page = [0; PAGE];
        let count = read_or_zeros(&file, 0, &mut page).at(place)?;
        let head = read_segment_head(&page[..count]);
        if let ParsedHead::Segment(SegmentHead { version, folder, segment }) = head {
            if version > VERSION {
                return Err(Error::Newer { segment: number, version });
            }
            self.check_identity(number, folder, segment)?;
        }
        let version = match head {
            ParsedHead::Segment(head) => Some(head.version),
            ParsedHead::Nothing | ParsedHead::Nonsense => None,
        };
        let mut at = PAGE as u64;
        let mut start = [0; BATCH_HEAD];
        let mut previous: Option<BatchHead> = None;
        while at < length {
            let count = read_or_zeros(&file, at, &mut start).at(place)?;
            let head = read_batch_head(&start[..count]);
            // A header that names another position comes from a misdirected write.
            let is_here = |head: &BatchHead| {
                head.segment == number && u64::from(head.page) * PAGE as u64 == at
            };
            let mut step_pages = 1;
            // A client's value can imitate a batch header, so a foreign directory id is skipped here and is not an
            // error.
            let is_ours = |head: &BatchHead| self.folder.is_none_or(|ours| head.folder == ours);
            if let Some(head) = head.filter(is_here).filter(is_ours) {
                self.check_identity(number, head.folder, head.segment)?;
                let end = at + format::pages(head.length) * PAGE as u64;
                // A batch that extends past the end of the file is incomplete.
                if end <= length {
                    // Skip a batch's pages only if it continues the sequence: a stale header from an earlier use of the
                    // segment may overlap valid batches.
                    let follows = previous.is_some_and(|previous| {
                        head.number == previous.number + 1 && head.opening >= previous.opening
                    });
                    step_pages = if follows { format::pages(head.length) } else { 1 };
                    previous = Some(head);
                    found.push(head);
                }
            }
            at += step_pages * PAGE as u64;
        }
        self.segments.insert(number, Segment { number, file, length, version });
        Ok(())
    }

    /// Checks that a segment or batch header matches this directory and this file.
    fn check_identity(&mut self, number: u32, folder: u64, segment: u32) -> Result<(), Error> {
        let ours = *self.folder.get_or_insert(folder);
        if ours == folder && segment == number {
            Ok(())
        } else {
            Err(Error::Foreign { segment: number, says: (folder, segment), ours })
        }
    }

    /// Records segments shorter than `segment_bytes` as corrupt. A power failure cannot leave one, because a segment
    /// gets its name only once it is fully allocated and durable.
    pub fn detect_truncation(&mut self, segment_bytes: u64) {
        let short = self.segments.values().filter(|segment| segment.length < segment_bytes);
        let cut = |segment: &Segment<F>| Damage::CutOff {
            segment: segment.number,
            length: segment.length,
        };
        self.damage.extend(short.map(cut));
    }

    /// Selects the valid batches, and records the missing ones.
    fn select_batches(&mut self, found: Vec<BatchHead>) -> Result<(), Error> {
        self.opening = found.iter().map(|head| head.opening).max().unwrap_or(0);
        self.synced = found.iter().map(|head| head.synced).fold(self.synced, u64::max);
        // For each number, the batch from the latest opening.
        let mut latest: BTreeMap<u64, BatchHead> = BTreeMap::new();
        for head in found {
            let known = latest.entry(head.number).or_insert(head);
            if known.opening < head.opening {
                *known = head;
            }
        }
        let last = self.last(&latest)?;
        self.floor = latest.range(..=last).map(|(_, head)| head.floor).max().unwrap_or(1).max(1);
        self.cut = latest.range(last + 1..).map(|(_, head)| format::pages(head.length)).sum();
        let mut opening = 0;
        let mut next = self.floor;
        for (number, head) in latest.into_iter().filter(|(number, _)| *number <= last) {
            if number < self.floor || head.opening < opening {
                continue;
            }
            self.missing(next, number, Some(head.segment));
            opening = head.opening;
            next = number + 1;
            self.batches.push(head);
        }
        let near = self.batches.last().map(|head| head.segment);
        self.missing(next, last + 1, near);
        Ok(())
    }

    /// Records that the batches `first..next` are missing, if that range is not empty.
    fn missing(&mut self, first: u64, next: u64, near: Option<u32>) {
        if first < next {
            self.damage.push(Damage::Missing { batches: first..=next - 1, near });
        }
    }

    /// Returns the number of the last valid batch. Above `synced`, the journal ends before the first missing or torn
    /// batch.
    fn last(&self, latest: &BTreeMap<u64, BatchHead>) -> Result<u64, Error> {
        let mut last = self.synced;
        let mut opening = latest.get(&last).map_or(0, |head| head.opening);
        while let Some(head) = latest.get(&(last + 1)).filter(|head| head.opening >= opening) {
            let mut is_intact = true;
            self.read(head, &mut |entry| is_intact &= entry.is_ok())?;
            if !is_intact {
                break;
            }
            last = head.number;
            opening = head.opening;
        }
        Ok(last)
    }

    /// Passes each entry of a batch to `take`, or an error if it is corrupt.
    fn read(
        &self,
        head: &BatchHead,
        take: &mut impl FnMut(Result<Entry, format::DamagedEntry>),
    ) -> Result<(), Error> {
        let place = Place::Segment(head.segment);
        let segment = self.segments.get(&head.segment).ok_or(Error::Changed)?;
        read_batch(&segment.file, head).at(place).map(|bytes| {
            read_entries(head, &bytes).for_each(take);
        })
    }

    /// Passes all readable entries to `take` in order, and records the corrupt ones in `damage`.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn entries(&mut self, mut take: impl FnMut(Entry)) -> Result<(), Error> {
        for head in std::mem::take(&mut self.batches) {
            let mut damaged = 0;
            self.read(&head, &mut |entry| match entry {
                Ok(entry) => take(entry),
                Err(_) => damaged += 1,
            })?;
            if damaged > 0 {
                let at = (head.segment, head.page);
                self.damage.push(Damage::Entries { batch: head.number, at, entries: damaged });
            }
            self.batches.push(head);
        }
        Ok(())
    }
}

/// Reads the bytes after the header of a batch.
pub(super) fn read_batch(file: &impl DiskFile, head: &BatchHead) -> std::io::Result<Vec<u8>> {
    // The scan checked this length against the size of the file.
    let mut bytes =
        vec![0; usize::try_from(head.length).map_err(|_| std::io::ErrorKind::FileTooLarge)?];
    let at = u64::from(head.page) * PAGE as u64 + BATCH_HEAD as u64;
    let count = read_or_zeros(file, at, &mut bytes)?;
    bytes.truncate(count);
    Ok(bytes)
}

/// Reads, and substitutes zeros for unreadable data: a bad sector, or a block that fails the file system's checksum.
/// The journal's checksums then detect it like any other corruption.
fn read_or_zeros(file: &impl DiskFile, at: u64, bytes: &mut [u8]) -> std::io::Result<usize> {
    match file.read_at(at, bytes) {
        Err(error) if is_bad_sector(&error) => {}
        done => return done,
    }
    // Retry page by page. No sector is larger than a page.
    let mut done = 0;
    let length = bytes.len();
    while done < length {
        let offset = at + done as u64;
        let end = length.min(done + PAGE - (offset % PAGE as u64) as usize);
        match file.read_at(offset, &mut bytes[done..end]) {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(error) if is_bad_sector(&error) => {
                bytes[done..end].fill(0);
                done = end;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}
