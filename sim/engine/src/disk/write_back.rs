//! The changes that ext4 makes durable without an fsync, with its default options.
//!
//! No timer drives this. It catches up before each change and each crash, which has the same result.
//!
//! The journal keeps resizes and directory operations in one order. It may commit at any time, so here it does between the two.

use super::{names::FileId, state::State};

/// The interval at which the journal commits directory operations: the mount option `commit`.
const COMMIT_INTERVAL_US: u64 = 5_000_000;
/// The age by which a dirty file is written back: `dirty_expire_centisecs`, and one more `dirty_writeback_centisecs`.
const MAX_DIRTY_US: u64 = 35_000_000;

/// The times since which changes have waited.
#[derive(Clone, Default)]
pub(super) struct WriteBack {
    /// The time of the latest change.
    now_us: u64,
    names_since_us: u64,
    /// The files in the order in which they became dirty.
    files: Vec<(u64, FileId)>,
    /// The file that has been resized since the last commit.
    resized: Option<FileId>,
}

impl WriteBack {
    /// Notes that a file is about to change.
    pub(super) fn mark_dirty(&mut self, disk: &mut State, id: FileId) {
        if disk.content(id).is_synced() {
            self.files.retain(|(_, other)| *other != id && disk.files.contains_key(other));
            self.files.push((self.now_us, id));
        }
    }

    /// Commits all that must precede the resize of a file.
    pub(super) fn begin_resize(&mut self, disk: &mut State, id: FileId) {
        if self.resized != Some(id) {
            disk.names.sync();
            self.commit_resize(disk);
            self.resized = Some(id);
        }
    }

    pub(super) fn commit_resize(&mut self, disk: &mut State) {
        if let Some(inode) = self.resized.take().and_then(|id| disk.files.get_mut(&id)) {
            inode.content.sync_resize();
        }
    }

    /// Moves the clock, and makes all durable that is due, unless the disk is stalled.
    pub(super) fn catch_up(&mut self, disk: &mut State, now_us: u64, is_stalled: bool) {
        self.now_us = now_us;
        if disk.names.unsynced() == 0 && self.resized.is_none() {
            self.names_since_us = now_us;
        }
        if is_stalled {
            return;
        }

        // A full disk commits at once, to free the space of removed files.
        let is_full = disk.capacity_bytes.is_some();
        if is_full || now_us >= self.names_since_us + COMMIT_INTERVAL_US {
            self.names_since_us = now_us;
            disk.names.sync();
            self.commit_resize(disk);
        }

        let due = self.files.partition_point(|(since_us, _)| now_us >= since_us + MAX_DIRTY_US);
        for (_, id) in self.files.drain(..due) {
            if let Some(inode) = disk.files.get_mut(&id) {
                inode.content.sync();
            }
        }
    }
}
