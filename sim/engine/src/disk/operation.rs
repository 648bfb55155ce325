//! The operations that change a node's files, as logs, stories and crash points see them.

use std::fmt;

use crate::util::text::count;

/// A change to a file or a directory. A crash can strike before each.
#[derive(Clone, Copy, Hash)]
pub(super) enum FileOperation<'a> {
    Create(&'a str),
    Link { original: &'a str, link: &'a str },
    Rename { from: &'a str, to: &'a str },
    Remove(&'a str),
    Write { file: &'a str, at: u64, length: usize, checksum: u64 },
    SetLen { file: &'a str, length: u64 },
    Fsync(&'a str),
    FsyncDirectory(&'a str),
}

impl FileOperation<'_> {
    /// Returns the path on which it acts.
    pub(super) fn path(&self) -> &str {
        match self {
            Self::Create(path)
            | Self::Link { link: path, .. }
            | Self::Rename { to: path, .. }
            | Self::Remove(path)
            | Self::Write { file: path, .. }
            | Self::SetLen { file: path, .. }
            | Self::Fsync(path)
            | Self::FsyncDirectory(path) => path,
        }
    }

    /// Returns a bit that stands for its variant.
    pub(super) fn bit(&self) -> u8 {
        1 << match self {
            Self::Create(_) => 0,
            Self::Link { .. } => 1,
            Self::Rename { .. } => 2,
            Self::Remove(_) => 3,
            Self::Write { .. } => 4,
            Self::SetLen { .. } => 5,
            Self::Fsync(_) => 6,
            Self::FsyncDirectory(_) => 7,
        }
    }

    pub(super) fn is_fsync(&self) -> bool {
        matches!(self, Self::Fsync(_) | Self::FsyncDirectory(_))
    }
}

impl fmt::Display for FileOperation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Create(path) => write!(f, "creates {path}"),
            Self::Link { original, link } => write!(f, "links {link} to {original}"),
            Self::Rename { from, to } => write!(f, "renames {from} to {to}"),
            Self::Remove(path) => write!(f, "removes {path}"),
            Self::Write { file, at, length, .. } => {
                write!(f, "writes {} at {at} of {file}", count(length, "byte"))
            }
            Self::SetLen { file, length } => write!(f, "sets the length of {file} to {length}"),
            Self::Fsync(file) => write!(f, "fsyncs {file}"),
            Self::FsyncDirectory("") => write!(f, "fsyncs its directory"),
            Self::FsyncDirectory(path) => write!(f, "fsyncs the directory {path}"),
        }
    }
}
