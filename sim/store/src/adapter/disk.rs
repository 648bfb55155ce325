//! The journal's disk traits, implemented on the harness's simulated disk.

use std::{cell::Cell, io};

use kv::journal::{
    disk::{Disk, DiskFile},
    format::PAGE,
};

/// The error number of a failed read.
const EIO: i32 = 5;

thread_local! {
    /// Whether reads across pages fail: see [`with_weak_sectors`].
    static HAS_WEAK_SECTORS: Cell<bool> = const { Cell::new(false) };
}

/// Calls `read`. If `are_weak`, each read that starts within a page and crosses its end fails meanwhile, although
/// the pages are readable one by one. The scan of a batch is such a read, and must retry.
pub(super) fn with_weak_sectors<T>(are_weak: bool, read: impl FnOnce() -> T) -> T {
    HAS_WEAK_SECTORS.set(are_weak);
    let result = read();
    HAS_WEAK_SECTORS.set(false);
    result
}

/// A simulated disk.
#[derive(Clone, Debug, Default)]
pub struct SimDisk(pub sim_engine::low_level::disk::Disk);

/// A file on a simulated disk.
#[derive(Clone, Debug)]
pub struct SimFile(pub sim_engine::low_level::disk::File);

impl Disk for SimDisk {
    type File = SimFile;

    fn names(&self) -> io::Result<Vec<String>> {
        self.0.names()
    }

    fn create(&self, name: &str) -> io::Result<SimFile> {
        self.0.create(name).map(SimFile)
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        self.0.open(name).map(SimFile)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn sync_names(&self) -> io::Result<()> {
        self.0.sync_names()
    }
}

impl DiskFile for SimFile {
    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }

    fn read_at(&self, at: u64, into: &mut [u8]) -> io::Result<usize> {
        let offset_in_page = at as usize % PAGE;
        let straddles_pages = offset_in_page > 0 && offset_in_page + into.len() > PAGE;
        if straddles_pages && HAS_WEAK_SECTORS.get() {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        self.0.read_at(at, into)
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(at, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_disk_satisfies_the_disk_contract() {
        for sector_bytes in [8, 512, 4_096] {
            let disk = sim_engine::low_level::disk::Disk::with_sectors(sector_bytes);
            kv::journal::contract::check(&SimDisk(disk));
        }
    }
}
