//! The contents of one file: the page cache, the platter, and the dirty sectors between them.

use std::{collections::BTreeMap, ops::Range};

use super::{
    image::Image,
    lengths::{Lengths, Truncation},
    sector::{Tear, consecutive_runs, put, sector},
    sparse::SparseBytes,
};
use crate::util::random::Random;

/// The number of versions of a sector kept between fsyncs. Older versions never survive a power failure.
const MAX_VERSIONS: usize = 4;
/// The probabilities that a dirty sector survives a power failure. One is drawn per file and failure.
const SURVIVAL_RATES: [f64; 5] = [0.0, 0.1, 0.5, 0.9, 1.0];

/// A fault to inject into the next write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteFault {
    /// The write is reported as durable, but is not persisted.
    Lost,
    /// The write goes to another location, which this seed determines.
    Misdirected(u64),
}

/// The effect of the next fsync on a sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Written,
    Faulty(WriteFault),
    /// An fsync failed, and the kernel considers the sector clean.
    Dropped,
}

/// One version of a sector's contents.
#[derive(Clone, Debug)]
struct Version {
    real: Vec<u8>,
    /// The contents on a fault-free disk, if tracked separately.
    ideal: Option<Vec<u8>>,
}

/// A sector written since the last fsync.
#[derive(Clone, Debug)]
struct Pending {
    /// The contents after each write; the kernel may write back any of them at any time. The latest version is in the
    /// cache, and is copied here only at the next write or a power failure.
    versions: Vec<Version>,
    fate: Fate,
}

/// The contents of one file.
#[derive(Clone, Debug)]
pub(super) struct Content {
    sector_bytes: usize,
    real: Image,
    /// The contents on a fault-free disk; any difference between the platters is corruption. `None` means equal to
    /// `real`.
    ideal: Option<Image>,
    pending: BTreeMap<usize, Pending>,
    /// The lengths, once the file has been resized. Until then they are those of the cache and the platter.
    lengths: Option<Box<Lengths>>,
}

/// The effect of a power failure on a file.
#[derive(Debug, Default)]
pub(super) struct Loss {
    /// The sectors whose latest contents were lost.
    pub(super) lost: Vec<usize>,
    /// The torn sector, if any.
    pub(super) torn: Option<usize>,
}

/// A sector that an fsync reported as durable, but lost or misdirected.
pub(super) struct FaultySector {
    pub(super) sector: usize,
    pub(super) fault: WriteFault,
    pub(super) bytes: Vec<u8>,
}

impl Content {
    pub(super) fn new(sector_bytes: usize) -> Self {
        Self {
            sector_bytes,
            real: Image::default(),
            ideal: None,
            pending: BTreeMap::new(),
            lengths: None,
        }
    }

    fn images(&mut self) -> impl Iterator<Item = &mut Image> {
        std::iter::once(&mut self.real).chain(&mut self.ideal)
    }

    /// Starts tracking the fault-free image separately, before a fault makes the real one diverge.
    fn fork_ideal(&mut self) {
        if self.ideal.is_none() {
            self.ideal = Some(self.real.clone());
            let versions = self.pending.values_mut().flat_map(|pending| &mut pending.versions);
            for version in versions {
                version.ideal = Some(version.real.clone());
            }
        }
    }

    pub(super) fn cache(&self) -> &SparseBytes {
        &self.real.cache
    }

    pub(super) fn platter(&self) -> &SparseBytes {
        &self.real.platter
    }

    /// Returns the number of bytes in the cache. Zeros may follow them, up to the [file's length](Self::file_length).
    pub(super) fn length(&self) -> usize {
        self.real.cache.len()
    }

    pub(super) fn file_length(&self) -> usize {
        self.lengths.as_ref().map_or(self.length(), |lengths| lengths.current)
    }

    /// Truncates the file, or extends it with zeros.
    pub(super) fn set_len(&mut self, length: usize) {
        let Image { cache, platter } = &self.real;
        let initial = || Box::new(Lengths::new(platter.len(), cache.len()));
        self.lengths.get_or_insert_with(initial).resize(length, platter);
        self.discard_from(length);
    }

    /// Discards the bytes from an offset on, with every version of them.
    fn discard_from(&mut self, at: usize) {
        for image in self.images() {
            image.cache.truncate(at);
            image.platter.truncate(at);
        }
        self.pending.split_off(&at.div_ceil(self.sector_bytes));

        // The sector at the cut stays dirty, but none of its versions may bring the discarded bytes back.
        let last = self.pending.get_mut(&(at / self.sector_bytes));
        for Version { real, ideal } in last.into_iter().flat_map(|pending| &mut pending.versions) {
            for bytes in std::iter::once(real).chain(ideal) {
                bytes[at % self.sector_bytes..].fill(0);
            }
        }
    }

    /// Makes a length durable, if the file has been resized.
    fn settle_length(&mut self, length: usize) {
        if let Some(lengths) = &mut self.lengths {
            **lengths = Lengths::new(length, length);
        }
    }

    /// Writes at an offset, which may be beyond the end. The gap reads as zeros, and is not marked dirty.
    pub(super) fn write(&mut self, at: usize, bytes: &[u8], fault: Option<WriteFault>) {
        let end = at + bytes.len();
        if let Some(lengths) = &mut self.lengths {
            lengths.write_up_to(end);
        }

        for index in at / self.sector_bytes..end.div_ceil(self.sector_bytes) {
            self.touch(index, fault);
        }

        for image in self.images() {
            image.cache.write(at, bytes);
        }
    }

    /// Marks a sector dirty before a write to it.
    fn touch(&mut self, index: usize, fault: Option<WriteFault>) {
        // Most writes append after all dirty sectors, and have no earlier version to save.
        if self.pending.last_key_value().is_some_and(|(last, _)| *last >= index) {
            self.keep_version(index);
        }

        // A write fault sticks to the sector until the next fsync. A dropped sector becomes dirty again.
        let fresh = Pending { versions: Vec::new(), fate: Fate::Written };
        let pending = self.pending.entry(index).or_insert(fresh);
        pending.fate = match (fault, pending.fate) {
            (Some(fault), _) | (None, Fate::Faulty(fault)) => Fate::Faulty(fault),
            (None, Fate::Written | Fate::Dropped) => Fate::Written,
        };
    }

    /// Saves the latest version of a sector, if the sector is dirty.
    fn keep_version(&mut self, index: usize) {
        let pending = self.pending.get_mut(&index);
        let Some(pending) = pending.filter(|pending| pending.fate != Fate::Dropped) else { return };

        if pending.versions.len() == MAX_VERSIONS {
            pending.versions.remove(0);
        }
        pending.versions.push(Version {
            real: sector(&self.real.cache, index, self.sector_bytes),
            ideal: self.ideal.as_ref().map(|ideal| sector(&ideal.cache, index, self.sector_bytes)),
        });
    }

    /// Fsyncs the file. Returns the sectors that a write fault kept from becoming durable.
    pub(super) fn sync(&mut self) -> Vec<FaultySector> {
        self.settle_length(self.file_length());
        self.grow_platters(self.length());

        // Without faults, every dirty sector reaches the platter, and adjacent ones are copied together.
        if self.pending.values().all(|pending| pending.fate == Fate::Written) {
            for (first, count) in consecutive_runs(std::mem::take(&mut self.pending).into_keys()) {
                let range = self.range(first).start..self.range(first + count - 1).end;
                for image in self.images() {
                    image.persist(range.clone());
                }
            }
            return Vec::new();
        }

        // Otherwise only the fault-free image gets them all, and the difference is the corruption.
        self.fork_ideal();
        let mut faulty = Vec::new();
        for (index, pending) in std::mem::take(&mut self.pending) {
            let range = self.range(index);
            if let Some(ideal) = &mut self.ideal {
                ideal.persist(range.clone());
            }
            match pending.fate {
                Fate::Written => self.real.persist(range),
                Fate::Faulty(fault) => {
                    let bytes = sector(&self.real.cache, index, self.sector_bytes);
                    faulty.push(FaultySector { sector: index, fault, bytes });
                }
                Fate::Dropped => {}
            }
        }
        faulty
    }

    /// Makes a range durable, with a length that includes it.
    pub(super) fn sync_range(&mut self, bytes: Range<usize>) {
        // Appended bytes become durable before the length that shows them.
        let lengths = self.lengths.as_deref();
        let durable = lengths.map_or(self.real.platter.len(), |lengths| lengths.durable);
        if bytes.end.min(self.file_length()) > durable {
            if lengths.is_none_or(Lengths::has_appends) {
                self.sync();
            }
            self.settle_length(self.file_length());
        }

        let sectors = bytes.start / self.sector_bytes..bytes.end.div_ceil(self.sector_bytes);
        for index in Vec::from_iter(self.dirty().filter(|index| sectors.contains(index))) {
            self.write_back(index);
        }
    }

    /// Makes an unsynced resize durable, with any bytes that have been appended.
    pub(super) fn sync_resize(&mut self) {
        match self.lengths.as_deref().filter(|lengths| lengths.has_unsynced_resize) {
            Some(lengths) if lengths.has_appends() => drop(self.sync()),
            Some(_) => self.settle_length(self.file_length()),
            None => {}
        }
    }

    /// Returns the byte range of a sector, clamped to the file's length.
    fn range(&self, index: usize) -> Range<usize> {
        let from = index * self.sector_bytes;
        from.min(self.length())..(from + self.sector_bytes).min(self.length())
    }

    /// Simulates a failed fsync: some dirty sectors are persisted, and the others, at least one, are marked clean
    /// without being written. Returns the latter.
    pub(super) fn fail_sync(&mut self, random: &mut Random) -> Vec<usize> {
        let dirty: Vec<usize> = self.dirty().collect();
        if dirty.is_empty() {
            return Vec::new();
        }

        let certain = dirty[random.random_range(0..dirty.len())];
        let mut dropped = Vec::new();
        for index in dirty {
            let arrives = random.random_bool(0.5) && index != certain;
            let Some(pending) = self.pending.get_mut(&index) else { continue };
            if arrives && pending.fate == Fate::Written {
                self.write_back(index);
            } else {
                pending.fate = Fate::Dropped;
                pending.versions = Vec::new();
                dropped.push(index);
            }
        }
        dropped
    }

    /// Returns whether every write has been fsynced.
    pub(super) fn is_synced(&self) -> bool {
        self.pending.is_empty() && self.lengths.as_ref().is_none_or(|lengths| lengths.is_synced())
    }

    /// Iterates over the sectors that the kernel still intends to write back.
    fn dirty(&self) -> impl Iterator<Item = usize> {
        self.pending.iter().filter(|(_, pending)| pending.fate != Fate::Dropped).map(|(n, _)| *n)
    }

    /// Writes back one sector without an fsync.
    fn write_back(&mut self, index: usize) {
        self.pending.remove(&index);
        let end = ((index + 1) * self.sector_bytes).min(self.length());
        self.grow_platters(end);
        let range = self.range(index);
        for image in self.images() {
            image.persist(range.clone());
        }
    }

    fn grow_platters(&mut self, length: usize) {
        for image in self.images() {
            image.platter.grow(length);
        }
    }

    /// Simulates a power failure: some dirty sectors reach the platter, which then replaces the cache. With
    /// `has_ordered_appends`, no sector is torn, and the file grows only by bytes that were written.
    pub(super) fn power_off(&mut self, has_ordered_appends: bool, random: &mut Random) -> Loss {
        // If a truncation is lost, so is all that was written beyond it.
        let truncation = self.lengths.as_mut().and_then(|lengths| lengths.truncation.take());
        let undone = truncation.filter(|_| random.random_bool(0.5));
        if let Some(truncation) = &undone {
            self.discard_from(truncation.at);
        }
        for index in self.dirty().collect::<Vec<_>>() {
            self.keep_version(index);
        }

        // Draw the file's length. Its metadata reaches the disk independently of its sectors.
        let stored = self.real.platter.len();
        let durable = self.lengths.as_ref().map_or(stored, |lengths| lengths.durable);
        let file_length = match (&undone, &self.lengths) {
            (Some(truncation), _) => truncation.at,
            (None, Some(lengths)) => lengths.draw(random).max(stored),
            (None, None) => self.surviving_length(random),
        };
        let length = file_length.min(self.length());
        self.grow_platters(length);

        // Draw how much the kernel had written back, and the sector that it was writing, if any.
        let share = SURVIVAL_RATES[random.random_range(0..SURVIVAL_RATES.len())];
        let dirty: Vec<usize> =
            self.dirty().filter(|index| index * self.sector_bytes < length).collect();
        let tears = !has_ordered_appends && !dirty.is_empty() && random.random_bool(0.5);
        let torn = tears.then(|| dirty[random.random_range(0..dirty.len())]);
        let is_ordered = has_ordered_appends && length > durable;

        // Decide the fate of each sector that was written since the last fsync.
        let mut loss = Loss::default();
        for (index, pending) in std::mem::take(&mut self.pending) {
            if is_ordered && index >= durable / self.sector_bytes && pending.fate == Fate::Written {
                self.keep_appended(index);
            } else if torn == Some(index) && self.tear(index, &pending, random) {
                loss.torn = torn;
            } else if !self.survive(index, &pending, share, random) {
                loss.lost.push(index);
            }
        }

        // After the reboot, reads see only the platter.
        self.settle_length(file_length);
        if let Some(truncation) = undone {
            self.restore(&truncation);
        }
        for image in self.images() {
            image.cache.clone_from(&image.platter);
        }
        loss
    }

    /// Persists the latest version of a sector, as far as the file's surviving length.
    fn keep_appended(&mut self, index: usize) {
        let range = self.range(index);
        for image in self.images() {
            let length = image.platter.len();
            image.persist(range.start.min(length)..range.end.min(length));
        }
    }

    /// Returns the end of the file to the platter.
    fn restore(&mut self, Truncation { at, bytes, length }: &Truncation) {
        self.settle_length(*length);
        for image in self.images() {
            image.platter.replace_end(bytes, *at);
        }
    }

    /// Draws the file's length after a power failure. None, all or part of any unsynced growth survives.
    fn surviving_length(&self, random: &mut Random) -> usize {
        let min = self.real.platter.len();
        let max = self.length();
        match random.random_range(0..3_u32) {
            0 => min,
            1 => max,
            _ => random.random_range(min..=max),
        }
    }

    /// Tears a sector. Returns false if no tear would be visible, or the sector would not have been written.
    fn tear(&mut self, index: usize, pending: &Pending, random: &mut Random) -> bool {
        let (Fate::Written, Some(new)) = (pending.fate, pending.versions.last()) else {
            return false;
        };

        let old = sector(&self.real.platter, index, self.sector_bytes);
        // Bytes beyond the end of the file are not visible.
        let within = (self.real.platter.len() - index * self.sector_bytes).min(self.sector_bytes);
        let Some(tear) = Tear::draw(&old[..within], &new.real[..within], random) else {
            return false;
        };

        put(&mut self.real.platter, index, &tear.apply(&old, &new.real));
        if let (Some(ideal), Some(new)) = (&mut self.ideal, &new.ideal) {
            let old = sector(&ideal.platter, index, self.sector_bytes);
            put(&mut ideal.platter, index, &tear.apply(&old, new));
        }
        true
    }

    /// Randomly persists one version of a dirty sector. Returns whether the latest version survived.
    fn survive(
        &mut self,
        index: usize,
        pending: &Pending,
        share: f64,
        random: &mut Random,
    ) -> bool {
        if pending.fate != Fate::Written || !random.random_bool(share) {
            return false;
        }

        let which = random.random_range(0..pending.versions.len());
        put(&mut self.real.platter, index, &pending.versions[which].real);
        if let (Some(ideal), Some(version)) = (&mut self.ideal, &pending.versions[which].ideal) {
            put(&mut ideal.platter, index, version);
        }
        which + 1 == pending.versions.len() && index * self.sector_bytes < self.real.platter.len()
    }

    /// Iterates over the platter's sectors that have no pending write.
    pub(super) fn at_rest(&self) -> impl Iterator<Item = usize> {
        let count = self.real.platter.len().div_ceil(self.sector_bytes);
        (0..count).filter(|index| !self.pending.contains_key(index))
    }

    /// Like [`at_rest`](Self::at_rest), without the holes.
    pub(super) fn stored_at_rest(&self) -> impl Iterator<Item = usize> {
        let size = self.sector_bytes;
        let ranges = self.real.platter.stored_ranges().into_iter();
        let sectors = ranges.flat_map(move |range| range.start / size..range.end.div_ceil(size));
        sectors.filter(|index| !self.pending.contains_key(index))
    }

    /// Returns the number of bytes of a sector that lie within the file.
    pub(super) fn bytes_of(&self, sector: usize) -> usize {
        self.length().saturating_sub(sector * self.sector_bytes).min(self.sector_bytes)
    }

    /// Returns a sector of the platter, zero-padded beyond the end of the file.
    pub(super) fn sector(&self, index: usize) -> Vec<u8> {
        sector(&self.real.platter, index, self.sector_bytes)
    }

    /// Corrupts a sector at rest. Such a sector is not cached, so reads see the corruption.
    pub(super) fn damage(&mut self, index: usize, bytes: &[u8]) {
        self.fork_ideal();
        put(&mut self.real.platter, index, bytes);
        let bytes = self.sector(index);
        put(&mut self.real.cache, index, &bytes);
    }

    /// Evicts the clean sectors from the cache, so that reads see the platter's contents.
    pub(super) fn drop_cache(&mut self) {
        self.fork_ideal();
        let dirty: Vec<usize> = self.dirty().collect();
        let mut on_platter = self.real.platter.clone();
        on_platter.resize(self.length());
        let before = std::mem::replace(&mut self.real.cache, on_platter);
        for index in dirty {
            put(&mut self.real.cache, index, &sector(&before, index, self.sector_bytes));
        }
    }

    /// Returns the offset and length of each range in which the platter differs from a fault-free one.
    pub(super) fn damaged(&self) -> Vec<(usize, usize)> {
        let Some(ideal) = &self.ideal else { return Vec::new() };
        let pairs = self.real.platter.to_vec().into_iter().zip(ideal.platter.to_vec()).enumerate();
        consecutive_runs(pairs.filter(|(_, (real, ideal))| real != ideal).map(|(at, _)| at))
    }
}
