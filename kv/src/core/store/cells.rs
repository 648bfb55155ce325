//! A slab allocator for packed records.
//!
//! Each record occupies a *cell*: its bytes, rounded up to the next of about a hundred size classes. The cells of a
//! class are contiguous in chunks and never leave a hole, because the last cell moves into the position of a removed
//! one. Memory use thus follows the current records regardless of churn, and no operation copies more than one cell.

use crate::core::{
    record::{RecordRef, Version},
    time::{Deadline, Timestamp},
    types::NodeId,
};

/// The size of a cache line in bytes, and the maximum number of a cell's lines to prefetch.
const LINE: usize = 64;
const MOST_TOUCHED: usize = 4;
/// The maximum size of a chunk, in bytes.
const CHUNK: usize = 64 * 1024;
/// Up to this many bytes, size classes are multiples of four. Beyond it, there are eight classes per doubling.
const FINE: usize = 256;
const FINE_SIZES: usize = FINE / 4;
/// The size class of large records. Each such cell has its exact length, and is a chunk of its own.
const LARGE: usize = (1 << (32 - NUMBER_BITS)) - 1;
/// The flag in a cell's key length that marks an expiry time. No key is this long.
const UNTIL: u32 = 1 << 10;
/// The size of an encoded expiry time, in bytes.
const DEADLINE: usize = 7;
/// The number of bits in a cell id that hold the cell's index within its size class.
const NUMBER_BITS: u32 = 25;

/// The maximum number of cells in a size class. Tests use a lower limit, so that they can reach it.
const MOST_OF_A_SIZE: usize = if cfg!(test) { 2_000 } else { 1 << NUMBER_BITS };

/// The address of a cell: its size class, and its index within that class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place(pub(super) u32);

impl Place {
    pub(super) fn new(size: usize, number: usize) -> Self {
        assert!(size < 1 << (32 - NUMBER_BITS) && number < 1 << NUMBER_BITS, "too many records");
        Self((size as u32) << NUMBER_BITS | number as u32)
    }

    pub(super) fn size(self) -> usize {
        (self.0 >> NUMBER_BITS) as usize
    }

    pub(super) fn number(self) -> usize {
        (self.0 & ((1 << NUMBER_BITS) - 1)) as usize
    }
}

/// Returns the smallest size class that holds `length` bytes.
fn size_for(length: usize) -> usize {
    if length <= FINE {
        return length.div_ceil(4);
    }
    if length > bytes_of(LARGE - 1) {
        return LARGE;
    }
    let doubling = (length - 1).ilog2();
    let eighth = (length - 1 - (1 << doubling)) >> (doubling - 3);
    FINE_SIZES + 8 * (doubling - FINE.ilog2()) as usize + eighth + 1
}

/// Returns the cell size of a class in bytes. Not valid for the large class.
fn bytes_of(size: usize) -> usize {
    if size <= FINE_SIZES {
        return 4 * size;
    }
    let beyond = size - FINE_SIZES - 1;
    let doubling = FINE.ilog2() as usize + beyond / 8;
    (1 << doubling) + ((beyond % 8 + 1) << (doubling - 3))
}

/// The cells of one size class.
#[derive(Clone, Debug, Default)]
struct Row {
    /// All chunks are full except the last, which is not empty.
    chunks: Vec<Vec<u8>>,
    cells: usize,
}

/// Returns the base-2 logarithm of the number of cells per chunk.
fn cells_per_chunk(bytes: usize) -> u32 {
    CHUNK.ilog2() - bytes.next_power_of_two().ilog2()
}

/// The cells of all size classes.
#[derive(Clone, Debug, Default)]
pub(super) struct Cells {
    /// Indexed by size class, up to the largest ever used.
    rows: Vec<Row>,
    cells: usize,
    /// The total bytes of the large cells, whose sizes vary.
    large: usize,
}

impl Cells {
    /// Returns the number of cells.
    pub(super) fn len(&self) -> usize {
        self.cells
    }

    /// Returns the total size of the cells, in bytes.
    pub(super) fn all_bytes(&self) -> usize {
        let rows = self.rows.iter().take(LARGE).enumerate();
        rows.map(|(size, row)| row.cells * bytes_of(size)).sum::<usize>() + self.large
    }

    /// Returns the record in a cell.
    #[inline]
    pub(super) fn get(&self, place: Place) -> RecordRef<'_> {
        decode(self.bytes(place))
    }

    /// Prefetches a cell's first cache lines by reading a byte of each. Returns their XOR.
    #[inline]
    pub(super) fn touch(&self, place: Place) -> u32 {
        let lines = self.bytes(place).iter().step_by(LINE).take(MOST_TOUCHED);
        lines.fold(0, |all, byte| all ^ u32::from(*byte))
    }

    #[inline(always)]
    fn bytes(&self, place: Place) -> &[u8] {
        if place.size() == LARGE {
            return &self.rows[LARGE].chunks[place.number()];
        }
        let bytes = bytes_of(place.size());
        let shift = cells_per_chunk(bytes);
        let chunk = &self.rows[place.size()].chunks[place.number() >> shift];
        let at = (place.number() & ((1 << shift) - 1)) * bytes;
        &chunk[at..at + bytes]
    }

    /// Returns the record in a cell, if it has this key.
    #[inline]
    pub(super) fn of_key(&self, place: Place, key: &[u8]) -> Option<RecordRef<'_>> {
        Some(self.get(place)).filter(|cell| cell.key == key)
    }

    /// Adds a record.
    pub(super) fn add(&mut self, record: &RecordRef<'_>) -> Place {
        let header = Header::of(record);
        let mut size = size_for(header.length(record));
        self.make_rows(size);
        // If the class is full, spill into the next one, which is only slightly larger.
        while self.rows[size].cells >= MOST_OF_A_SIZE {
            size += 1;
            self.make_rows(size);
        }
        let row = &mut self.rows[size];
        row.cells += 1;
        self.cells += 1;
        if size == LARGE {
            let cell = header.alone(record);
            self.large += cell.len();
            row.chunks.push(cell);
            return Place::new(size, row.cells - 1);
        }
        let bytes = bytes_of(size);
        let shift = cells_per_chunk(bytes);
        if row.chunks.len() << shift < row.cells {
            // The first chunk grows on demand, because a store may have only a few records in each class.
            let room = if row.chunks.is_empty() { 0 } else { bytes << shift };
            row.chunks.push(Vec::with_capacity(room));
        }
        let chunk = row.chunks.last_mut().expect("the last chunk has capacity");
        let end = chunk.len() + bytes;
        header.append(record, chunk);
        chunk.resize(end, 0);
        Place::new(size, row.cells - 1)
    }

    fn make_rows(&mut self, size: usize) {
        if self.rows.len() <= size {
            self.rows.resize_with(size + 1, Row::default);
        }
    }

    /// Overwrites an older record of the same key in place, if the size class is the same. Returns whether it did.
    pub(super) fn replace(&mut self, place: Place, record: &RecordRef<'_>) -> bool {
        let header = Header::of(record);
        if size_for(header.length(record)) != place.size() {
            return false;
        }
        if place.size() == LARGE {
            let cell = header.alone(record);
            self.large += cell.len();
            let before = std::mem::replace(&mut self.rows[LARGE].chunks[place.number()], cell);
            self.large -= before.len();
            return true;
        }
        header.write(record, self.bytes_mut(place));
        true
    }

    fn bytes_mut(&mut self, place: Place) -> &mut [u8] {
        let bytes = bytes_of(place.size());
        let shift = cells_per_chunk(bytes);
        let chunk = &mut self.rows[place.size()].chunks[place.number() >> shift];
        let at = (place.number() & ((1 << shift) - 1)) * bytes;
        &mut chunk[at..at + bytes]
    }

    /// Removes a record. If another cell moved into its position, returns that cell's former id.
    pub(super) fn remove(&mut self, place: Place) -> Option<Place> {
        let size = place.size();
        let row = &mut self.rows[size];
        let last = Place::new(size, row.cells - 1);
        let mut chunk = row.chunks.pop().expect("a record is in a chunk");
        let moved = last != place;
        row.cells -= 1;
        self.cells -= 1;
        if size == LARGE {
            if moved {
                std::mem::swap(&mut row.chunks[place.number()], &mut chunk);
            }
            self.large -= chunk.len();
            return moved.then_some(last);
        }
        let bytes = bytes_of(size);
        let rest = chunk.len() - bytes;
        if moved && place.number() >> cells_per_chunk(bytes) == row.chunks.len() {
            let at = (place.number() & ((1 << cells_per_chunk(bytes)) - 1)) * bytes;
            chunk.copy_within(rest.., at);
        } else if moved {
            self.bytes_mut(place).copy_from_slice(&chunk[rest..]);
        }
        chunk.truncate(rest);
        if !chunk.is_empty() {
            self.rows[size].chunks.push(chunk);
        }
        moved.then_some(last)
    }

    /// Returns the ids of all cells.
    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        let row = |(size, row): (usize, &Row)| (0..row.cells).map(move |at| Place::new(size, at));
        self.rows.iter().enumerate().flat_map(row)
    }

    /// Returns the number of cells in a size class.
    pub(super) fn row_len(&self, size: usize) -> usize {
        self.rows.get(size).map_or(0, |row| row.cells)
    }
}

/// Decodes a cell. The timestamp is followed by three varints: the node, the key length, and the value length plus one
/// (zero for a tombstone). Then come the expiry time, if any, the key and the value.
#[inline]
fn decode(bytes: &[u8]) -> RecordRef<'_> {
    let (timestamp, mut rest) = bytes.split_first_chunk().expect("a cell has a header");
    let node = NodeId(number(&mut rest));
    let (key, value) = (number(&mut rest), number(&mut rest) as usize);
    let deadline = if key & UNTIL == 0 { None } else { Some(deadline(&mut rest)) };
    let (key, rest) = rest.split_at((key & !UNTIL) as usize);
    let version = Version { timestamp: Timestamp(u64::from_le_bytes(*timestamp)), node };
    RecordRef { key, version, value: value.checked_sub(1).map(|length| &rest[..length]), deadline }
}

/// The part of a cell that precedes the key and the value.
struct Header {
    bytes: [u8; 8 + 3 * 5 + DEADLINE],
    length: usize,
}

impl Header {
    #[inline]
    fn of(record: &RecordRef<'_>) -> Self {
        let mut header = Self { bytes: [0; 8 + 3 * 5 + DEADLINE], length: 8 };
        header.bytes[..8].copy_from_slice(&record.version.timestamp.0.to_le_bytes());
        let length = |bytes: &[u8]| {
            u32::try_from(bytes.len()).expect("keys and values are shorter than 4 GiB")
        };
        header.push(record.version.node.0);
        let RecordRef { key, value, deadline, .. } = *record;
        header.push(length(key) | if deadline.is_some() { UNTIL } else { 0 });
        header.push(value.map_or(0, |value| length(value) + 1));
        if let Some(deadline) = deadline {
            let place = header.length..header.length + DEADLINE;
            header.bytes[place].copy_from_slice(&deadline.as_millis().to_le_bytes()[..DEADLINE]);
            header.length += DEADLINE;
        }
        header
    }

    /// Appends a LEB128 varint: seven bits per byte, lowest first, with the high bit set if more follow.
    fn push(&mut self, mut number: u32) {
        while number > 0x7f {
            self.bytes[self.length] = number as u8 | 0x80;
            self.length += 1;
            number >>= 7;
        }
        self.bytes[self.length] = number as u8;
        self.length += 1;
    }

    fn length(&self, record: &RecordRef<'_>) -> usize {
        self.length + record.bytes()
    }

    /// Encodes a cell of exactly the record's length.
    fn alone(&self, record: &RecordRef<'_>) -> Vec<u8> {
        let mut cell = Vec::with_capacity(self.length(record));
        self.append(record, &mut cell);
        cell
    }

    fn append(&self, record: &RecordRef<'_>, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.bytes[..self.length]);
        to.extend_from_slice(record.key);
        to.extend_from_slice(record.value.unwrap_or_default());
    }

    fn write(&self, record: &RecordRef<'_>, cell: &mut [u8]) {
        let mut rest = cell;
        for part in [&self.bytes[..self.length], record.key, record.value.unwrap_or_default()] {
            let (here, behind) = rest.split_at_mut(part.len());
            here.copy_from_slice(part);
            rest = behind;
        }
    }
}

fn deadline(bytes: &mut &[u8]) -> Deadline {
    let (first, rest) = bytes.split_at(DEADLINE);
    *bytes = rest;
    let mut ms = [0; 8];
    ms[..DEADLINE].copy_from_slice(first);
    Deadline::try_from(u64::from_le_bytes(ms)).expect("the encoded expiry time is valid")
}

#[inline]
fn number(bytes: &mut &[u8]) -> u32 {
    let (mut number, mut shift) = (0, 0);
    loop {
        let (first, rest) = bytes.split_first().expect("a varint is terminated");
        *bytes = rest;
        number |= u32::from(first & 0x7f) << shift;
        if first & 0x80 == 0 {
            return number;
        }
        shift += 7;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::{record::Record, types::Value};

    fn record(length: usize) -> Record {
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        Record { version, value: Some(Value::trusted(&"v".repeat(length))) }
    }

    #[test]
    fn chunks_are_about_as_large_as_they_may_be() {
        for size in 1..LARGE {
            let chunk = bytes_of(size) << cells_per_chunk(bytes_of(size));
            assert!(chunk <= CHUNK && 2 * chunk > CHUNK, "{size}: {chunk}");
        }
    }

    #[test]
    fn the_first_chunk_of_a_size_is_only_as_large_as_its_records() {
        let mut cells = Cells::default();
        let size = cells.add(&RecordRef::of(b"k", &record(200))).size();
        assert_eq!(cells.rows.len(), size + 1);
        assert!(cells.rows[size].chunks[0].capacity() < CHUNK / 8);
        let each = 1 << cells_per_chunk(bytes_of(size));
        for _ in 0..each {
            cells.add(&RecordRef::of(b"k", &record(200)));
        }
        assert!(
            cells.rows[size].chunks[1].capacity() >= each * bytes_of(size),
            "later chunks are preallocated"
        );
    }

    /// A cell id has no bits for a higher index.
    #[test]
    fn a_record_takes_a_larger_cell_when_its_own_size_has_no_numbers_left() {
        let mut cells = Cells::default();
        let places: Vec<Place> =
            (0..=MOST_OF_A_SIZE).map(|_| cells.add(&RecordRef::of(b"k", &record(1)))).collect();
        assert!(places.iter().all(|place| place.number() < MOST_OF_A_SIZE));
        assert_eq!(cells.get(places[MOST_OF_A_SIZE]).record(), record(1));
    }

    #[test]
    fn a_large_record_is_replaced_where_it_is() {
        let mut cells = Cells::default();
        let place = cells.add(&RecordRef::of(b"k", &record(CHUNK)));
        assert!(cells.replace(place, &RecordRef::of(b"k", &record(CHUNK + 1))));
        assert_eq!(cells.get(place).record(), record(CHUNK + 1));
    }

    #[test]
    fn a_length_below_128_takes_one_byte() {
        let length = |value| Header::of(&RecordRef::of(b"k", &record(value))).length;
        assert_eq!(
            [126, 127].map(length),
            [11, 12],
            "zero marks a tombstone, so 127 is encoded as 128"
        );
    }

    #[test]
    fn sizes_grow_and_each_length_has_the_smallest_that_holds_it() {
        for length in 12..=bytes_of(LARGE - 1) {
            let size = size_for(length);
            assert!(bytes_of(size) >= length && bytes_of(size - 1) < length, "{length}");
            assert!(bytes_of(size) <= CHUNK && size < 1 << (32 - NUMBER_BITS), "{length}");
            assert!(bytes_of(size) <= length + 3 || bytes_of(size) * 8 <= length * 9, "{length}");
        }
    }

    proptest! {
        #![proptest_config(crate::core::proptest_config::usual())]

        /// Compares the cells with a `Vec`. Few distinct lengths make chunks fill, and long ones make them fill soon.
        #[test]
        fn cells_hold_what_they_were_given_wherever_they_move(
            steps in prop::collection::vec((0u8..4, any::<prop::sample::Index>(), 0usize..5, any::<u32>()), 0..400),
        ) {
            let (mut cells, mut held) = (Cells::default(), Vec::<(Place, Vec<u8>, Record)>::new());
            for (what, which, length, number) in steps {
                let version = Version { timestamp: Timestamp(u64::from(number) << 32), node: NodeId(number) };
                let value = [None, Some(0), Some(300), Some(16_000), Some(60_000)][length].map(|length| "v".repeat(length));
                let deadline = Deadline::try_from(u64::from(number % 3) * u64::from(number)).ok();
                let value = value.map(|value| Value::trusted(&value).until(deadline));
                let record = Record { version, value };
                let key = number.to_string().into_bytes();
                if what > 1 || held.is_empty() {
                    held.push((cells.add(&RecordRef::of(&key, &record)), key, record));
                    continue;
                }
                let at = which.index(held.len());
                if what == 1 && cells.replace(held[at].0, &RecordRef::of(&key, &record)) {
                    held[at] = (held[at].0, key, record);
                    continue;
                }
                let (place, ..) = held.swap_remove(at);
                if let Some(from) = cells.remove(place) {
                    let moved = held.iter_mut().find(|(place, ..)| *place == from);
                    moved.expect("the moved cell exists").0 = place;
                }
            }
            prop_assert_eq!(cells.len(), held.len());
            prop_assert_eq!(cells.places().count(), held.len());
            let taken = |(place, key, record): &(Place, Vec<u8>, Record)| match place.size() {
                LARGE => { let record = RecordRef::of(key, record); Header::of(&record).length(&record) },
                size => bytes_of(size),
            };
            let bytes: usize = held.iter().map(taken).sum();
            prop_assert_eq!(cells.all_bytes(), bytes);
            for (place, key, record) in &held {
                prop_assert_eq!(cells.get(*place).key, key);
                prop_assert_eq!(&cells.get(*place).record(), record);
            }
        }
    }
}
