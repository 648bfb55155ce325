//! A slab allocator for packed records.
//!
//! Each record occupies a *cell*: its bytes, rounded up to the next of about a hundred size classes. The cells of a
//! class are contiguous in chunks and never leave a hole, because the last cell moves into the position of a removed
//! one. Memory use thus follows the current records regardless of churn, and no operation copies more than one cell.

use std::ops::Range;

use crate::core::{
    record::{RecordRef, Version},
    time::{Deadline, Timestamp},
    types::NodeId,
};

/// The size of a cache line in bytes.
const CACHE_LINE: usize = 64;
/// The longest part of a cell to prefetch, in cache lines.
pub(super) const MAX_PREFETCH_LINES: usize = 3;
/// The maximum size of a chunk, in bytes.
const MAX_CHUNK_BYTES: usize = 64 * 1024;
/// Up to this many bytes, size classes are multiples of four. Beyond it, there are eight classes per doubling.
const FINE_MAX_BYTES: usize = 256;
const FINE_CLASSES: usize = FINE_MAX_BYTES / 4;
/// The size class of large records. Each such cell has its exact length, and is a chunk of its own.
const LARGE_CLASS: usize = (1 << (32 - INDEX_BITS)) - 1;
/// The flag in a cell's key length that marks an expiry time. No key is this long.
const EXPIRY_FLAG: u32 = 1 << 10;
/// The size of an encoded expiry time, in bytes.
const EXPIRY_BYTES: usize = 7;
/// The number of bits in a cell id that hold the cell's index within its size class.
const INDEX_BITS: u32 = 25;

/// The maximum number of cells in a size class. Tests use a lower limit, so that they can reach it.
const MAX_CELLS_PER_CLASS: usize = if cfg!(test) { 2_000 } else { 1 << INDEX_BITS };

/// The address of a cell: its size class, and its index within that class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CellId(pub(super) u32);

impl CellId {
    pub(super) fn new(size: usize, number: usize) -> Self {
        assert!(size < 1 << (32 - INDEX_BITS), "too many records");
        assert!(number < 1 << INDEX_BITS, "too many records");
        Self((size as u32) << INDEX_BITS | number as u32)
    }

    pub(super) fn size(self) -> usize {
        (self.0 >> INDEX_BITS) as usize
    }

    pub(super) fn number(self) -> usize {
        (self.0 & ((1 << INDEX_BITS) - 1)) as usize
    }
}

/// Returns the smallest size class that holds `length` bytes.
fn class_for(length: usize) -> usize {
    if length <= FINE_MAX_BYTES {
        return length.div_ceil(4);
    }
    if length > class_bytes(LARGE_CLASS - 1) {
        return LARGE_CLASS;
    }
    let doubling = (length - 1).ilog2();
    let eighth = (length - 1 - (1 << doubling)) >> (doubling - 3);
    FINE_CLASSES + 8 * (doubling - FINE_MAX_BYTES.ilog2()) as usize + eighth + 1
}

/// Returns the cell size of a class in bytes. Not valid for the large class.
fn class_bytes(size: usize) -> usize {
    if size <= FINE_CLASSES {
        return 4 * size;
    }
    let beyond = size - FINE_CLASSES - 1;
    let doubling = FINE_MAX_BYTES.ilog2() as usize + beyond / 8;
    (1 << doubling) + ((beyond % 8 + 1) << (doubling - 3))
}

/// The cells of one size class.
#[derive(Clone, Debug)]
struct SizeClass {
    /// All chunks are full except the last, which is not empty.
    chunks: Vec<Vec<u8>>,
    cells: usize,
    /// The size of a cell and the [`chunk_shift`], which every lookup needs. Not valid for the large class.
    cell_bytes: usize,
    shift: u32,
}

impl SizeClass {
    fn new(size: usize) -> Self {
        let cell_bytes = class_bytes(size.min(LARGE_CLASS - 1));
        Self { chunks: Vec::new(), cells: 0, cell_bytes, shift: chunk_shift(cell_bytes) }
    }

    /// Returns the index of a cell's chunk, and its range there.
    #[inline(always)]
    fn locate(&self, number: usize) -> (usize, Range<usize>) {
        let at = (number & ((1 << self.shift) - 1)) * self.cell_bytes;
        (number >> self.shift, at..at + self.cell_bytes)
    }
}

/// Returns the base-2 logarithm of the number of cells per chunk.
fn chunk_shift(bytes: usize) -> u32 {
    MAX_CHUNK_BYTES.ilog2() - bytes.next_power_of_two().ilog2()
}

/// The cells of all size classes.
#[derive(Clone, Debug, Default)]
pub(super) struct Cells {
    /// Indexed by size class, up to the largest ever used.
    classes: Vec<SizeClass>,
    cells: usize,
    /// The total bytes of the large cells, whose sizes vary.
    large_bytes: usize,
    /// An upper bound on the size of one of them.
    max_large_bytes: usize,
}

impl Cells {
    /// Returns the number of cells.
    pub(super) fn len(&self) -> usize {
        self.cells
    }

    /// Returns the total size of the cells, in bytes.
    pub(super) fn total_bytes(&self) -> usize {
        let classes = self.classes.iter().take(LARGE_CLASS).enumerate();
        classes.map(|(size, class)| class.cells * class_bytes(size)).sum::<usize>()
            + self.large_bytes
    }

    /// Returns an upper bound on the size of one cell, in bytes.
    pub(super) fn largest(&self) -> usize {
        match self.classes.iter().rposition(|class| class.cells > 0) {
            Some(LARGE_CLASS) => self.max_large_bytes,
            class => class.map_or(0, class_bytes),
        }
    }

    /// Returns the record in a cell.
    #[inline]
    pub(super) fn get(&self, cell_id: CellId) -> RecordRef<'_> {
        decode(self.bytes(cell_id))
    }

    /// Returns the encoded record in a cell, without reading it.
    #[inline(always)]
    pub(super) fn bytes(&self, cell_id: CellId) -> &[u8] {
        let class = &self.classes[cell_id.size()];
        if cell_id.size() == LARGE_CLASS {
            return &class.chunks[cell_id.number()];
        }
        let (chunk, range) = class.locate(cell_id.number());
        &class.chunks[chunk][range]
    }

    /// Returns the record in a cell, if it has this key.
    #[inline]
    pub(super) fn get_if_key(&self, cell_id: CellId, key: &[u8]) -> Option<RecordRef<'_>> {
        Some(self.get(cell_id)).filter(|cell| cell.key == key)
    }

    /// Adds a record.
    pub(super) fn add(&mut self, record: &RecordRef<'_>) -> CellId {
        let header = Header::of(record);
        let mut size = class_for(header.length(record));
        self.ensure_class(size);
        // If the class is full, spill into the next one, which is only slightly larger.
        while self.classes[size].cells >= knob!(MAX_CELLS_PER_CLASS) {
            size += 1;
            self.ensure_class(size);
        }
        let class = &mut self.classes[size];
        class.cells += 1;
        self.cells += 1;
        if size == LARGE_CLASS {
            let cell = header.encode_exact(record);
            self.large_bytes += cell.len();
            self.max_large_bytes = self.max_large_bytes.max(cell.len());
            class.chunks.push(cell);
            return CellId::new(size, class.cells - 1);
        }
        let bytes = class_bytes(size);
        let shift = chunk_shift(bytes);
        if class.chunks.len() << shift < class.cells {
            // The first chunk grows on demand, because a store may have only a few records in each class.
            let capacity = if class.chunks.is_empty() { 0 } else { bytes << shift };
            class.chunks.push(Vec::with_capacity(capacity));
        }
        let chunk = class.chunks.last_mut().expect("the last chunk has capacity");
        let end = chunk.len() + bytes;
        header.append(record, chunk);
        chunk.resize(end, 0);
        CellId::new(size, class.cells - 1)
    }

    fn ensure_class(&mut self, size: usize) {
        self.classes.extend((self.classes.len()..=size).map(SizeClass::new));
    }

    /// Overwrites an older record of the same key in place, if the size class is the same. Returns whether it did.
    pub(super) fn replace(&mut self, cell_id: CellId, record: &RecordRef<'_>) -> bool {
        let header = Header::of(record);
        if class_for(header.length(record)) != cell_id.size() {
            return false;
        }
        if cell_id.size() == LARGE_CLASS {
            let cell = header.encode_exact(record);
            self.large_bytes += cell.len();
            self.max_large_bytes = self.max_large_bytes.max(cell.len());
            let before =
                std::mem::replace(&mut self.classes[LARGE_CLASS].chunks[cell_id.number()], cell);
            self.large_bytes -= before.len();
            return true;
        }
        header.write(record, self.bytes_mut(cell_id));
        true
    }

    fn bytes_mut(&mut self, cell_id: CellId) -> &mut [u8] {
        let class = &mut self.classes[cell_id.size()];
        let (chunk, range) = class.locate(cell_id.number());
        &mut class.chunks[chunk][range]
    }

    /// Removes a record. If another cell moved into its position, returns that cell's former id.
    pub(super) fn remove(&mut self, cell_id: CellId) -> Option<CellId> {
        let size = cell_id.size();
        let class = &mut self.classes[size];
        let last = CellId::new(size, class.cells - 1);
        let mut chunk = class.chunks.pop().expect("a record is in a chunk");
        let moved = last != cell_id;
        class.cells -= 1;
        self.cells -= 1;
        if size == LARGE_CLASS {
            if moved {
                std::mem::swap(&mut class.chunks[cell_id.number()], &mut chunk);
            }
            self.large_bytes -= chunk.len();
            self.max_large_bytes = self.max_large_bytes.min(self.large_bytes);
            return moved.then_some(last);
        }
        let bytes = class_bytes(size);
        let rest = chunk.len() - bytes;
        if moved && cell_id.number() >> chunk_shift(bytes) == class.chunks.len() {
            let at = (cell_id.number() & ((1 << chunk_shift(bytes)) - 1)) * bytes;
            chunk.copy_within(rest.., at);
        } else if moved {
            self.bytes_mut(cell_id).copy_from_slice(&chunk[rest..]);
        }
        chunk.truncate(rest);
        if !chunk.is_empty() {
            self.classes[size].chunks.push(chunk);
        }
        moved.then_some(last)
    }

    /// Returns the ids of all cells.
    pub(super) fn cell_ids(&self) -> impl Iterator<Item = CellId> {
        let class = |(size, class): (usize, &SizeClass)| {
            (0..class.cells).map(move |at| CellId::new(size, at))
        };
        self.classes.iter().enumerate().flat_map(class)
    }

    /// Returns the number of cells in a size class.
    pub(super) fn class_len(&self, size: usize) -> usize {
        self.classes.get(size).map_or(0, |class| class.cells)
    }
}

/// Prefetches the start of a cell, as long as `LINES` cache lines, by reading a byte of each line. Returns their XOR.
#[inline(always)]
pub(super) fn touch<const LINES: usize>(cell: &[u8]) -> u32 {
    // Cells are not aligned, so the last byte may have a line of its own.
    let last = cell.len().min(LINES * CACHE_LINE) - 1;
    let offsets = (0..=LINES).map(|line| (line * CACHE_LINE).min(last));
    offsets.fold(0, |all, at| all ^ u32::from(cell[at]))
}

/// Decodes a cell. The timestamp is followed by three varints: the node, the key length, and the value length plus one
/// (zero for a tombstone). Then come the expiry time, if any, the key and the value.
#[inline(always)]
fn decode(bytes: &[u8]) -> RecordRef<'_> {
    let (timestamp, mut rest) = bytes.split_first_chunk().expect("a cell has a header");
    let node = NodeId(number(&mut rest));
    let key = number(&mut rest);
    let value = number(&mut rest) as usize;
    let deadline = if key & EXPIRY_FLAG == 0 { None } else { Some(deadline(&mut rest)) };
    let (key, rest) = rest.split_at((key & !EXPIRY_FLAG) as usize);
    let version = Version { timestamp: Timestamp(u64::from_le_bytes(*timestamp)), node };
    RecordRef { key, version, value: value.checked_sub(1).map(|length| &rest[..length]), deadline }
}

/// The part of a cell that precedes the key and the value.
struct Header {
    bytes: [u8; 8 + 3 * 5 + EXPIRY_BYTES],
    length: usize,
}

impl Header {
    #[inline(always)]
    fn of(record: &RecordRef<'_>) -> Self {
        let mut header = Self { bytes: [0; 8 + 3 * 5 + EXPIRY_BYTES], length: 8 };
        header.bytes[..8].copy_from_slice(&record.version.timestamp.0.to_le_bytes());
        let length = |bytes: &[u8]| {
            u32::try_from(bytes.len()).expect("keys and values are shorter than 4 GiB")
        };
        header.push_varint(record.version.node.0);
        let RecordRef { key, value, deadline, .. } = *record;
        header.push_varint(length(key) | if deadline.is_some() { EXPIRY_FLAG } else { 0 });
        header.push_varint(value.map_or(0, |value| length(value) + 1));
        if let Some(deadline) = deadline {
            let range = header.length..header.length + EXPIRY_BYTES;
            header.bytes[range]
                .copy_from_slice(&deadline.as_millis().to_le_bytes()[..EXPIRY_BYTES]);
            header.length += EXPIRY_BYTES;
        }
        header
    }

    /// Appends a LEB128 varint: seven bits per byte, lowest first, with the high bit set if more follow.
    fn push_varint(&mut self, mut number: u32) {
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
    fn encode_exact(&self, record: &RecordRef<'_>) -> Vec<u8> {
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
            let (here, tail) = rest.split_at_mut(part.len());
            here.copy_from_slice(part);
            rest = tail;
        }
    }
}

fn deadline(bytes: &mut &[u8]) -> Deadline {
    let (first, rest) = bytes.split_at(EXPIRY_BYTES);
    *bytes = rest;
    let mut ms = [0; 8];
    ms[..EXPIRY_BYTES].copy_from_slice(first);
    Deadline::try_from(u64::from_le_bytes(ms)).expect("the encoded expiry time is valid")
}

#[inline]
fn number(bytes: &mut &[u8]) -> u32 {
    let mut number = 0;
    let mut shift = 0;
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
    fn chunks_are_more_than_half_the_maximum_size() {
        for size in 1..LARGE_CLASS {
            let chunk = class_bytes(size) << chunk_shift(class_bytes(size));
            assert!(chunk <= MAX_CHUNK_BYTES, "{size}: {chunk}");
            assert!(2 * chunk > MAX_CHUNK_BYTES, "{size}: {chunk}");
        }
    }

    #[test]
    fn first_chunk_of_a_class_grows_on_demand() {
        let mut cells = Cells::default();
        let size = cells.add(&RecordRef::of(b"k", &record(200))).size();
        assert_eq!(cells.classes.len(), size + 1);
        assert!(cells.classes[size].chunks[0].capacity() < MAX_CHUNK_BYTES / 8);
        let each = 1 << chunk_shift(class_bytes(size));
        for _ in 0..each {
            cells.add(&RecordRef::of(b"k", &record(200)));
        }
        assert!(
            cells.classes[size].chunks[1].capacity() >= each * class_bytes(size),
            "later chunks are preallocated"
        );
    }

    /// A cell id has no bits for a higher index.
    #[test]
    fn full_size_class_spills_into_the_next() {
        let mut cells = Cells::default();
        let cell_ids: Vec<CellId> = (0..=MAX_CELLS_PER_CLASS)
            .map(|_| cells.add(&RecordRef::of(b"k", &record(1))))
            .collect();
        assert!(cell_ids.iter().all(|cell_id| cell_id.number() < MAX_CELLS_PER_CLASS));
        assert_eq!(cells.get(cell_ids[MAX_CELLS_PER_CLASS]).record(), record(1));
    }

    #[test]
    fn large_record_is_replaced_in_place() {
        let mut cells = Cells::default();
        let cell_id = cells.add(&RecordRef::of(b"k", &record(MAX_CHUNK_BYTES)));
        assert!(cells.replace(cell_id, &RecordRef::of(b"k", &record(MAX_CHUNK_BYTES + 1))));
        assert_eq!(cells.get(cell_id).record(), record(MAX_CHUNK_BYTES + 1));
    }

    #[test]
    fn varint_below_128_takes_one_byte() {
        let length = |value| Header::of(&RecordRef::of(b"k", &record(value))).length;
        assert_eq!(
            [126, 127].map(length),
            [11, 12],
            "zero marks a tombstone, so 127 is encoded as 128"
        );
    }

    #[test]
    fn each_length_maps_to_smallest_fitting_class() {
        for length in 12..=class_bytes(LARGE_CLASS - 1) {
            let size = class_for(length);
            assert!(class_bytes(size) >= length, "{length}");
            assert!(class_bytes(size - 1) < length, "{length}");
            assert!(class_bytes(size) <= MAX_CHUNK_BYTES, "{length}");
            assert!(size < 1 << (32 - INDEX_BITS), "{length}");
            assert!(
                class_bytes(size) <= length + 3 || class_bytes(size) * 8 <= length * 9,
                "{length}"
            );
        }
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        /// Compares the cells with a `Vec`. Few distinct lengths make chunks fill, and long ones make them fill soon.
        #[test]
        fn cells_keep_their_records_when_moved(
            steps in prop::collection::vec((0u8..4, any::<prop::sample::Index>(), 0usize..5, any::<u32>()), 0..400),
        ) {
            let (mut cells, mut held) = (Cells::default(), Vec::<(CellId, Vec<u8>, Record)>::new());
            for (action, which, length, number) in steps {
                let version = Version { timestamp: Timestamp(u64::from(number) << 32), node: NodeId(number) };
                let value = [None, Some(0), Some(300), Some(16_000), Some(60_000)][length].map(|length| "v".repeat(length));
                let deadline = Deadline::try_from(u64::from(number % 3) * u64::from(number)).ok();
                let value = value.map(|value| Value::trusted(&value).until(deadline));
                let record = Record { version, value };
                let key = number.to_string().into_bytes();
                if action > 1 || held.is_empty() {
                    held.push((cells.add(&RecordRef::of(&key, &record)), key, record));
                    continue;
                }
                let at = which.index(held.len());
                if action == 1 && cells.replace(held[at].0, &RecordRef::of(&key, &record)) {
                    held[at] = (held[at].0, key, record);
                    continue;
                }
                let (cell_id, ..) = held.swap_remove(at);
                if let Some(from) = cells.remove(cell_id) {
                    let moved = held.iter_mut().find(|(cell_id, ..)| *cell_id == from);
                    moved.expect("the moved cell exists").0 = cell_id;
                }
            }
            prop_assert_eq!(cells.len(), held.len());
            prop_assert_eq!(cells.cell_ids().count(), held.len());
            let taken = |(cell_id, key, record): &(CellId, Vec<u8>, Record)| match cell_id.size() {
                LARGE_CLASS => { let record = RecordRef::of(key, record); Header::of(&record).length(&record) },
                size => class_bytes(size),
            };
            let bytes: usize = held.iter().map(taken).sum();
            prop_assert_eq!(cells.total_bytes(), bytes);
            for (cell_id, key, record) in &held {
                prop_assert_eq!(cells.get(*cell_id).key, key);
                prop_assert_eq!(&cells.get(*cell_id).record(), record);
            }
        }
    }
}
