//! The public handles to a simulated disk and its files.

use std::{cell::RefCell, collections::BTreeMap, fmt, io, ops::Range, rc::Rc, sync::Arc};

use super::{
    content::WriteFault,
    damage::{Counts, Damage, Extent, PowerLoss},
    names::FileId,
    state::State,
};
use crate::util::{random::Random, sort};

/// The sector size of most disks.
const DEFAULT_SECTOR_BYTES: usize = 512;

/// A host's disk, which holds one directory of files. Clones refer to the same disk.
#[derive(Clone)]
pub struct Disk(Rc<RefCell<State>>);

/// An open file. Clones refer to the same file.
///
/// The handle becomes stale after [`Disk::kill`] or [`Disk::power_off`], and all its operations then fail.
#[derive(Clone)]
pub struct File {
    disk: Rc<RefCell<State>>,
    id: FileId,
    generation: u64,
    _held: Arc<()>,
}

impl Default for Disk {
    fn default() -> Self {
        Self::with_sectors(DEFAULT_SECTOR_BYTES)
    }
}

/// File system operations.
impl Disk {
    /// Creates an empty disk with sectors of `bytes` bytes. A write to a sector may be torn, and sectors persist in any
    /// order. The default is 512; many disks have 4,096.
    ///
    /// # Panics
    ///
    /// Panics if the size is not a power of two.
    pub fn with_sectors(bytes: usize) -> Self {
        assert!(bytes.is_power_of_two(), "sector size {bytes} is not a power of two");
        Self(Rc::new(RefCell::new(State::new(bytes))))
    }

    fn file(&self, state: &mut State, id: FileId) -> File {
        File { disk: Rc::clone(&self.0), id, generation: state.generation, _held: state.hold(id) }
    }

    /// Lists the names of all files, sorted.
    ///
    /// # Errors
    ///
    /// Never fails. It returns a `Result` to match a real file system.
    pub fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.0.borrow().names.current().keys().cloned().collect())
    }

    /// Creates an empty file.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::AlreadyExists`], [`io::ErrorKind::StorageFull`], or [`io::ErrorKind::InvalidFilename`] unless
    /// the name is a single path component of 1 to 255 bytes. Nothing is changed.
    pub fn create(&self, name: &str) -> io::Result<File> {
        let mut state = self.0.borrow_mut();
        state.count_mutation()?;
        let id = state.create(name)?;
        Ok(self.file(&mut state, id))
    }

    /// Opens a file.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`].
    pub fn open(&self, name: &str) -> io::Result<File> {
        let mut state = self.0.borrow_mut();
        let id = state.names.get(name)?;
        Ok(self.file(&mut state, id))
    }

    /// Renames a file, replacing any existing file called `to`.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`] or [`io::ErrorKind::InvalidFilename`]. Nothing is changed.
    pub fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(|state| state.names.rename(from, to))
    }

    /// Unlinks a file. Open handles to it stay usable.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`].
    pub fn remove(&self, name: &str) -> io::Result<()> {
        self.change(|state| state.names.remove(name))
    }

    /// Fsyncs the directory, making all its current entries durable.
    ///
    /// # Errors
    ///
    /// Fails after [`Disk::fail_next_sync`]; nothing changes, and a later call can succeed. Like every mutation, it
    /// also fails after [`Disk::stop_after`].
    pub fn sync_names(&self) -> io::Result<()> {
        self.change(State::sync_names)
    }

    fn change(&self, act: impl FnOnce(&mut State) -> io::Result<()>) -> io::Result<()> {
        let mut state = self.0.borrow_mut();
        state.count_mutation()?;
        act(&mut state)
    }
}

impl File {
    fn state<T>(&self, act: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.borrow_mut();
        if state.generation != self.generation {
            return Err(io::Error::other("stale file handle: its process has exited"));
        }
        act(&mut state)
    }

    fn change(&self, act: impl FnOnce(&mut State) -> io::Result<()>) -> io::Result<()> {
        self.state(|state| state.count_mutation().and_then(|()| act(state)))
    }

    /// Returns the file's length in bytes.
    ///
    /// # Errors
    ///
    /// Fails if the handle is stale.
    pub fn length(&self) -> io::Result<u64> {
        self.state(|state| Ok(state.content(self.id).length() as u64))
    }

    /// Reads from offset `at` until `into` is full or the file ends. Returns the number of bytes read.
    ///
    /// # Errors
    ///
    /// Fails if the handle is stale.
    pub fn read_at(&self, at: u64, into: &mut [u8]) -> io::Result<usize> {
        self.state(|state| Ok(state.read(self.id, at, into)))
    }

    /// Writes all of `bytes` at offset `at`. Any gap after the end of the file reads as zeros.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::StorageFull`], after writing the part that fits. [`io::ErrorKind::FileTooLarge`] beyond 256
    /// MiB, with nothing written. Also fails if the handle is stale.
    pub fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.change(|state| state.write(self.id, at, bytes))
    }

    /// Fsyncs the file, making its contents and length durable.
    ///
    /// # Errors
    ///
    /// Fails after [`Disk::fail_next_sync`], or if the handle is stale.
    pub fn sync(&self) -> io::Result<()> {
        self.change(|state| state.sync(self.id))
    }
}

/// Fault injection.
impl Disk {
    /// Kills the process. Its writes stay in the page cache, and its file handles become stale.
    pub fn kill(&self) {
        self.0.borrow_mut().invalidate_handles();
    }

    /// Simulates a power failure and reboot. Unsynced data may be lost, and all file handles become stale.
    pub fn power_off(&self, random: &mut Random) -> PowerLoss {
        self.0.borrow_mut().power_off(random)
    }

    /// Evicts all clean data from the page cache, as under memory pressure, so that reads see the platter.
    pub fn drop_cache(&self) {
        for inode in self.0.borrow_mut().files.values_mut() {
            inode.content.drop_cache();
        }
    }

    /// Flips a random bit of the data at rest, which is durable and has no pending write. Returns `None` if there is
    /// none.
    pub fn flip_bit(&self, random: &mut Random) -> Option<Damage> {
        self.0.borrow_mut().flip_bit(random)
    }

    /// Flips `bit` (0 is the least significant) of the byte at offset `at` of a file.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`], or [`io::ErrorKind::InvalidInput`] if `bit` is above 7 or the byte is not at rest.
    pub fn flip_bit_at(&self, name: &str, at: u64, bit: u32) -> io::Result<Damage> {
        self.0.borrow_mut().flip_bit_at(name, at, bit)
    }

    /// Swaps two random sectors at rest, of the same file or of different files. Returns `None` if no two such sectors
    /// differ.
    pub fn swap_sectors(&self, random: &mut Random) -> Option<Damage> {
        self.0.borrow_mut().swap_sectors(random)
    }

    /// Swaps two sectors at rest, each given by its file name and start offset.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`], or [`io::ErrorKind::InvalidInput`] unless they are two distinct, complete sectors
    /// at rest.
    pub fn swap_sectors_at(&self, one: (&str, u64), other: (&str, u64)) -> io::Result<Damage> {
        self.0.borrow_mut().swap_sectors_at(one, other)
    }

    /// Injects a lost write: the fsync after the next write succeeds without persisting that write's sectors.
    pub fn lose_next_write(&self) {
        self.0.borrow_mut().next_write = Some(WriteFault::Lost);
    }

    /// Injects a misdirected write. Like [`Disk::lose_next_write`], but the sectors overwrite another location, which
    /// is chosen at the fsync.
    pub fn misdirect_next_write(&self, random: &mut Random) {
        let seed = random.random_range(0..=u64::MAX);
        self.0.borrow_mut().next_write = Some(WriteFault::Misdirected(seed));
    }

    /// Makes the next fsync of a file or of the directory fail. For a file, some dirty sectors are then marked clean,
    /// and no later fsync persists them.
    pub fn fail_next_sync(&self, random: &mut Random) {
        self.0.borrow_mut().next_sync = Some(random.random_range(0..=u64::MAX));
    }

    /// Allows `changes` more mutations (writes, fsyncs and directory operations), and fails all later ones until the
    /// next [`Disk::power_off`], which the caller should then invoke. This simulates a power failure in the middle of
    /// an operation.
    pub fn stop_after(&self, changes: u64) {
        self.0.borrow_mut().changes_left = Some(changes);
    }

    /// Cancels [`Disk::stop_after`].
    pub fn go_on(&self) {
        self.0.borrow_mut().changes_left = None;
    }

    /// Sets the capacity in bytes, or removes the limit with `None`. It may be below the current usage. Each file
    /// occupies whole sectors, plus one for its metadata.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.borrow_mut().capacity_bytes = bytes;
    }

    /// Returns the space that the files occupy, in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.0.borrow_mut().used_bytes()
    }

    /// Sets the extra latency of every fsync, in microseconds. The disk only stores the value; the simulation applies
    /// it.
    pub fn set_latency_us(&self, latency_us: u64) {
        self.0.borrow_mut().latency_us = latency_us;
    }

    /// Returns the extra latency of every fsync, in microseconds.
    pub fn latency_us(&self) -> u64 {
        self.0.borrow().latency_us
    }

    /// Removes the capacity limit, the extra latency and all armed faults. Existing corruption remains.
    pub fn heal(&self) {
        let mut state = self.0.borrow_mut();
        state.capacity_bytes = None;
        state.latency_us = 0;
        state.next_write = None;
        state.next_sync = None;
        state.changes_left = None;
    }
}

/// Inspection, for checkers.
impl Disk {
    /// Returns an independent copy of the disk, including its unsynced state. No file of the copy is open.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self(Rc::new(RefCell::new(self.0.borrow().copy())))
    }

    /// Returns the contents of all files by name, as a process sees them.
    pub fn seen(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.0.borrow();
        let to_entry = |(name, id): (&String, &FileId)| {
            (name.clone(), state.files[id].content.cache().to_vec())
        };
        sort::map(state.names.current().iter().map(to_entry))
    }

    /// Returns the durable contents of all files by name: the state after a power failure that loses all unsynced data.
    pub fn safe(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.0.borrow();
        let to_entry = |(name, id): (&String, &FileId)| {
            (name.clone(), state.files[id].content.platter().to_vec())
        };
        sort::map(state.names.durable().iter().map(to_entry))
    }

    /// Returns whether the contents and the name of every file are durable.
    pub(crate) fn is_synced(&self) -> bool {
        let state = self.0.borrow();
        state.names.current().iter().all(|(name, id)| {
            state.names.durable().get(name) == Some(id) && state.files[id].content.is_synced()
        })
    }

    /// Returns all corruption injected so far, in order, with the file names of that time. Some may have been
    /// overwritten since.
    pub fn damage(&self) -> Vec<Damage> {
        self.0.borrow().damage.clone()
    }

    /// Returns the extents that are corrupt now, by file and offset: those in which the platter differs from a
    /// fault-free disk's. Unsynced writes that a power failure lost or tore do not count.
    pub fn damaged(&self) -> Vec<Extent> {
        self.0.borrow_mut().damaged()
    }

    /// Returns whether any byte in this range of a file is corrupt now.
    pub fn is_damaged(&self, file: &str, bytes: &Range<u64>) -> bool {
        let overlaps = |extent: Extent| {
            extent.file == file && extent.at < bytes.end && bytes.start < extent.at + extent.length
        };
        self.damaged().into_iter().any(overlaps)
    }

    /// Returns the activity counters.
    pub fn counts(&self) -> Counts {
        self.0.borrow().counts
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.0.borrow().names.current().keys().cloned().collect::<Vec<_>>();
        to.debug_tuple("Disk").field(&names).finish()
    }
}

impl fmt::Debug for File {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("File").field(&self.disk.borrow().names.name(self.id)).finish()
    }
}
