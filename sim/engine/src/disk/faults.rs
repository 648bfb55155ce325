//! Disk fault injection: power failures, failed fsyncs and corruption.

use std::{io, ops::Range};

use super::{
    content::{FaultySector, WriteFault},
    damage::{Damage, Extent, PowerLoss},
    names::FileId,
    sector::consecutive_runs,
    state::State,
};
use crate::util::random::Random;

/// A sector of a file.
#[derive(Clone, Copy, PartialEq)]
struct Sector {
    file: FileId,
    index: usize,
}

/// Returns the error of a failed fsync.
fn fsync_error() -> io::Error {
    io::Error::other("the disk failed to write")
}

impl State {
    /// Returns the extent of `count` sectors of a file, clamped to its length.
    fn extent(&mut self, id: FileId, first: usize, count: usize) -> Extent {
        let content = self.content(id);
        let length: usize = (first..first + count).map(|sector| content.bytes_of(sector)).sum();
        let at = (first * self.sector_bytes) as u64;
        Extent { file: self.names.name(id), at, length: length as u64 }
    }

    fn extents(&mut self, id: FileId, sectors: Vec<usize>) -> Vec<Extent> {
        let found = consecutive_runs(sectors).into_iter();
        found.map(|(first, count)| self.extent(id, first, count)).collect()
    }

    /// Simulates a power failure and the reboot after it.
    pub(super) fn power_off(&mut self, random: &mut Random) -> PowerLoss {
        let report = self.lose_unsynced(random);
        self.invalidate_handles();
        report
    }

    /// Does to the files what a power failure does, and keeps the handles valid.
    pub(super) fn lose_unsynced(&mut self, random: &mut Random) -> PowerLoss {
        let ids: Vec<FileId> = self.files.keys().copied().collect();
        let mut report = PowerLoss::default();
        for id in ids {
            // Work on a copy, so that extents are reported with the names and lengths from before the failure.
            let mut after = self.content(id).clone();
            let loss = after.power_off(self.has_ordered_appends, random);

            self.counts.lost_sectors += loss.lost.len() as u64;
            self.counts.torn_sectors += u64::from(loss.torn.is_some());
            report.lost.extend(self.extents(id, loss.lost));
            report.torn.extend(self.extents(id, loss.torn.into_iter().collect()));
            *self.content(id) = after;
        }

        report.names = self.names.power_off(random);
        self.counts.lost_names += report.names as u64;
        self.counts.power_losses += 1;
        report
    }

    pub(super) fn sync(&mut self, id: FileId) -> io::Result<()> {
        if let Some(seed) = self.next_sync.take() {
            let dropped = self.content(id).fail_sync(&mut Random::new(seed, "failed sync"));
            let extents = self.extents(id, dropped);
            self.damage.extend(extents.into_iter().map(Damage::Dropped));
            self.counts.failed_syncs += 1;
            return Err(fsync_error());
        }

        // The fsync reports success even for the sectors of a lost or misdirected write. Adjacent ones with the same
        // fault count as one write.
        self.counts.syncs += 1;
        let mut faulty = self.content(id).sync().into_iter().peekable();
        while let Some(first) = faulty.next() {
            let mut run = vec![first];
            while let Some(next) = faulty.next_if(|next| follows(&run, next)) {
                run.push(next);
            }
            self.apply_write_fault(id, &run);
        }
        Ok(())
    }

    /// Fsyncs the directory. After a failure, the operations stay unsynced, and a later fsync can persist them.
    pub(super) fn sync_names(&mut self) -> io::Result<()> {
        self.count_directory_sync()?;
        self.names.sync();
        Ok(())
    }

    /// Like [`sync_names`](Self::sync_names), for one directory of a tree.
    pub(super) fn sync_directory(&mut self, id: FileId) -> io::Result<()> {
        self.count_directory_sync()?;
        self.names.sync_directory(id);
        Ok(())
    }

    fn count_directory_sync(&mut self) -> io::Result<()> {
        if self.next_sync.take().is_some() {
            self.counts.failed_syncs += 1;
            return Err(fsync_error());
        }
        self.counts.name_syncs += 1;
        Ok(())
    }

    /// Applies and records the write fault of adjacent sectors that an fsync reported as durable.
    fn apply_write_fault(&mut self, id: FileId, run: &[FaultySector]) {
        let Some(first) = run.first() else { return };
        let meant = self.extent(id, first.sector, run.len());
        let damage = match first.fault {
            WriteFault::Lost => Damage::Lost(meant),
            WriteFault::Misdirected(seed) => {
                let own = first.sector..first.sector + run.len();
                Damage::Misdirected { meant, hit: self.misdirect(id, &own, run, seed) }
            }
        };
        self.damage.push(damage);
    }

    /// Writes misdirected sectors to a random other location, and returns it. Returns `None` if there is none.
    fn misdirect(
        &mut self,
        id: FileId,
        own: &Range<usize>,
        run: &[FaultySector],
        seed: u64,
    ) -> Option<Extent> {
        let mut others = self.at_rest();
        others.retain(|sector| sector.file != id || !own.contains(&sector.index));
        if others.is_empty() {
            return None;
        }

        let mut random = Random::new(seed, "misdirected write");
        let first = random.random_range(0..others.len());
        let Sector { file: victim, index: start } = others[first];

        let mut count = 0;
        for faulty in run {
            // Stop at the end of the file, or at a sector that is not at rest.
            let target = Sector { file: victim, index: start + count };
            if others.get(first + count) != Some(&target) {
                break;
            }
            self.content(victim).damage(start + count, &faulty.bytes);
            count += 1;
        }
        Some(self.extent(victim, start, count))
    }

    /// Returns all sectors at rest of the linked files, in name order.
    fn at_rest(&mut self) -> Vec<Sector> {
        let files: Vec<FileId> = self.names.current().values().copied().collect();
        let mut sectors = Vec::new();
        for file in files {
            let content = &self.files[&file].content;
            let to_sector = |index| Sector { file, index };
            if self.corrupts_holes {
                sectors.extend(content.at_rest().map(to_sector));
            } else {
                sectors.extend(content.stored_at_rest().map(to_sector));
            }
        }
        sectors
    }

    pub(super) fn flip_bit(&mut self, random: &mut Random) -> Option<Damage> {
        let all = self.at_rest();
        if all.is_empty() {
            return None;
        }

        let Sector { file, index } = all[random.random_range(0..all.len())];
        let first = index * self.sector_bytes;
        let end = self.content(file).platter().len().min(first + self.sector_bytes);
        let at = random.random_range(first..end);
        Some(self.flip(file, at, random.random_range(0..8)))
    }

    pub(super) fn flip_bit_at(&mut self, name: &str, at: u64, bit: u32) -> io::Result<Damage> {
        let id = self.names.get(name)?;
        let at = usize::try_from(at).map_err(|_| io::ErrorKind::InvalidInput)?;
        let sector = at / self.sector_bytes;

        let content = self.content(id);
        let is_at_rest =
            at < content.platter().len() && content.at_rest().any(|other| other == sector);
        if is_at_rest && bit < 8 {
            Ok(self.flip(id, at, bit))
        } else {
            Err(io::ErrorKind::InvalidInput.into())
        }
    }

    fn flip(&mut self, id: FileId, at: usize, bit: u32) -> Damage {
        let sector = at / self.sector_bytes;
        let within = at % self.sector_bytes;
        let content = self.content(id);
        let mut bytes = content.sector(sector);
        bytes[within] ^= 1 << bit;
        content.damage(sector, &bytes);

        let place = Extent { file: self.names.name(id), at: at as u64, length: 1 };
        let damage = Damage::Flipped { place, bit };
        self.damage.push(damage.clone());
        damage
    }

    pub(super) fn swap_sectors(&mut self, random: &mut Random) -> Option<Damage> {
        let mut all = self.at_rest();
        if all.is_empty() {
            return None;
        }
        let one = all[random.random_range(0..all.len())];

        // Swapping equal sectors would corrupt nothing.
        let bytes = self.content(one.file).sector(one.index);
        all.retain(|other| self.content(other.file).sector(other.index) != bytes);
        if all.is_empty() {
            return None;
        }

        let other = all[random.random_range(0..all.len())];
        Some(self.swap(one, other))
    }

    pub(super) fn swap_sectors_at(
        &mut self,
        one: (&str, u64),
        other: (&str, u64),
    ) -> io::Result<Damage> {
        let one = self.sector_at(one)?;
        let other = self.sector_at(other)?;
        if one == other {
            Err(io::ErrorKind::InvalidInput.into())
        } else {
            Ok(self.swap(one, other))
        }
    }

    /// Returns the sector that starts at this offset, which must be complete and at rest.
    fn sector_at(&mut self, (name, at): (&str, u64)) -> io::Result<Sector> {
        let id = self.names.get(name)?;
        let size = self.sector_bytes;
        let at = usize::try_from(at).unwrap_or(usize::MAX);

        let content = self.content(id);
        let is_complete = at % size == 0 && at.saturating_add(size) <= content.platter().len();
        let is_at_rest = is_complete && content.at_rest().any(|sector| sector == at / size);
        if !is_at_rest {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        Ok(Sector { file: id, index: at / size })
    }

    fn swap(&mut self, one: Sector, other: Sector) -> Damage {
        let one_bytes = self.content(one.file).sector(one.index);
        let other_bytes = self.content(other.file).sector(other.index);
        self.content(one.file).damage(one.index, &other_bytes);
        self.content(other.file).damage(other.index, &one_bytes);

        let one = self.extent(one.file, one.index, 1);
        let other = self.extent(other.file, other.index, 1);
        let damage = Damage::Swapped(one, other);
        self.damage.push(damage.clone());
        damage
    }

    /// Returns the extents in which the platter differs from a fault-free one.
    pub(super) fn damaged(&mut self) -> Vec<Extent> {
        let files: Vec<(String, FileId)> =
            self.names.current().iter().map(|(name, id)| (name.clone(), *id)).collect();
        let mut found = Vec::new();
        for (file, id) in files {
            for (at, length) in self.content(id).damaged() {
                found.push(Extent { file: file.clone(), at: at as u64, length: length as u64 });
            }
        }
        found
    }
}

/// Returns whether `next` directly follows `run`, and has the same fault.
fn follows(run: &[FaultySector], next: &FaultySector) -> bool {
    run.last().is_some_and(|last| last.sector + 1 == next.sector && last.fault == next.fault)
}
