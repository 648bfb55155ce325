//! A node's operations on its volume, and on the files that it has opened.

use std::{
    io::{self, ErrorKind},
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    names::FileId,
    operation::FileOperation,
    status::{InodeKind, InodeStatus},
    tree::Tree,
    volume::{FileLock, Volume, VolumeFault, VolumeState},
};
use crate::util::sort;

/// An open file or directory of a [`Volume`]. It fails once its process has exited.
#[derive(Clone)]
pub struct Inode {
    volume: Volume,
    pub(super) id: FileId,
    generation: u64,
    _held: Arc<()>,
}

/// The node's side. The errors are those of Linux.
#[allow(clippy::missing_errors_doc, reason = "they are those of the system calls")]
impl Volume {
    pub(super) fn read<T>(&self, read: impl FnOnce(&mut Tree) -> T) -> T {
        let state = &mut *self.lock();
        self.acquire(state);
        read(state.tree(&self.0.options))
    }

    /// Returns the time that a change gives a file, in nanoseconds since the Unix epoch.
    pub fn wall_clock(&self) -> i64 {
        let nanos = match self.0.guest_clock_ns.load(Relaxed) {
            0 => (self.0.options.epoch_us + self.0.now_us.load(Relaxed)).saturating_mul(1_000),
            guest => guest,
        };
        nanos.try_into().unwrap_or(i64::MAX)
    }

    /// Passes the crash point before an operation, applies it, and records it.
    fn change<T>(
        &self,
        operation: FileOperation<'_>,
        apply: impl FnOnce(&mut Tree) -> io::Result<T>,
    ) -> io::Result<T> {
        if let Some(disk) = self.user() {
            return self.change_shared(&disk, operation, apply);
        }

        let options = &self.0.options;
        let state = &mut *self.lock();
        self.pass_crash_point(state, operation);
        if let Some(seed) = state.take_failed_fsync(operation) {
            state.tree(options).disk.next_sync = Some(seed);
        }

        let tree = state.tree(options);
        let result = apply(tree);
        tree.limit_unsynced_names();

        // An operation after the crash point never happened, so the log leaves it out.
        if state.at_crash.is_none() {
            state.activity.record(operation, result.as_ref().err(), options.keeps_text);
        }
        result
    }

    /// Passes the site and the crash point before an operation.
    pub(super) fn pass_crash_point(&self, state: &mut VolumeState, operation: FileOperation<'_>) {
        let options = &self.0.options;
        self.0.has_activity.store(true, Relaxed);
        state.write_back(self.0.now_us.load(Relaxed));

        let site = (state.has_sites && state.at_crash.is_none())
            .then(|| state.crash_points.site_of(operation));
        state.activity.sites.extend(site);
        let at_site = site.and_then(|site| state.crash_points.strike_at(site, state.has_mappings));

        // At a crash point, keep a copy of the files for the crash to return to. The operation still runs, on the
        // original.
        if state.at_crash.is_none()
            && let Some(mut strike) =
                state.crash_points.pass(operation, self.0.now_us.load(Relaxed)).or(at_site)
        {
            state.at_crash = Some(Box::new(state.tree(options).copy()));
            // The copy lacks the latest writes to mappings, which only a power failure may lose.
            strike.point.is_kill &= !state.has_mappings;
            state.activity.strike = Some(strike);
            state.activity.prevented = options.keeps_text.then(|| operation.to_string());
            self.0.has_struck.store(true, Relaxed);
        }
    }

    fn hold(&self, id: FileId) -> Inode {
        let state = &mut *self.lock();
        let generation = state.generation;
        let held = state.tree(&self.0.options).disk.hold(id);
        Inode { volume: self.clone(), id, generation, _held: held }
    }

    /// Opens a file or a directory.
    pub fn open(&self, path: &str) -> io::Result<Inode> {
        Ok(self.hold(self.read(|tree| tree.find(path))?))
    }

    /// Describes a file or a directory.
    pub fn status(&self, path: &str) -> io::Result<InodeStatus> {
        self.read(|tree| tree.find(path).map(|id| tree.status(id)))
    }

    /// Lists a directory in an order that the seed chooses, because that of a real one is arbitrary.
    pub fn list(&self, path: &str) -> io::Result<Vec<(String, InodeStatus)>> {
        let mut entries = self.read(|tree| -> io::Result<Vec<_>> {
            Ok(tree.list(path)?.into_iter().map(|(name, id)| (name, tree.status(id))).collect())
        })?;
        sort::by_key(&mut entries, |(name, _)| {
            xxh3_64_with_seed(name.as_bytes(), self.0.options.seed)
        });
        Ok(entries)
    }

    /// Creates an inode under a name that is not in use, and opens it.
    pub fn create(&self, path: &str, kind: InodeKind) -> io::Result<Inode> {
        if self.read(|tree| tree.find(path).is_ok()) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let create = |tree: &mut Tree| tree.create(path, kind, self.wall_clock());
        Ok(self.hold(self.change(FileOperation::Create(path), create)?))
    }

    /// Creates a durable file with its directories, as an installer has before the run. Only the first start may call this.
    pub fn install(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.read(|tree| {
            for (end, _) in path.match_indices('/') {
                if tree.find(&path[..end]).is_err() {
                    tree.create(&path[..end], InodeKind::Directory, self.wall_clock())?;
                }
            }

            if !path.ends_with('/') {
                let id = tree.create(path, InodeKind::File, self.wall_clock())?;
                tree.write(id, 0, bytes)?;
                tree.disk.sync(id)?;
            }
            tree.disk.names.sync();
            Ok(())
        })
    }

    /// Returns whether no process has used the volume since it was created or wiped.
    pub fn is_new(&self) -> bool {
        !self.is_used()
    }

    /// Declares that the process writes to files through mappings.
    pub fn expect_mapped_writes(&self) {
        self.user().as_ref().unwrap_or(self).lock().has_mappings = true;
    }

    /// Gives a file a further name.
    pub fn link(&self, original: &str, link: &str) -> io::Result<()> {
        self.change(FileOperation::Link { original, link }, |tree| tree.link(original, link))
    }

    /// Renames a file or a directory, and replaces what has the new name.
    pub fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(FileOperation::Rename { from, to }, |tree| tree.rename(from, to))
    }

    /// Removes a name of anything but a directory.
    pub fn remove_file(&self, path: &str) -> io::Result<()> {
        self.read(|tree| tree.find(path))?;
        self.change(FileOperation::Remove(path), |tree| tree.remove_file(path))
    }

    /// Removes an empty directory.
    pub fn remove_directory(&self, path: &str) -> io::Result<()> {
        self.read(|tree| tree.find(path))?;
        self.change(FileOperation::Remove(path), |tree| tree.remove_directory(path))
    }

    /// Draws the time that an fsync takes. The caller waits for it, and until [`is_stalled`](Self::is_stalled) is false.
    pub fn fsync_latency(&self) -> Duration {
        let state = &mut *self.lock();
        let (min_us, max_us) = state.sync_us;
        let mut latency_us = min_us + state.draw_seed() % (max_us - min_us + 1);
        for fault in &state.faults {
            if let VolumeFault::Slow(by_us) = fault {
                latency_us += by_us;
            }
        }
        Duration::from_micros(latency_us)
    }

    /// Draws whether an fsync takes effect at its start, and so misses the writes that are made while it waits.
    pub fn fsync_takes_effect_early(&self) -> bool {
        let is_early = self.lock().draw_seed().is_multiple_of(2);
        is_early && !self.is_stalled()
    }

    /// Returns whether no fsync completes at present.
    pub fn is_stalled(&self) -> bool {
        self.lock().faults.contains(&VolumeFault::Stalled)
    }
}

#[allow(clippy::missing_errors_doc, reason = "they are those of the system calls")]
impl Inode {
    pub(super) fn read<T>(&self, read: impl FnOnce(&mut Tree) -> T) -> io::Result<T> {
        let state = &mut *self.volume.lock();
        if state.generation != self.generation {
            return Err(io::Error::new(
                ErrorKind::StaleNetworkFileHandle,
                "the process that opened this file has crashed; a handle must not outlive its node, as it does in a `static`",
            ));
        }
        self.volume.acquire(state);
        Ok(read(state.tree(&self.volume.0.options)))
    }

    /// Returns the volume that holds it.
    pub fn volume(&self) -> &Volume {
        &self.volume
    }

    /// Returns its number.
    pub fn number(&self) -> u64 {
        self.id.0
    }

    /// Returns the latest path that it was given.
    pub fn path(&self) -> io::Result<String> {
        self.read(|tree| tree.attributes(self.id).name.clone())
    }

    /// Describes it.
    pub fn status(&self) -> io::Result<InodeStatus> {
        self.read(|tree| tree.status(self.id))
    }

    /// Returns its length in bytes.
    pub fn length(&self) -> io::Result<u64> {
        self.read(|tree| tree.file_length(self.id))
    }

    /// Sets its permission bits.
    pub fn set_mode(&self, mode: u32) -> io::Result<()> {
        self.read(|tree| tree.attributes(self.id).mode = mode)
    }

    /// Reads from an offset until the buffer is full or the file ends, and returns the number of bytes.
    pub fn read_at(&self, at: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.read(|tree| {
            if tree.is_directory(self.id) {
                return Err(ErrorKind::IsADirectory.into());
            }
            tree.read(self.id, at, buffer)
        })?
    }

    /// Writes all bytes at an offset. On a full disk it fails after writing those that fit.
    pub fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let file = &self.path()?;
        if bytes.is_empty() {
            return Ok(());
        }

        let write =
            FileOperation::Write { file, at, length: bytes.len(), checksum: xxh3_64(bytes) };
        self.volume.change(write, |tree| {
            tree.attributes(self.id).times.modify(self.volume.wall_clock());
            tree.write(self.id, at, bytes)
        })
    }

    /// Records bytes that the process has written through a mapping. No crash point precedes that.
    pub fn write_mapped(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let disk = self.volume.user();
        self.volume.write_back(disk.as_ref().unwrap_or(&self.volume).time());
        let written = self.read(|tree| {
            tree.attributes(self.id).times.modify(self.volume.wall_clock());
            tree.write(self.id, at, bytes)
        })?;
        self.volume.lock().mark_dirty();

        if let Err(error) = &written
            && error.kind() == ErrorKind::QuotaExceeded
        {
            self.volume.lock().overflow.get_or_init(|| error.to_string());
        }
        written
    }

    /// Truncates the file, or extends it with zeros.
    pub fn set_len(&self, length: u64) -> io::Result<()> {
        let file = &self.path()?;
        if length == self.length()? {
            return Ok(());
        }

        self.volume.change(FileOperation::SetLen { file, length }, |tree| {
            tree.attributes(self.id).times.modify(self.volume.wall_clock());
            tree.set_len(self.id, length)
        })
    }

    /// Makes the contents and the length of a file durable, or the entries of a directory. It takes no time.
    pub fn sync(&self) -> io::Result<()> {
        self.sync_part(None)
    }

    /// Like [`sync`](Self::sync), for only these bytes of a file.
    pub fn sync_range(&self, range: Range<u64>) -> io::Result<()> {
        self.sync_part(Some(range.start as usize..range.end as usize))
    }

    fn sync_part(&self, range: Option<Range<usize>>) -> io::Result<()> {
        let path = &self.path()?;
        if self.read(|tree| tree.is_directory(self.id))? {
            let sync = |tree: &mut Tree| tree.disk.sync_directory(self.id);
            return self.volume.change(FileOperation::FsyncDirectory(path), sync);
        }

        self.volume.change(FileOperation::Fsync(path), |tree| {
            // A planned failure hits the entire file.
            match range.filter(|_| tree.disk.next_sync.is_none()) {
                Some(range) => tree.disk.content(self.id).sync_range(range),
                None => tree.disk.sync(self.id)?,
            }
            if !self.volume.0.options.is_strict {
                tree.disk.names.sync_file(self.id);
            }
            Ok(())
        })
    }

    /// Releases the lock of `owner`, and takes an exclusive or a shared one if asked to. Returns false if another owner's
    /// lock conflicts.
    pub(crate) fn relock(&self, owner: &Arc<()>, is_exclusive: Option<bool>) -> io::Result<bool> {
        self.read(|_| ())?;
        let owner = Arc::downgrade(owner);
        let locks = &mut self.volume.lock().locks;
        locks.retain(|lock| lock.owner.strong_count() > 0 && !lock.owner.ptr_eq(&owner));

        let Some(is_exclusive) = is_exclusive else { return Ok(true) };
        if locks.iter().any(|lock| lock.file == self.id && (lock.is_exclusive || is_exclusive)) {
            return Ok(false);
        }
        locks.push(FileLock { file: self.id, owner, is_exclusive });
        Ok(true)
    }
}
