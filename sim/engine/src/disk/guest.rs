//! The parts of a volume that only an emulated kernel uses: times, owners, space, quotas and named pipes.

#![allow(clippy::missing_errors_doc, reason = "they are those of the system calls")]

use std::{io, ops::Range, sync::atomic::Ordering::Relaxed, time::Duration};

use super::{
    inode::Inode,
    names::FileId,
    quota::Quota,
    state::State,
    status::{InodeKind, InodeStatus, InodeTimes, Owner},
    volume::Volume,
};

impl Volume {
    /// Returns the time of the current step, since the run began.
    pub fn elapsed(&self) -> Duration {
        Duration::from_micros(self.0.now_us.load(Relaxed))
    }

    /// Sets the clock from which files get their times, in nanoseconds since the Unix epoch.
    pub fn set_wall_clock(&self, nanos: u64) {
        self.0.guest_clock_ns.store(nanos, Relaxed);
    }

    /// Declares that a path is about to be created with a last component that may be random. The sites of its operations then
    /// follow `stack`, which is a number that identifies the creating code.
    pub fn expect_temporary_name(&self, path: &str, stack: u64) {
        self.user().as_ref().unwrap_or(self).lock().crash_points.sites.add_temporary(path, stack);
    }

    /// Sets the name and the id of the process to which the story ascribes the next operations, if any.
    pub fn set_process(&self, process: Option<(&str, u32)>) {
        // A story takes the first word of a line for the process.
        let label = |(name, id): (&str, u32)| format!("{}[{id}]", name.replace(' ', "_"));
        self.lock().activity.process = process.map(label);
    }

    /// Creates an inode before the run, with no entry in the log. A file has `bytes`, and then zeros up to `length`. Its
    /// name is durable after [`settle`](Self::settle).
    pub fn install_inode(
        &self,
        path: &str,
        kind: InodeKind,
        bytes: &[u8],
        length: u64,
    ) -> io::Result<Inode> {
        self.read(|tree| -> io::Result<()> {
            let id = tree.create(path, kind, self.wall_clock())?;
            if length > 0 {
                tree.write(id, 0, bytes)?;
                tree.set_len(id, length)?;
                tree.disk.content(id).sync();
            }
            Ok(())
        })?;
        self.open(path)
    }

    /// Like [`install_inode`](Self::install_inode), for a further name of a file.
    pub fn install_link(&self, original: &str, link: &str) -> io::Result<()> {
        self.read(|tree| tree.link(original, link))
    }

    /// Like [`install_inode`](Self::install_inode), for the removal of a path with all that it holds.
    pub fn install_removal(&self, path: &str) -> io::Result<()> {
        self.read(|tree| tree.remove_all(path))
    }

    /// Makes all names and contents durable, as an idle minute does. That includes the shared volumes that its node owns.
    pub fn settle(&self) {
        self.lock().settle(&self.0.options);
        for volume in self.owned_volumes() {
            volume.settle();
        }
    }

    /// Limits the data in all files, and with it their number. Holes do not count, and a file may be as long as on ext4.
    ///
    /// A change beyond the quota fails with `QuotaExceeded`. Its message names files by their paths beneath `mount_point`.
    pub fn set_quota(&self, max_bytes: u64, mount_point: &'static str) {
        let quota = Quota::of_guest(max_bytes, mount_point);
        let state = &mut *self.lock();
        state.guest_quota = Some(quota);
        if let Some(tree) = &mut state.tree {
            tree.set_quota(quota);
        }
    }

    /// Returns the error of a [write through a mapping](Inode::write_mapped) that the quota has refused, here or on a
    /// [scratch volume](Self::scratch). No call of the guest fails with that.
    pub fn overflow(&self) -> Option<String> {
        self.lock().overflow.get().cloned()
    }

    /// Returns the paths of the files and the directories whose fsync would change what is durable.
    pub fn unsynced_paths(&self) -> Vec<String> {
        self.read(|tree| {
            let State { names, files, .. } = &tree.disk;
            let directories = names.unsynced_directories();
            let is_unsynced = |id| directories.contains(id) || !files[id].content.is_synced();
            let unsynced = names.current().iter().filter(|(_, id)| is_unsynced(id));
            unsynced.map(|(path, _)| path.clone()).collect()
        })
    }

    /// Returns the number of bytes in use, without holes.
    pub fn used_bytes(&self) -> u64 {
        self.read(|tree| tree.disk.used_bytes() - tree.disk.hole_bytes())
    }

    /// Returns the size of the disk while a fault keeps it full.
    pub fn capacity_bytes(&self) -> Option<u64> {
        self.read(|tree| {
            let capacity = tree.disk.capacity_bytes?;
            tree.disk.free_unreferenced();
            Some(capacity.saturating_sub(tree.disk.hole_bytes()))
        })
    }

    /// Returns the times of an inode whose status it has just returned.
    pub fn times(&self, status: &InodeStatus) -> InodeTimes {
        self.read(|tree| tree.attributes(FileId(status.number)).times)
    }

    /// Returns the owner of such an inode, if it has been given one.
    pub fn owner(&self, status: &InodeStatus) -> Option<Owner> {
        self.read(|tree| tree.attributes(FileId(status.number)).owner)
    }

    /// Returns whether such an inode is a named pipe.
    pub fn is_fifo(&self, status: &InodeStatus) -> bool {
        self.read(|tree| tree.attributes(FileId(status.number)).is_fifo)
    }
}

impl Inode {
    /// Returns a path that leads to it, unless it has been removed.
    pub fn current_path(&self) -> io::Result<Option<String>> {
        self.read(|tree| tree.current_name(self.id).cloned())
    }

    /// Changes its times, given the present one.
    pub fn update_times(&self, update: impl FnOnce(&mut InodeTimes, i64)) -> io::Result<()> {
        self.read(|tree| update(&mut tree.attributes(self.id).times, self.volume().wall_clock()))
    }

    /// Sets its owner, which the volume does not enforce.
    pub fn set_owner(&self, owner: Owner) -> io::Result<()> {
        self.read(|tree| tree.attributes(self.id).owner = Some(owner))
    }

    /// Makes a new file a named pipe.
    pub fn make_fifo(&self) -> io::Result<()> {
        self.read(|tree| tree.attributes(self.id).is_fifo = true)
    }

    /// Reserves the space for its first `length` bytes, so that writes to those succeed on a full disk.
    pub fn reserve(&self, length: u64) -> io::Result<()> {
        self.read(|tree| {
            tree.take_contents(self.id)?;
            tree.disk.reserve(self.id, length)
        })?
    }

    /// Returns the ranges between its holes, in ascending order. All other bytes are zeros.
    pub fn stored_ranges(&self) -> io::Result<Vec<Range<u64>>> {
        if let Some(origin) = self.read(|tree| tree.file_origin(self.id))? {
            return Ok(std::iter::once(0..origin.length).collect());
        }

        let ranges = self.read(|tree| tree.disk.content(self.id).cache().stored_ranges())?;
        Ok(ranges.into_iter().map(|range| range.start as u64..range.end as u64).collect())
    }

    /// Writes bytes durably before the run, with no entry in the log.
    pub fn install_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.read(|tree| {
            tree.write(self.id, at, bytes)?;
            tree.disk.content(self.id).sync();
            Ok(())
        })?
    }

    /// Returns the length up to which writes find space.
    pub fn max_length(&self) -> io::Result<u64> {
        self.read(|tree| tree.disk.max_length(self.id))
    }
}
