//! A host's storage: its disk, the system's own journal on it, and the bookkeeping needed to check recovery.

use crate::{
    disk::Disk,
    input::disks::Disks,
    interface::{
        ideal_journal::Journal,
        journal::{Failed, Opened, OwnJournal, Sometimes},
    },
    record::tally::Tally,
    util::random::Random,
};

/// One fsync in this many is audited. An audit recovers the entire journal, so it is slow.
const AUDIT_ONE_IN: u32 = 100;
/// The maximum number of audits per run that unsynced files trigger.
const MAX_TRIGGERED_AUDITS: u32 = 6;
/// A power failure interrupts one start in this many, until `cut_starts` is used up.
const INTERRUPT_ONE_IN: u32 = 4;
/// An interrupted start makes fewer than this many changes to the disk.
const MAX_CHANGES_BEFORE_INTERRUPT: u64 = 8;

/// The maximum number of bits that bit rot flips, all within one block of a file. Corruption in many places at once
/// could erase all evidence of itself.
const MAX_FLIPS: u32 = 8;
const ROT_BLOCK_BYTES: u64 = 512;

/// The way in which a process crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// Only the process dies. Its writes remain in the page cache.
    Process,
    /// The host loses power.
    Power,
}

/// A write to the system's own journal.
#[derive(Clone, Copy, Default)]
pub(crate) struct JournalWrite {
    /// The position that the journal has returned for the write.
    pub(crate) mark: u64,
    /// The number of entries up to the end of the write.
    pub(crate) upto: u64,
}

/// A host's disk, and its journal while that is open.
pub(crate) struct Storage<E> {
    pub(crate) disk: Disk,
    journal: Option<Box<dyn OwnJournal<E>>>,
    /// Every write that may be unsynced, and the last durable ones.
    written: Vec<JournalWrite>,
    /// The salvaged entries that the node gets at its first start.
    pub(crate) salvaged: Vec<E>,
    /// Whether durable data was corrupted.
    pub(crate) is_corrupt: bool,
    /// The number of active faults that keep the disk full.
    full: u32,
}

impl<E> Storage<E> {
    pub(crate) fn new(disks: &Disks) -> Self {
        Self {
            disk: Disk::with_sectors(disks.sector_bytes),
            journal: None,
            written: Vec::new(),
            salvaged: Vec::new(),
            is_corrupt: false,
            full: 0,
        }
    }

    /// Adds or removes one full-disk fault. A full disk accepts only overwrites. An empty disk is never made full.
    pub(crate) fn fill(&mut self, on: bool) {
        let is_used = self.disk.names().is_ok_and(|names| !names.is_empty());
        self.full = if on { self.full + 1 } else { self.full.saturating_sub(1) };
        match self.full {
            0 => self.disk.set_capacity(None),
            1 if on && is_used => self.disk.set_capacity(Some(self.disk.used_bytes())),
            _ => {}
        }
    }

    /// Returns whether a full-disk fault is active.
    pub(crate) fn is_full(&self) -> bool {
        self.full > 0
    }

    /// Ends all faults of the disk.
    pub(crate) fn heal(&mut self) {
        self.full = 0;
        self.disk.heal();
    }

    /// Crashes the process.
    pub(crate) fn stop(&mut self, kind: CrashKind, random: &mut Random) {
        self.journal = None;
        match kind {
            CrashKind::Process => self.disk.kill(),
            CrashKind::Power => drop(self.disk.power_off(random)),
        }
    }

    /// Takes over a recovered journal. Returns its entries, and the length of the prefix of all appended entries that
    /// they represent. If the journal has recovered part of a write, `is_prefix` identifies that length.
    pub(crate) fn opened(
        &mut self,
        opened: Opened<E>,
        appended: u64,
        is_prefix: impl Fn(&[E], u64) -> bool,
    ) -> (Vec<E>, u64) {
        let Opened { journal, entries, mark } = opened;

        // Recovery has found every write up to its mark.
        let complete = self.written.iter().rev().find(|write| write.mark <= mark);
        let JournalWrite { mark: complete_mark, mut upto } = complete.copied().unwrap_or_default();

        // A mark beyond the last of those lies within the next write. The longest prefix that matches is then taken.
        if complete_mark < mark {
            let next = self.written.iter().find(|write| write.mark > mark);
            // A write that failed halfway has no mark, and may have held any of the appended entries.
            let end = next.map_or(appended, |write| write.upto);
            upto = (upto..=end).rev().find(|length| is_prefix(&entries, *length)).unwrap_or(upto);
        }

        // The later writes are lost. Earlier ones with the same entries stay, because a later recovery may end at one.
        self.journal = Some(journal);
        self.written.retain(|write| write.mark < mark && write.upto == upto);
        self.written.push(JournalWrite { mark, upto });
        (entries, upto)
    }

    /// Returns the last write. Without one, its mark and its number of entries are zero.
    pub(crate) fn last_write(&self) -> JournalWrite {
        self.written.last().copied().unwrap_or_default()
    }

    /// See [`OwnJournal::tidy`].
    pub(crate) fn tidy(&mut self, live: u64, tally: &mut Tally) -> Result<Vec<E>, Failed> {
        self.journal.as_mut().map_or(Ok(Vec::new()), |journal| journal.tidy(live, tally))
    }

    /// Writes the entries of `list` that are not durable.
    pub(crate) fn write(&mut self, list: &Journal<E>, tally: &mut Tally) -> Result<(), Failed> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        let from = usize::try_from(list.durable()).expect("fits in usize");
        let mark = journal.write(list.since(from), tally)?;
        self.written.push(JournalWrite { mark, upto: list.len() as u64 });
        tally.sometimes(Sometimes::Written);
        Ok(())
    }

    /// Fsyncs all writes, and durably records that they are durable.
    pub(crate) fn close(&mut self, tally: &mut Tally) -> Result<(), Failed> {
        self.sync()?;

        let Some(journal) = &mut self.journal else { return Ok(()) };
        let mark = journal.write(&[], tally)?;
        let upto = self.last_write().upto;
        self.written.push(JournalWrite { mark, upto });
        self.sync()
    }

    /// Fsyncs all writes.
    pub(crate) fn sync(&mut self) -> Result<(), Failed> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        journal.sync()?;

        let upto = self.last_write().upto;
        self.written.retain(|write| write.upto == upto);
        Ok(())
    }
}

/// The disk fault injector, with its remaining fault budget.
pub(crate) struct DiskFaults {
    disks: Disks,
    random: Random,
    swaps: Random,
    audits: Random,
    /// The number of audits that unsynced files may still trigger.
    audits_left: u32,
}

impl DiskFaults {
    pub(crate) fn new(seed: u64, disks: Disks) -> Self {
        Self {
            disks,
            random: Random::new(seed, "disk faults"),
            swaps: Random::new(seed, "swapped sectors"),
            audits: Random::new(seed, "fsync audits"),
            audits_left: MAX_TRIGGERED_AUDITS,
        }
    }

    /// Decides whether to audit the fsync that has just completed. If so, returns a copy of the disk that has lost
    /// power. A file that is still unsynced makes an audit more likely to fail, so it triggers one.
    pub(crate) fn audit(&mut self, disk: &Disk) -> Option<Disk> {
        let is_triggered = self.audits_left > 0 && !disk.is_synced();
        self.audits_left -= u32::from(is_triggered);

        (is_triggered || self.audits.random_range(0..AUDIT_ONE_IN) == 0).then(|| {
            let copy = disk.copy();
            copy.heal();
            copy.power_off(&mut self.audits);
            copy
        })
    }

    /// Stops injecting faults.
    pub(crate) fn heal(&mut self) {
        self.disks.sync_fails = 0;
        self.disks.cut_starts = 0;
    }

    /// Randomly makes the disk's next fsync fail.
    pub(crate) fn before_sync(&mut self, disk: &Disk) {
        if self.disks.sync_fails > 0
            && self.random.random_range(0..self.disks.sync_fails_one_in) == 0
        {
            self.disks.sync_fails -= 1;
            disk.fail_next_sync(&mut self.random);
        }
    }

    /// Randomly arms a power failure during startup, and returns whether it did.
    pub(crate) fn before_start(&mut self, disk: &Disk) -> bool {
        let cuts = self.disks.cut_starts > 0 && self.random.random_range(0..INTERRUPT_ONE_IN) == 0;
        if cuts {
            self.disks.cut_starts -= 1;
            disk.stop_after(self.random.random_range(0..MAX_CHANGES_BEFORE_INTERRUPT));
        }
        cuts
    }

    /// Flips a few bits in nonzero durable bytes, all within one block of a file.
    pub(crate) fn flip_bits(&mut self, disk: &Disk) {
        let positions = |(name, bytes): (String, Vec<u8>)| -> Vec<(String, u64)> {
            let nonzero = (0_u64..).zip(bytes).filter(|(_, byte)| *byte != 0);
            nonzero.map(|(at, _)| (name.clone(), at)).collect()
        };
        let all: Vec<(String, u64)> = disk.safe().into_iter().flat_map(positions).collect();
        if all.is_empty() {
            return;
        }

        // A random byte selects the block.
        let (name, chosen) = &all[self.random.random_range(0..all.len())];
        let start = chosen - chosen % ROT_BLOCK_BYTES;
        let block = start..start + ROT_BLOCK_BYTES;
        let near = all.iter().filter(|(file, at)| file == name && block.contains(at));
        let near: Vec<u64> = near.map(|(_, at)| *at).collect();

        for _ in 0..self.random.random_range(1..=MAX_FLIPS) {
            let at = near[self.random.random_range(0..near.len())];
            // The flip fails, harmlessly, if the sector has a pending write.
            drop(disk.flip_bit_at(name, at, self.random.random_range(0..8)));
        }
    }

    /// In half of the cases, swaps a nonzero sector with a zeroed one, so that data is both lost and misplaced. Returns
    /// whether it did.
    ///
    /// Two nonzero sectors are never swapped: corruption in many places at once could erase all evidence of itself.
    pub(crate) fn swap(&mut self, disk: &Disk) -> bool {
        if self.swaps.random_bool(0.5) {
            return false;
        }

        let size = self.disks.sector_bytes;
        let mut nonzero = Vec::new();
        let mut empty = Vec::new();
        for (name, bytes) in disk.safe() {
            for (at, sector) in (0_u64..).step_by(size).zip(bytes.chunks_exact(size)) {
                let is_empty = sector.iter().all(|byte| *byte == 0);
                let sectors = if is_empty { &mut empty } else { &mut nonzero };
                sectors.push((name.clone(), at));
            }
        }
        if nonzero.is_empty() || empty.is_empty() {
            return false;
        }

        let (file, at) = &nonzero[self.swaps.random_range(0..nonzero.len())];
        let (empty_file, empty_at) = &empty[self.swaps.random_range(0..empty.len())];
        disk.swap_sectors_at((file, *at), (empty_file, *empty_at)).is_ok()
    }

    /// Returns the random stream for power failures and restart delays.
    pub(crate) fn random(&mut self) -> &mut Random {
        &mut self.random
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A journal whose marks count its writes.
    struct Numbered(u64);

    impl OwnJournal<char> for Numbered {
        fn tidy(&mut self, _: u64, _: &mut Tally) -> Result<Vec<char>, Failed> {
            Ok(Vec::new())
        }

        fn write(&mut self, _: &[char], _: &mut Tally) -> Result<u64, Failed> {
            self.0 += 1;
            Ok(self.0)
        }

        fn sync(&mut self) -> Result<(), Failed> {
            Ok(())
        }
    }

    /// Simulates a recovery up to `mark`, and returns the number of entries that it covers.
    fn open(storage: &mut Storage<char>, mark: u64) -> u64 {
        let journal = Box::new(Numbered(mark));
        let opened = Opened { journal, entries: Vec::new(), mark };
        let (_, upto) = storage.opened(opened, 0, |_, _| false);
        upto
    }

    #[test]
    fn recovery_covers_entries_up_to_the_last_recovered_write() {
        let disks = Disks { sector_bytes: 512, sync_fails: 0, sync_fails_one_in: 1, cut_starts: 0 };
        for (found, expected) in [(0, 0), (1, 2), (2, 2), (3, 3), (4, 3), (5, 4)] {
            let mut storage = Storage::new(&disks);
            let mut list = Journal::default();
            let mut tally = Tally::default();
            assert_eq!(open(&mut storage, 0), 0, "the journal is new");

            list.append('a');
            list.append('b');
            storage.write(&list, &mut tally).unwrap();
            // This write records durability. Recovery may find only the write before it.
            storage.close(&mut tally).unwrap();
            let durable = open(&mut storage, 2);
            assert_eq!(list.found(durable), (0, 0));

            for entry in ['c', 'd'] {
                list.append(entry);
                storage.write(&list, &mut tally).unwrap();
                if entry == 'c' {
                    storage.write(&list, &mut tally).unwrap();
                }
            }

            assert_eq!(open(&mut storage, found), expected, "found up to {found}");
        }
    }

    #[test]
    fn disk_stays_full_until_the_last_fault_ends() {
        let disks = Disks { sector_bytes: 512, sync_fails: 0, sync_fails_one_in: 1, cut_starts: 0 };
        let mut storage: Storage<char> = Storage::new(&disks);
        storage.fill(true);
        assert!(storage.disk.create("first").is_ok(), "an empty disk is never made full");
        storage.fill(false);

        storage.fill(true);
        storage.fill(true);
        storage.fill(false);
        assert!(storage.is_full());
        assert!(storage.disk.create("second").is_err());

        storage.fill(false);
        assert!(!storage.is_full());
        assert!(storage.disk.create("second").is_ok());

        storage.fill(true);
        storage.disk.set_latency_us(1);
        storage.heal();
        assert!(storage.disk.create("third").is_ok());
        assert_eq!(storage.disk.latency_us(), 0);
        storage.fill(false);
        assert!(!storage.is_full(), "a fault that ends after the run was healed changes nothing");
    }
}
