//! The files with which a disk starts: a copy of a directory of the host, or the result of a set-up.

use std::{collections::BTreeMap, io, ops::Range};

use harness::guest::{Inode, InodeKind, InodeStatus, Volume};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Content {
    /// A part of the tree's bytes, and then zeros up to the length.
    File {
        stored: Range<usize>,
        length: u64,
    },
    /// Parts of the tree's bytes at some offsets, and holes up to the length.
    SparseFile {
        parts: Vec<(u64, Range<usize>)>,
        length: u64,
    },
    Directory,
    Link(String),
    /// A further name of the file at this path.
    HardLink(String),
    Fifo,
    Socket,
}

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    path: String,
    mode: u32,
    /// The time of its last change, in nanoseconds since the Unix epoch, unless that is the time of its installation.
    modified: Option<i64>,
    content: Content,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FileTree {
    /// A directory precedes its contents.
    entries: Vec<Entry>,
    /// The contents of all files, which a cache stores apart.
    #[serde(skip)]
    pub bytes: Vec<u8>,
}

impl FileTree {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn hash(&self) -> u64 {
        xxh3_64_with_seed(format!("{:?}", self.entries).as_bytes(), xxh3_64(&self.bytes))
    }

    /// Stores the content of a file. A database's preallocated log is mostly zeros, which no run need copy.
    pub(crate) fn store(&mut self, bytes: &[u8]) -> Content {
        Content::File { stored: self.store_up_to_zeros(bytes), length: bytes.len() as u64 }
    }

    fn store_up_to_zeros(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        self.bytes.extend_from_slice(&bytes[..used]);
        start..start + used
    }

    /// Stores a file of a volume, without reading its holes.
    fn store_sparse(&mut self, inode: &Inode) -> io::Result<Content> {
        let mut parts = Vec::new();
        for range in inode.stored_ranges()? {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            inode.read_at(range.start, &mut bytes)?;
            parts.push((range.start, self.store_up_to_zeros(&bytes)));
        }
        parts.retain(|(_, stored)| !stored.is_empty());
        Ok(Content::SparseFile { parts, length: inode.length()? })
    }

    pub(crate) fn add(&mut self, path: String, mode: u32, content: Content) {
        self.entries.push(Entry { path, mode, modified: None, content });
    }

    /// Copies the files of a volume that `is_wanted` selects. It gets each, and a directory before its contents.
    pub fn capture_where(
        volume: &Volume,
        mut is_wanted: impl FnMut(&str, &InodeStatus) -> bool,
    ) -> io::Result<Self> {
        let mut tree = Self::default();
        let mut first_names = BTreeMap::new();
        let mut pending = vec![String::new()];

        while let Some(directory) = pending.pop() {
            for (name, status) in volume.list(directory.trim_end_matches('/'))? {
                let path = format!("{directory}{name}");
                let first_name = first_names.entry(status.number).or_insert_with(|| path.clone());
                if status.kind == InodeKind::Directory {
                    pending.push(format!("{path}/"));
                }
                if !is_wanted(&path, &status) {
                    continue;
                }

                let content = match &status.kind {
                    _ if *first_name != path => Content::HardLink(first_name.clone()),
                    InodeKind::File if volume.is_fifo(&status) => Content::Fifo,
                    InodeKind::File => tree.store_sparse(&volume.open(&path)?)?,
                    InodeKind::Directory => Content::Directory,
                    InodeKind::Symlink(target) => Content::Link(target.clone()),
                    InodeKind::Socket => Content::Socket,
                };

                let modified = Some(volume.times(&status).modified);
                tree.entries.push(Entry { path, mode: status.mode, modified, content });
            }
        }
        Ok(tree)
    }

    /// Writes the files durably to a new volume. `directory` is empty, or exists and ends with a slash.
    pub fn install(&self, volume: &Volume, directory: &str) -> Result<(), String> {
        // Even an empty tree marks the volume as used.
        volume.status("").map_err(|error| error.to_string())?;

        for entry in &self.entries {
            let installed = self.install_entry(entry, volume, directory);
            installed.map_err(|error| format!("cannot copy {:?}: {error}", entry.path))?;
        }
        volume.settle();
        Ok(())
    }

    fn install_entry(&self, entry: &Entry, volume: &Volume, directory: &str) -> io::Result<()> {
        let path = format!("{directory}{}", entry.path);
        let empty = |kind| volume.install_inode(&path, kind, &[], 0);
        let inode = match &entry.content {
            Content::File { stored, length } => {
                let bytes = self.bytes.get(stored.clone()).ok_or(io::ErrorKind::InvalidData)?;
                volume.install_inode(&path, InodeKind::File, bytes, *length)?
            }
            Content::SparseFile { parts, length } => {
                let inode = volume.install_inode(&path, InodeKind::File, &[], *length)?;
                for (at, stored) in parts {
                    let bytes = self.bytes.get(stored.clone()).ok_or(io::ErrorKind::InvalidData)?;
                    inode.install_at(*at, bytes)?;
                }
                inode
            }
            Content::Directory => empty(InodeKind::Directory)?,
            Content::Link(target) => empty(InodeKind::Symlink(target.clone()))?,
            Content::HardLink(original) => {
                return volume.install_link(&format!("{directory}{original}"), &path);
            }
            Content::Fifo => {
                empty(InodeKind::File).and_then(|inode| inode.make_fifo().map(|()| inode))?
            }
            Content::Socket => empty(InodeKind::Socket)?,
        };

        inode.update_times(|times, now| times.modified = entry.modified.unwrap_or(now))?;
        inode.set_mode(entry.mode)
    }
}
