//! The descriptions of files.

use std::{
    io,
    time::{Duration, SystemTime},
};

use crate::disk::status::{InodeKind, InodeStatus};

/// The counterpart of `std::fs::Metadata`.
#[derive(Clone, Debug)]
pub struct Metadata(pub(super) InodeStatus);

/// The counterpart of `std::fs::FileType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FileType {
    is_directory: bool,
}

impl Metadata {
    /// Returns the length of a file, in bytes.
    #[allow(clippy::len_without_is_empty, reason = "std has none")]
    pub fn len(&self) -> u64 {
        self.0.length
    }

    /// Returns whether it is a file or a directory.
    pub fn file_type(&self) -> FileType {
        FileType { is_directory: self.0.kind == InodeKind::Directory }
    }

    /// Returns whether it is a directory.
    pub fn is_dir(&self) -> bool {
        self.file_type().is_dir()
    }

    /// Returns whether it is a regular file.
    pub fn is_file(&self) -> bool {
        self.file_type().is_file()
    }

    /// Returns the simulated time of the last write, without the node's skew.
    ///
    /// # Errors
    ///
    /// Never fails.
    pub fn modified(&self) -> io::Result<SystemTime> {
        Ok(SystemTime::UNIX_EPOCH + Duration::from_micros(self.0.modified_us))
    }
}

impl FileType {
    /// Returns whether it is a directory.
    pub fn is_dir(&self) -> bool {
        self.is_directory
    }

    /// Returns whether it is a regular file.
    pub fn is_file(&self) -> bool {
        !self.is_directory
    }

    /// Returns false, because this module has no symbolic links.
    pub fn is_symlink(&self) -> bool {
        false
    }
}
