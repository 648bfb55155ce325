//! The on-disk format of the journal.
//!
//! A journal is a directory of *segments*: files that are zero-filled and fsynced before use, and later recycled, so
//! that an fsync has only data to write. A segment consists of *pages*. The first is the segment header. *Batches*
//! follow, each starting on a new page. A batch holds the entries that accumulated while the previous one was being
//! fsynced.
//!
//! ```text
//! segment   header | batch | batch | ... | remains of an earlier use
//! batch     magic, CRC, directory id, segment, page, number, opening, synced, floor, length, count | entry | ... | zeros
//! entry     length, CRC, postcard
//! ```
//!
//! A batch records its own directory, position and number, which exposes misdirected writes and the remains of an
//! earlier use. No two batches share a page, so a torn write cannot damage data that is already durable. Each batch
//! also records the highest batch number that was durable when it was written. That separates two cases that look
//! alike: a batch missing *above* that number was never acknowledged, and one missing at or below it was.
//!
//! All integers are little-endian. The checksum is CRC-32C (Castagnoli). An entry's checksum is seeded with the number
//! and the opening of its batch.

use crc32c::{crc32c, crc32c_append};

use crate::core::{canonical, env::Entry, record::Version, types::Limits};

/// The page size in bytes: the unit in which disks write, or a multiple of it.
pub const PAGE: usize = 4096;
/// The format version that is written. All earlier versions are readable: 1 lacks hints and tombstone purges, 2 lacks the key
/// and value limits at the end of a ring, 3 lacks expiry times, 4 lacks registers and versions with a step, and 5
/// lacks zones, weights and raised limits.
pub const VERSION: u32 = 6;

const SEGMENT_MAGIC: [u8; 16] = *b"orrery journal\n\0";
const BATCH_MAGIC: u32 = 0x7961_426f;
/// Size of a segment header in bytes, without its checksum.
const HEAD: usize = 16 + 4 + 4 + 8 + 4;
/// Size of a batch header in bytes.
pub const BATCH_HEAD: usize = 4 + 4 + 8 + 4 + 4 + 5 * 8 + 4;
/// Upper bound on batch numbers, openings and lengths. No journal reaches it, and additions below it cannot overflow.
pub(super) const MAX_COUNT: u64 = 1 << 62;
/// The first byte of an encoded `Entry::Record`.
const RECORD: u8 = 3;
/// Size of an entry header in bytes: the length and the checksum.
const ENTRY_HEAD: usize = 8;

/// The header in the first page of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHead {
    /// The format version.
    pub version: u32,
    /// The directory id, which is unique to one journal.
    pub folder: u64,
    /// The segment number.
    pub segment: u32,
}

/// The result of parsing the first page of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParsedHead {
    /// A valid header.
    Segment(SegmentHead),
    /// All zeros: the page was never written.
    Nothing,
    /// The page is corrupt, or the file is not a segment.
    Nonsense,
}

/// The header of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHead {
    /// The directory id.
    pub folder: u64,
    /// The segment number.
    pub segment: u32,
    /// The page within the segment at which the batch starts.
    pub page: u32,
    /// The batch number, counted from 1.
    pub number: u64,
    /// The opening of the journal that wrote the batch, counted from 1.
    pub opening: u64,
    /// All batches up to this number were durable when this one was written.
    pub synced: u64,
    /// Batches below this number are no longer needed.
    pub floor: u64,
    /// The size of the entries in bytes, including their headers.
    pub length: u64,
    /// The number of entries.
    pub count: u32,
}

/// An entry is corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("batch {number} has a corrupt entry")]
pub struct DamagedEntry {
    /// The number of its batch.
    pub number: u64,
}

/// Entries waiting to be written. They are already encoded, so the writer can take them without holding a lock for
/// long.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    bytes: Vec<u8>,
    lengths: Vec<u32>,
    /// Copies of the metadata entries.
    states: Vec<Entry>,
    /// The on-disk size of each metadata entry, in bytes.
    state_sizes: Vec<usize>,
}

impl Pending {
    /// Encodes and appends an entry.
    pub fn push(&mut self, entry: &Entry) {
        let before = self.bytes.len();
        canonical::append(entry, &mut self.bytes).expect("encoding an entry cannot fail");
        let length = self.bytes.len() - before;
        self.lengths.push(u32::try_from(length).expect("entry length fits in u32"));
        if is_metadata(entry) {
            self.states.push(entry.clone());
            self.state_sizes.push(length + ENTRY_HEAD);
        }
    }

    /// Returns the metadata entries, of which only the latest of each kind is live.
    pub fn states(&self) -> &[Entry] {
        &self.states
    }

    /// Returns the metadata entries, each with its on-disk size in bytes.
    pub fn sized_states(&self) -> impl Iterator<Item = (&Entry, usize)> {
        self.states.iter().zip(self.state_sizes.iter().copied())
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.lengths.len()
    }

    /// Returns whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }

    /// Removes all entries, and keeps the allocated memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.lengths.clear();
        self.states.clear();
        self.state_sizes.clear();
    }

    /// Returns the on-disk size of the entries in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len() + self.lengths.len() * ENTRY_HEAD
    }

    /// Returns the encoded entries in order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.bytes[..];
        self.lengths.iter().map(move |length| {
            let (entry, tail) = rest.split_at(*length as usize);
            rest = tail;
            entry
        })
    }
}

/// Returns whether an entry is metadata, of which only the latest of each kind is live. Records, hints and tagged
/// items are not.
pub fn is_metadata(entry: &Entry) -> bool {
    matches!(
        entry,
        Entry::Opened(_)
            | Entry::Member(_)
            | Entry::ClockFloor(_)
            | Entry::Ring(_)
            | Entry::Acceptor(..)
    )
}

/// Returns the on-disk size of an encoded entry in bytes.
pub fn size_of(entry: &[u8]) -> usize {
    entry.len() + ENTRY_HEAD
}

/// Returns the number of pages of a batch with `length` bytes of entries.
pub fn pages(length: u64) -> u64 {
    (BATCH_HEAD as u64 + length).div_ceil(PAGE as u64)
}

/// Encodes the first page of a segment.
pub fn segment_head(head: SegmentHead) -> Vec<u8> {
    let mut page = Vec::with_capacity(PAGE);
    page.extend_from_slice(&SEGMENT_MAGIC);
    page.extend_from_slice(&head.version.to_le_bytes());
    page.extend_from_slice(&u32::try_from(PAGE).expect("page size fits in u32").to_le_bytes());
    page.extend_from_slice(&head.folder.to_le_bytes());
    page.extend_from_slice(&head.segment.to_le_bytes());
    page.extend_from_slice(&crc32c(&page).to_le_bytes());
    page.resize(PAGE, 0);
    page
}

/// Parses the first page of a segment, which may be truncated.
pub fn read_segment_head(page: &[u8]) -> ParsedHead {
    if page.iter().all(|byte| *byte == 0) {
        return ParsedHead::Nothing;
    }
    let Some((head, checksum)) = page.get(..HEAD + 4).map(|head| head.split_at(HEAD)) else {
        return ParsedHead::Nonsense;
    };
    let mut fields = Fields(head);
    let magic: [u8; 16] = fields.bytes();
    let version = fields.u32();
    let page_bytes = fields.u32();
    let head = SegmentHead { version, folder: fields.u64(), segment: fields.u32() };
    let is_intact = crc32c(&page[..HEAD]).to_le_bytes() == checksum;
    if magic == SEGMENT_MAGIC && is_intact && (page_bytes as usize == PAGE || version > VERSION) {
        ParsedHead::Segment(head)
    } else {
        ParsedHead::Nonsense
    }
}

/// Appends a batch to `out`: the header, the entries, and zeros up to a page boundary. Sets the length and the count in
/// `head`.
pub fn write_batch<'a>(
    head: &mut BatchHead,
    entries: impl Iterator<Item = &'a [u8]>,
    out: &mut Vec<u8>,
) {
    let at = out.len();
    out.resize(at + BATCH_HEAD, 0);
    head.count = 0;
    for entry in entries {
        let length = u32::try_from(entry.len()).expect("entry length fits in u32");
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(&checksum(head, entry).to_le_bytes());
        out.extend_from_slice(entry);
        head.count += 1;
    }
    head.length = (out.len() - at - BATCH_HEAD) as u64;
    let fields = head.encoded();
    let checksum = crc32c(&fields);
    let header_bytes = &mut out[at..at + BATCH_HEAD];
    header_bytes[..4].copy_from_slice(&BATCH_MAGIC.to_le_bytes());
    header_bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
    header_bytes[8..].copy_from_slice(&fields);
    out.resize((out.len() - at).next_multiple_of(PAGE) + at, 0);
}

/// Parses the batch header at the start of a page. Returns `None` if there is no valid one.
pub fn read_batch_head(page: &[u8]) -> Option<BatchHead> {
    let head = page.get(..BATCH_HEAD)?;
    let (magic, rest) = head.split_first_chunk::<4>()?;
    let (checksum, fields) = rest.split_first_chunk::<4>()?;
    let is_intact =
        *magic == BATCH_MAGIC.to_le_bytes() && *checksum == crc32c(fields).to_le_bytes();
    is_intact.then(|| BatchHead::decoded(Fields(fields))).filter(BatchHead::is_plausible)
}

/// Decodes the entries of a batch from the bytes after its header. Yields an error for each corrupt entry, and
/// continues as long as the next one can be located.
pub fn read_entries<'a>(
    head: &'a BatchHead,
    bytes: &'a [u8],
) -> impl Iterator<Item = Result<Entry, DamagedEntry>> + 'a {
    let damaged = DamagedEntry { number: head.number };
    read_encoded(head, bytes).map(move |entry| decode(entry?).ok_or(damaged))
}

/// Like [`read_entries`], but skips metadata and the records that `are_held` rejects, without decoding them. Most of
/// what compaction reads is dead, and decoding a ring is slow.
pub(super) fn read_records(
    head: &BatchHead,
    bytes: &[u8],
    are_held: &mut impl FnMut(&[(&[u8], Version)]) -> Vec<bool>,
) -> Result<Vec<Entry>, DamagedEntry> {
    let mut records = Vec::new();
    let mut others = Vec::new();
    let mut encoded_records = Vec::new();
    for entry in read_encoded(head, bytes) {
        let entry = entry?;
        match encoded_record(entry) {
            Some(record) => {
                records.push(record);
                encoded_records.push(entry);
            }
            None if is_encoded_metadata(entry) => {}
            None => others.push(entry),
        }
    }
    let held = encoded_records.into_iter().zip(are_held(&records));
    let held = held.filter_map(|(entry, is_held)| is_held.then_some(entry));
    let damaged = DamagedEntry { number: head.number };
    held.chain(others).map(|entry| decode(entry).ok_or(damaged)).collect()
}

fn decode(entry: &[u8]) -> Option<Entry> {
    /// Both kinds end with a ring, which lacks its limits before format version 3.
    const RING: u8 = 5;
    const ACCEPTOR: u8 = 6;
    match canonical::decode(entry) {
        Ok(entry) => Some(entry),
        Err(_) if matches!(entry.first(), Some(&(RING | ACCEPTOR))) => {
            let limits = postcard::to_stdvec(&Limits::default()).ok()?;
            canonical::decode(&[entry, &limits].concat()).ok()
        }
        Err(_) => None,
    }
}

/// Returns the key and version of an encoded entry, if it is a record.
fn encoded_record(entry: &[u8]) -> Option<(&[u8], Version)> {
    let fields = entry.strip_prefix(&[RECORD])?;
    postcard::take_from_bytes(fields).ok().map(|(record, _)| record)
}

/// Like [`is_metadata`], for an encoded entry. Its first byte is the variant index.
fn is_encoded_metadata(entry: &[u8]) -> bool {
    const DROPPED: u8 = 4;
    const COLLECTED: u8 = 7;
    const HINT: u8 = 8;
    const HINTS_OVER: u8 = 9;
    !matches!(entry.first(), Some(&(RECORD | DROPPED | COLLECTED | HINT | HINTS_OVER)))
}

fn read_encoded<'a>(
    head: &'a BatchHead,
    bytes: &'a [u8],
) -> impl Iterator<Item = Result<&'a [u8], DamagedEntry>> + 'a {
    let damaged = DamagedEntry { number: head.number };
    let mut rest = usize::try_from(head.length).ok().and_then(|length| bytes.get(..length));
    let mut left = head.count;
    std::iter::from_fn(move || {
        if left == 0 {
            // Bytes after the last entry mean corruption.
            let tail = rest.replace(&[]);
            return tail.is_none_or(|tail| !tail.is_empty()).then_some(Err(damaged));
        }
        left -= 1;
        let next = rest.and_then(|rest| {
            let (length, tail) = rest.split_first_chunk::<4>()?;
            let (checksum, tail) = tail.split_first_chunk::<4>()?;
            let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
            Some((checksum, tail.split_at_checked(length)?))
        });
        let Some((sum, (entry, tail))) = next else {
            // The start of the next entry is unknown.
            left = 0;
            rest = Some(&[][..]);
            return Some(Err(damaged));
        };
        rest = Some(tail);
        let is_intact = *sum == checksum(head, entry).to_le_bytes();
        Some(if is_intact { Ok(entry) } else { Err(damaged) })
    })
}

/// Computes the checksum of an entry. The seed rejects entries that an earlier batch left at the same offset.
fn checksum(head: &BatchHead, entry: &[u8]) -> u32 {
    let mut seed = [0; 24];
    seed[..8].copy_from_slice(&head.number.to_le_bytes());
    seed[8..16].copy_from_slice(&head.opening.to_le_bytes());
    seed[16..].copy_from_slice(&(entry.len() as u64).to_le_bytes());
    crc32c_append(crc32c(&seed), entry)
}

impl BatchHead {
    fn encoded(&self) -> [u8; BATCH_HEAD - 8] {
        let mut fields = Vec::with_capacity(BATCH_HEAD - 8);
        fields.extend_from_slice(&self.folder.to_le_bytes());
        fields.extend_from_slice(&self.segment.to_le_bytes());
        fields.extend_from_slice(&self.page.to_le_bytes());
        for number in [self.number, self.opening, self.synced, self.floor, self.length] {
            fields.extend_from_slice(&number.to_le_bytes());
        }
        fields.extend_from_slice(&self.count.to_le_bytes());
        fields.try_into().expect("the fields fill the header")
    }

    /// Returns whether a journal could have produced these numbers. A valid checksum does not prove that it did.
    fn is_plausible(&self) -> bool {
        let counts = [self.number, self.opening, self.length];
        counts.iter().all(|count| *count <= MAX_COUNT)
            && self.number > self.synced
            && self.number >= self.floor
    }

    fn decoded(mut fields: Fields<'_>) -> Self {
        Self {
            folder: fields.u64(),
            segment: fields.u32(),
            page: fields.u32(),
            number: fields.u64(),
            opening: fields.u64(),
            synced: fields.u64(),
            floor: fields.u64(),
            length: fields.u64(),
            count: fields.u32(),
        }
    }
}

/// A cursor over fixed-size fields.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn bytes<const N: usize>(&mut self) -> [u8; N] {
        let (field, rest) = self.0.split_first_chunk::<N>().expect("the caller checked the length");
        self.0 = rest;
        *field
    }

    fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.bytes())
    }

    fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::core::{
        record::{Hint, Record, Version},
        ring::{Acceptor, Ring},
        time::Timestamp,
        types::{Ballot, Epoch, Incarnation, Key, NodeId, Slot},
    };

    #[test]
    fn rings_of_older_formats_decode_with_default_limits() {
        let ring = Arc::new(Ring::form(&["a:1".to_string()], 1, 16).unwrap());
        let ballot = Ballot { round: 1, node: NodeId(1) };
        let acceptor = Acceptor { promised: None, accepted: Some((ballot, ring.clone())) };
        for entry in [Entry::Ring(ring), Entry::Acceptor(Epoch(3), acceptor)] {
            let encoded = postcard::to_stdvec(&entry).unwrap();
            let limits = postcard::to_stdvec(&Limits::default()).unwrap();
            let older = encoded.strip_suffix(limits.as_slice()).unwrap();
            assert_eq!(decode(older), Some(entry.clone()));
            assert_eq!(decode(&encoded), Some(entry));
            assert_eq!(decode(&older[..older.len() - 1]), None, "a truncated entry is rejected");
        }
    }

    #[test]
    fn first_byte_identifies_metadata_and_records() {
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        let key = Key::trusted("k");
        let ring = Arc::new(Ring::form(&["a:1".to_string()], 1, 16).unwrap());
        let all = [
            Entry::Opened(Incarnation(3)),
            Entry::Member(NodeId(4)),
            Entry::ClockFloor(Timestamp(3)),
            Entry::Record(key.clone(), Record { version, value: None }),
            Entry::Dropped(Slot(1), vec![key.clone()]),
            Entry::Collected(Slot(1), Timestamp(3), vec![key.clone()]),
            Entry::Ring(ring),
            Entry::Acceptor(Epoch(3), Acceptor::default()),
            Entry::Hint(NodeId(2), key.clone(), Hint::Held(version)),
            Entry::HintsDropped(NodeId(2), vec![key]),
        ];
        for entry in all {
            let mut pending = Pending::default();
            pending.push(&entry);
            let encoded = pending.iter().next().unwrap();
            assert_eq!(is_encoded_metadata(encoded), is_metadata(&entry), "{entry:?}");
            let record = matches!(entry, Entry::Record(..)).then_some((&b"k"[..], version));
            assert_eq!(encoded_record(encoded), record, "{entry:?}");
        }
    }
}
