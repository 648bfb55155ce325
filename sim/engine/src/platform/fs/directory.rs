//! The operations on names.

#![allow(clippy::missing_errors_doc, reason = "they are those of `std::fs`")]

use std::{
    ffi::OsString,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use super::{
    metadata::{FileType, Metadata},
    path::{ROOT, current_volume, resolve},
};
use crate::disk::status::InodeKind;

/// Describes a file or a directory.
pub fn metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    current_volume()?.status(&resolve(path.as_ref())?).map(Metadata)
}

/// Returns whether a path exists. `Path::exists` would query the real file system.
pub fn exists(path: impl AsRef<Path>) -> io::Result<bool> {
    match metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        result => result.map(|_| true),
    }
}

/// Returns the absolute form of a path that exists.
pub fn canonicalize(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    metadata(&path)?;
    Ok(Path::new(ROOT).join(resolve(path.as_ref())?).components().collect())
}

/// Creates a directory in one that exists.
pub fn create_dir(path: impl AsRef<Path>) -> io::Result<()> {
    current_volume()?.create(&resolve(path.as_ref())?, InodeKind::Directory).map(drop)
}

/// Creates a directory with its missing parents, unless it exists.
pub fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    if path.as_ref().as_os_str().is_empty() {
        return Ok(());
    }
    let volume = current_volume()?;
    let path = resolve(path.as_ref())?;

    for (end, _) in path.match_indices('/') {
        if volume.status(&path[..end]).is_err() {
            volume.create(&path[..end], InodeKind::Directory)?;
        }
    }
    if !volume.status(&path).is_ok_and(|status| status.kind == InodeKind::Directory) {
        volume.create(&path, InodeKind::Directory)?;
    }
    Ok(())
}

/// Gives a file a further name.
pub fn hard_link(original: impl AsRef<Path>, link: impl AsRef<Path>) -> io::Result<()> {
    current_volume()?.link(&resolve(original.as_ref())?, &resolve(link.as_ref())?)
}

/// Renames a file or a directory atomically, and replaces what has the new name.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    current_volume()?.rename(&resolve(from.as_ref())?, &resolve(to.as_ref())?)
}

/// Removes a name of a file. Open handles stay usable.
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    current_volume()?.remove_file(&resolve(path.as_ref())?)
}

/// Removes an empty directory.
pub fn remove_dir(path: impl AsRef<Path>) -> io::Result<()> {
    current_volume()?.remove_directory(&resolve(path.as_ref())?)
}

/// Removes a directory with all that it holds. A crash can strike between any two removals.
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref();
    for DirEntry { path, metadata } in read_dir(path)?.0 {
        if metadata.is_dir() {
            remove_dir_all(path)?;
        } else {
            remove_file(path)?;
        }
    }
    remove_dir(path)
}

/// Lists a directory, in an order that the seed chooses.
pub fn read_dir(path: impl AsRef<Path>) -> io::Result<ReadDir> {
    let path = path.as_ref();
    let mut entries = Vec::new();
    for (name, status) in current_volume()?.list(&resolve(path)?)? {
        entries.push(DirEntry { path: path.join(name), metadata: Metadata(status) });
    }
    Ok(ReadDir(entries.into_iter()))
}

/// The entries of a directory, as they were when it was listed.
#[derive(Debug)]
pub struct ReadDir(std::vec::IntoIter<DirEntry>);

impl Iterator for ReadDir {
    type Item = io::Result<DirEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(Ok)
    }
}

/// The counterpart of `std::fs::DirEntry`.
#[derive(Debug)]
pub struct DirEntry {
    path: PathBuf,
    metadata: Metadata,
}

impl DirEntry {
    /// Returns the path of the directory, joined with the entry's name.
    pub fn path(&self) -> PathBuf {
        self.path.clone()
    }

    /// Returns the entry's name.
    pub fn file_name(&self) -> OsString {
        self.path.file_name().unwrap_or_default().into()
    }

    /// Describes the entry as it is now.
    pub fn metadata(&self) -> io::Result<Metadata> {
        metadata(&self.path)
    }

    /// Returns whether the entry is a file or a directory.
    pub fn file_type(&self) -> io::Result<FileType> {
        Ok(self.metadata.file_type())
    }
}
