//! The limits of a tree of files. They protect the simulation's memory, and are not faults.

use std::{
    fmt,
    io::{self, ErrorKind},
};

/// The limits of a node that is written in Rust.
const MAX_STORED_BYTES: u64 = 512 << 20;
const MAX_ENTRIES: usize = 4_096;
const MAX_DEPTH: usize = 32;
/// The maximum length of its files, so that reading an entire one cannot exhaust the simulation's memory.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// The maximum length of a guest's file, which is that of ext4.
const MAX_GUEST_FILE_BYTES: u64 = (16 << 40) - 4_096;
/// The depth of a guest's paths. No deeper one fits in `PATH_MAX`.
const MAX_GUEST_DEPTH: usize = 2_048;
/// A guest has one entry for each this many bytes of its quota, as a file system has inodes, up to a maximum.
const BYTES_PER_ENTRY: u64 = MAX_STORED_BYTES / MAX_ENTRIES as u64;
const MAX_GUEST_ENTRIES: usize = 131_072;

#[derive(Clone, Copy, Debug)]
pub(super) struct Quota {
    /// The maximum size of the data in all files.
    pub(super) max_stored_bytes: u64,
    /// The maximum number of files and directories.
    pub(super) max_entries: usize,
    pub(super) max_depth: usize,
    pub(super) max_file_bytes: u64,
    /// The absolute path at which a guest sees the root, without a final slash.
    pub(super) mount_point: Option<&'static str>,
}

impl Default for Quota {
    fn default() -> Self {
        Self {
            max_stored_bytes: MAX_STORED_BYTES,
            max_entries: MAX_ENTRIES,
            max_depth: MAX_DEPTH,
            max_file_bytes: MAX_FILE_BYTES,
            mount_point: None,
        }
    }
}

pub(super) fn beyond_limit(kind: ErrorKind, limit: fmt::Arguments<'_>) -> io::Error {
    io::Error::new(kind, format!("a simulated node's directory holds at most {limit}"))
}

impl Quota {
    pub(super) fn of_guest(max_stored_bytes: u64, mount_point: &'static str) -> Self {
        let entries = usize::try_from(max_stored_bytes / BYTES_PER_ENTRY).unwrap_or(usize::MAX);
        Self {
            max_stored_bytes,
            max_entries: entries.clamp(MAX_ENTRIES, MAX_GUEST_ENTRIES),
            max_depth: MAX_GUEST_DEPTH,
            max_file_bytes: MAX_GUEST_FILE_BYTES,
            mount_point: Some(mount_point),
        }
    }

    pub(super) fn check_length(&self, length: u64) -> io::Result<()> {
        if length > self.max_file_bytes {
            let limit = format_args!("{} MiB in one file", self.max_file_bytes >> 20);
            return Err(beyond_limit(ErrorKind::FileTooLarge, limit));
        }
        Ok(())
    }

    /// Returns the error of a new name in a tree that has too many. The text of a Rust node's is in its event log.
    pub(super) fn too_many_entries(&self, path: &str) -> io::Error {
        let limit = format_args!("{} files and directories", self.max_entries);
        let Some(root) = self.mount_point else {
            return beyond_limit(ErrorKind::QuotaExceeded, limit);
        };
        io::Error::new(ErrorKind::QuotaExceeded, format!("{root}/{path} would exceed {limit}"))
    }

    /// Returns the error of a write that does not fit. `largest` is the path and the size of the file with the most data.
    pub(super) fn too_much_data(&self, path: &str, largest: (&str, u64)) -> io::Error {
        let limit = format_args!("{} MiB", self.max_stored_bytes >> 20);
        let Some(root) = self.mount_point else {
            return beyond_limit(ErrorKind::QuotaExceeded, limit);
        };

        let (largest_path, largest_bytes) = largest;
        let message = format!(
            "a write to {root}/{path} would exceed {limit} of data in all files. So far the largest is {root}/{largest_path}, \
             with {} KiB",
            largest_bytes.div_ceil(1 << 10)
        );
        io::Error::new(ErrorKind::QuotaExceeded, message)
    }
}
