//! The disk abstraction of the journal: a directory of files, with explicit fsync.
//!
//! The server uses real files ([`super::directory`]). The simulated disk loses unsynced data, tears writes, flips bits,
//! fills up and fails. Both pass [`super::contract`].

use std::io;

/// A flat directory of files.
///
/// Creating, renaming or removing a file is durable only after [`Disk::sync_names`], and a write only after
/// [`DiskFile::sync`]. Until then a power failure may undo any part of them, in any order.
pub trait Disk {
    /// A file open for reading and writing.
    type File: DiskFile;

    /// Returns the names of all files, sorted.
    ///
    /// # Errors
    ///
    /// The directory cannot be read.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::AlreadyExists`] if the name is taken, [`io::ErrorKind::StorageFull`], or another I/O error.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Opens a file.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`] if it does not exist, or another I/O error.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Renames a file, replacing any file called `to`.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`] if `from` does not exist, or another I/O error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Unlinks a file. Open handles remain usable.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`] if it does not exist, or another I/O error.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Fsyncs the directory, which makes the current names durable.
    ///
    /// # Errors
    ///
    /// An I/O error. It is then unknown which names are durable.
    fn sync_names(&self) -> io::Result<()>;
}

/// A file open for reading and writing.
pub trait DiskFile {
    /// Returns the length in bytes.
    ///
    /// # Errors
    ///
    /// An I/O error.
    fn length(&self) -> io::Result<u64>;

    /// Reads from offset `at` until `into` is full or the file ends. Returns the number of bytes read.
    ///
    /// # Errors
    ///
    /// An I/O error.
    fn read_at(&self, at: u64, into: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `bytes` at offset `at`. A gap after the previous end of the file reads as zeros.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::StorageFull`], or another I/O error. Any part of `bytes` may have been written.
    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes the contents and the length of the file durable.
    ///
    /// # Errors
    ///
    /// An I/O error. It is then unknown what is durable, and a later successful sync proves nothing: the kernel may
    /// have dropped the pages that it failed to write (PostgreSQL's "fsyncgate", 2018).
    fn sync(&self) -> io::Result<()>;
}

/// Returns whether an error indicates an unreadable sector.
pub(super) fn is_bad_sector(error: &std::io::Error) -> bool {
    const EIO: i32 = 5;
    error.raw_os_error() == Some(EIO)
}
