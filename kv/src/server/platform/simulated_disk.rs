//! A directory of real files in which a simulated power failure undoes unsynced writes, sector by sector.
//!
//! File names are durable immediately. The journal's handling of names is tested on the harness's disk.
//!
//! A write goes to the real file at once, and is *unsynced* until that file's next fsync. A *batch* is a
//! group of journal entries under one header.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::File,
    io,
    net::IpAddr,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use tracing::info;

use crate::{
    journal::{
        directory,
        disk::{Disk, DiskFile},
        format::{BATCH_HEAD, read_batch_head},
    },
    simnet,
};

/// The size in bytes of the unit that a power failure keeps or loses.
const SECTOR: u64 = 512;
/// The log target of a journal's appends and fsyncs. The simulator shows these events in its account of a run.
pub(super) const JOURNAL_TARGET: &str = "kv::simulated_journal";

/// An unsynced write, with the bytes that it replaced.
#[derive(Debug)]
struct Unsynced {
    dir: PathBuf,
    /// The inode number, which survives renames.
    inode: u64,
    file: Arc<File>,
    /// The offset of the write in the file.
    at: u64,
    /// The bytes that were there before.
    before: Vec<u8>,
    /// The written bytes without their padding, if they are a batch.
    batch: Option<Vec<u8>>,
}

thread_local! {
    /// The unsynced writes of all nodes, oldest first.
    static UNSYNCED: RefCell<Vec<Unsynced>> = const { RefCell::new(Vec::new()) };
    /// The batches made durable since the last call of `fsynced`.
    static FSYNCED: RefCell<Vec<FsyncedBatch>> = const { RefCell::new(Vec::new()) };
}

/// A batch of a journal that an fsync has made durable.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FsyncedBatch {
    /// The time of the fsync.
    pub at: Instant,
    /// The host of the disk.
    pub machine: IpAddr,
    /// The batch's header and entries.
    pub bytes: Vec<u8>,
}

/// Removes and returns the batches that this thread's nodes have fsynced, in order.
pub fn fsynced() -> Vec<FsyncedBatch> {
    FSYNCED.take()
}

/// Returns the files of a directory as they would be after a power failure that loses all unsynced writes.
///
/// # Errors
///
/// The files cannot be read.
pub fn synced_files(dir: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for name in directory::Directory::open_to_read(dir)?.names()? {
        let path = dir.join(&name);
        let inode = path.metadata()?.ino();
        let mut bytes = std::fs::read(path)?;

        // Undo the newest writes first.
        UNSYNCED.with_borrow(|all| {
            for write in all.iter().rev().filter(|write| write.inode == inode) {
                let start = write.at as usize;
                let end = start + write.before.len();
                bytes[start..end].copy_from_slice(&write.before);
            }
        });
        files.insert(name, bytes);
    }
    Ok(files)
}

/// Simulates a power failure: reverts each unsynced sector under `dir` for which `is_lost` returns true.
///
/// # Errors
///
/// The files cannot be written.
pub fn lose_power(dir: &Path, mut is_lost: impl FnMut() -> bool) -> io::Result<()> {
    let unsynced = UNSYNCED.take();
    let (here, others): (Vec<Unsynced>, Vec<Unsynced>) =
        unsynced.into_iter().partition(|write| write.dir.starts_with(dir));
    UNSYNCED.set(others);

    // Undo the newest writes first. All writes to a sector share its fate, which is decided once.
    let mut is_lost_by_inode_and_sector = BTreeMap::new();
    for Unsynced { inode, file, at, before, .. } in here.iter().rev() {
        // Split the write at sector boundaries. `from..upto` is the part of the file in one sector.
        let end = at + before.len() as u64;
        let mut from = *at;
        while from < end {
            let sector = from / SECTOR;
            let upto = end.min((sector + 1) * SECTOR);
            let fate = is_lost_by_inode_and_sector.entry((*inode, sector));
            let is_sector_lost = *fate.or_insert_with(&mut is_lost);
            if is_sector_lost {
                let in_sector = (from - at) as usize..(upto - at) as usize;
                file.write_at(from, &before[in_sector])?;
            }
            from = upto;
        }
    }
    Ok(())
}

/// A directory of real files that tracks unsynced writes.
#[derive(Debug)]
pub struct Directory {
    real: directory::Directory,
    path: PathBuf,
}

impl Directory {
    /// Opens an existing directory.
    ///
    /// # Errors
    ///
    /// The path does not exist, is not a directory, or is not readable.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { real: directory::Directory::open(path)?, path: path.to_path_buf() })
    }

    /// Wraps a real file, so that its writes are tracked.
    fn file(&self, file: File) -> io::Result<OpenFile> {
        let inode = file.metadata()?.ino();
        Ok(OpenFile { dir: self.path.clone(), inode, file: Arc::new(file) })
    }
}

impl Disk for Directory {
    type File = OpenFile;

    fn names(&self) -> io::Result<Vec<String>> {
        self.real.names()
    }

    fn create(&self, name: &str) -> io::Result<OpenFile> {
        fail_if_full(simnet::disk().is_full)?;
        self.file(self.real.create(name)?)
    }

    fn open(&self, name: &str) -> io::Result<OpenFile> {
        self.file(self.real.open(name)?)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.real.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.real.remove(name)
    }

    fn sync_names(&self) -> io::Result<()> {
        self.real.sync_names()
    }
}

/// Returns whether an open file still has this name in the directory.
pub fn is_in_place(dir: &Directory, name: &str, file: &OpenFile) -> bool {
    directory::is_at(&file.file, &dir.path.join(name))
}

fn fail_if_full(is_full: bool) -> io::Result<()> {
    if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
}

/// Returns the bytes of a write without their padding, if they are a batch.
fn unpadded_batch(bytes: &[u8]) -> Option<Vec<u8>> {
    let head = read_batch_head(bytes)?;
    let length = BATCH_HEAD + head.length as usize;
    Some(bytes.get(..length)?.to_vec())
}

/// An open file that tracks unsynced writes.
#[derive(Debug)]
pub struct OpenFile {
    dir: PathBuf,
    inode: u64,
    file: Arc<File>,
}

impl OpenFile {}

impl DiskFile for OpenFile {
    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn read_at(&self, at: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(at, into)
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let grows = at + bytes.len() as u64 > self.length()?;
        fail_if_full(grows && simnet::disk().is_full)?;

        // A power failure needs the old bytes, and an fsync reports the batch.
        let mut before = vec![0; bytes.len()];
        self.file.read_at(at, &mut before)?;
        let unsynced = Unsynced {
            dir: self.dir.clone(),
            inode: self.inode,
            file: self.file.clone(),
            at,
            before,
            batch: unpadded_batch(bytes),
        };
        UNSYNCED.with_borrow_mut(|all| all.push(unsynced));

        info!(target: JOURNAL_TARGET, step = "write", file = self.inode);
        self.file.write_at(at, bytes)
    }

    /// Makes the file's writes survive a simulated power failure, and records their batches. Does no real fsync.
    fn sync(&self) -> io::Result<()> {
        if simnet::sync_fails() {
            return Err(io::Error::other("simulated fsync failure"));
        }

        let at = Instant::now();
        let machine = simnet::machine();
        UNSYNCED.with_borrow_mut(|unsynced| {
            for write in unsynced.extract_if(.., |write| write.inode == self.inode) {
                let Some(bytes) = write.batch else { continue };
                let batch = FsyncedBatch { at, machine, bytes };
                FSYNCED.with_borrow_mut(|batches| batches.push(batch));
            }
        });

        info!(target: JOURNAL_TARGET, step = "fsync", file = self.inode);
        Ok(())
    }
}
