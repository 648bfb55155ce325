//! The parts of a volume that only an emulated kernel uses: times, space and named pipes.

#![allow(clippy::missing_errors_doc, reason = "they are those of the system calls")]

use std::{io, sync::atomic::Ordering::Relaxed, time::Duration};

use super::{
    inode::Inode,
    names::FileId,
    tree::{InodeKind, InodeStatus, InodeTimes},
    volume::Volume,
    write_back::WriteBack,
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

    /// Makes all names and contents durable, as an idle minute does.
    pub fn settle(&self) {
        if let Some(tree) = &mut self.lock().tree {
            tree.disk.names.sync();
            for inode in tree.disk.files.values_mut() {
                inode.content.sync();
            }
            tree.write_back = self.0.options.has_write_back.then(WriteBack::default);
        }
    }

    /// Returns the number of bytes in use.
    pub fn used_bytes(&self) -> u64 {
        self.read(|tree| tree.disk.used_bytes())
    }

    /// Returns the size of the disk while a fault keeps it full.
    pub fn capacity_bytes(&self) -> Option<u64> {
        self.read(|tree| tree.disk.capacity_bytes)
    }

    /// Returns the times of an inode whose status it has just returned.
    pub fn times(&self, status: &InodeStatus) -> InodeTimes {
        self.read(|tree| tree.attributes(FileId(status.number)).times)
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

    /// Makes a new file a named pipe.
    pub fn make_fifo(&self) -> io::Result<()> {
        self.read(|tree| tree.attributes(self.id).is_fifo = true)
    }

    /// Reserves the space for its first `length` bytes, so that writes to those succeed on a full disk.
    pub fn reserve(&self, length: u64) -> io::Result<()> {
        self.read(|tree| tree.disk.reserve(self.id, length))?
    }

    /// Returns the length up to which writes find space.
    pub fn max_length(&self) -> io::Result<u64> {
        self.read(|tree| tree.disk.max_length(self.id))
    }
}
