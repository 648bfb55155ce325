//! An open directory. Its offset is the index of the next entry.

use nix::errno::Errno;

use super::interface::{Context, File};
use crate::{
    abi::SignalSet,
    kernel::{
        fs::{
            location::{Location, OwnFile},
            status::{Entry, Status},
        },
        readiness::FileReadiness,
    },
};

enum DirectorySource {
    Own(OwnFile),
    ReadOnly { path: String, status: Status },
}

pub(crate) struct Directory {
    origin: DirectorySource,
    /// Its entries at the last read from its start.
    entries: Vec<Entry>,
}

impl Directory {
    pub(crate) fn open(location: Location, status: Status) -> Result<Self, Errno> {
        let origin = match location {
            Location::Own(own) => DirectorySource::Own(own.open()?),
            Location::Host(path) | Location::System(path) => {
                DirectorySource::ReadOnly { path, status }
            }
        };
        Ok(Self { origin, entries: Vec::new() })
    }

    pub(crate) fn set_entries(&mut self, entries: Vec<Entry>) {
        self.entries = entries;
    }

    /// Formats the entries from `offset` on that fit in `capacity` bytes.
    pub(crate) fn records(&self, offset: u64, mut capacity: usize) -> Result<Vec<Vec<u8>>, Errno> {
        let mut records = Vec::new();
        for (entry, next_offset) in self.entries.iter().skip(offset as usize).zip(offset + 1..) {
            let record = entry.record(next_offset);
            match capacity.checked_sub(record.len()) {
                Some(rest) => capacity = rest,
                // An empty result would mean the end of the directory.
                None if records.is_empty() => return Err(Errno::EINVAL),
                None => break,
            }
            records.push(record);
        }
        Ok(records)
    }
}

impl File for Directory {
    fn is_seekable(&self) -> bool {
        true
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        FileReadiness::ALWAYS
    }

    fn status(&self, _: u64) -> Result<Status, Errno> {
        match &self.origin {
            DirectorySource::Own(file) => Status::of(file),
            DirectorySource::ReadOnly { status, .. } => Ok(*status),
        }
    }

    fn read(&mut self, _: &mut Context<'_>, _: u64, _: usize) -> Result<Vec<u8>, Errno> {
        Err(Errno::EISDIR)
    }

    fn own_file(&self) -> Option<&OwnFile> {
        if let DirectorySource::Own(file) = &self.origin { Some(file) } else { None }
    }

    fn read_only_path(&self) -> Option<&str> {
        if let DirectorySource::ReadOnly { path, .. } = &self.origin { Some(path) } else { None }
    }
}
