//! Regular files: the node's own, the host's, and those that the supervisor makes up.

use harness::guest::InodeTimes;
use libc::S_IFREG;
use nix::errno::Errno;

use super::interface::{Context, File};
use crate::{
    abi::{SignalSet, errno_of},
    kernel::{
        fs::{location::OwnFile, status::Status},
        readiness::FileReadiness,
    },
    platform::{HostFiles, HostHandle, MappingSource},
};

impl File for OwnFile {
    fn is_seekable(&self) -> bool {
        true
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        FileReadiness::ALWAYS
    }

    fn status(&self, _: u64) -> Result<Status, Errno> {
        Status::of(self)
    }

    fn read(
        &mut self,
        context: &mut Context<'_>,
        offset: u64,
        limit: usize,
    ) -> Result<Vec<u8>, Errno> {
        // With the mount option `relatime`, only the first read after a change is noted.
        let note = |times: &mut InodeTimes, now| {
            if times.accessed <= times.modified.max(times.changed) {
                times.accessed = now;
            }
        };
        self.inode.update_times(note).map_err(errno_of)?;

        context.page_cache.read(self, offset, limit).map_err(errno_of)
    }

    fn write(
        &mut self,
        context: &mut Context<'_>,
        offset: u64,
        bytes: Vec<u8>,
    ) -> Result<usize, Errno> {
        // On a full disk the write is short, and only one that finds no space fails.
        let space = self.inode.max_length().map_err(errno_of)?.saturating_sub(offset);
        let count = if space == 0 { bytes.len() } else { bytes.len().min(space as usize) };

        context.recorder.check_change(context.page_cache.write(self, offset, &bytes[..count]))?;
        Ok(count)
    }

    fn own_file(&self) -> Option<&OwnFile> {
        Some(self)
    }
}

pub(crate) struct HostFile {
    handle: HostHandle,
    path: String,
}

impl HostFile {
    pub(crate) fn open(host: &HostFiles, path: String) -> Result<Self, Errno> {
        Ok(Self { handle: host.open(&path).map_err(errno_of)?, path })
    }

    pub(crate) fn mapping_source(&self) -> MappingSource<'_> {
        MappingSource::Host(self.handle.real_path())
    }
}

impl File for HostFile {
    fn is_seekable(&self) -> bool {
        true
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        FileReadiness::ALWAYS
    }

    fn status(&self, _: u64) -> Result<Status, Errno> {
        Ok(Status::host(&self.path, self.handle.status()))
    }

    fn read(&mut self, _: &mut Context<'_>, offset: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        self.handle.read(offset, limit).map_err(errno_of)
    }

    fn read_only_path(&self) -> Option<&str> {
        Some(&self.path)
    }
}

/// A file of `/proc` or `/etc`, with the contents that it had when it was opened.
pub(crate) struct TextFile(pub(crate) String);

impl File for TextFile {
    fn is_seekable(&self) -> bool {
        true
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        FileReadiness::ALWAYS
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFREG | 0o444, self.0.len()))
    }

    fn read(&mut self, _: &mut Context<'_>, offset: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        Ok(self.0.bytes().skip(offset as usize).take(limit).collect())
    }
}
