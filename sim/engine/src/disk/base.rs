//! The base of a volume: files that it has from the start, such as those of a container's image.
//!
//! A base may be far larger than what a run uses, so a tree takes from it on demand:
//!
//! 1. The first lookup of a name adds it to the tree, as if it had always been there: it is durable, and in no log.
//! 2. Reads of a file go to the base. Its first change copies its contents, also durably.
//!
//! From then on the name and the contents are like any other. So a removal or a rename needs no whiteout, and a power failure
//! undoes it under the usual rules.

#![allow(clippy::missing_errors_doc, reason = "they are those of the system calls")]

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use super::status::{InodeKind, Owner};

/// A tree of files that never changes. Its inodes have numbers.
pub trait BaseTree: Send + Sync {
    /// Describes an inode.
    fn inode(&self, number: u32) -> BaseInode;

    /// Returns the inode that has a name in a directory.
    fn entry(&self, directory: u32, name: &str) -> Option<u32>;

    /// Lists a directory.
    fn names(&self, directory: u32) -> Vec<String>;

    /// Fills a buffer from an offset of a file. The range is within the file.
    fn read_at(&self, file: u32, at: u64, buffer: &mut [u8]) -> io::Result<()>;
}

/// An inode of a [`BaseTree`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BaseInode {
    /// Its kind.
    pub kind: InodeKind,
    /// Whether a file is a named pipe.
    pub is_fifo: bool,
    /// Its permission bits.
    pub mode: u32,
    /// Its user and its group.
    pub owner: Owner,
    /// The time of the last change to its contents, in nanoseconds since the Unix epoch.
    pub modified: i64,
    /// The length of a file, in bytes.
    pub length: u64,
    /// The number of its names.
    pub links: u32,
}

impl BaseInode {
    /// Describes an empty inode of root, with one name.
    pub fn new(kind: InodeKind, mode: u32) -> Self {
        Self { kind, is_fifo: false, mode, owner: (0, 0), modified: 0, length: 0, links: 1 }
    }
}

/// The inode of the base that has a directory's further entries, or a file's contents.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) number: u32,
    pub(super) length: u64,
}

/// A base, and what a tree has taken from it.
#[derive(Clone)]
pub(super) struct Base {
    pub(super) tree: Arc<dyn BaseTree>,
    /// The names in each directory. One that is missing from the tree all the same has been removed or renamed.
    pub(super) taken: BTreeMap<u32, BTreeSet<String>>,
    pub(super) taken_count: usize,
}
