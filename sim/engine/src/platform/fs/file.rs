//! Open files.

#![allow(clippy::missing_errors_doc, reason = "they are those of `std::fs`")]

use std::{
    fmt,
    fs::TryLockError,
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use super::{
    metadata::Metadata,
    path::{current_volume, has_trailing_slash, resolve},
};
use crate::disk::{inode::Inode, status::InodeKind};

/// The error number of a read or a write for which a file was not opened. It has no `ErrorKind`.
const BAD_DESCRIPTOR: i32 = 9;

/// The counterpart of `std::fs::OpenOptions`.
#[derive(Clone, Debug, Default)]
pub struct OpenOptions {
    read: bool,
    write: bool,
    append: bool,
    truncate: bool,
    create: bool,
    create_new: bool,
}

impl OpenOptions {
    /// Creates options that are all off.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets whether the file can be read.
    pub fn read(&mut self, read: bool) -> &mut Self {
        self.read = read;
        self
    }

    /// Sets whether the file can be written.
    pub fn write(&mut self, write: bool) -> &mut Self {
        self.write = write;
        self
    }

    /// Sets whether the file can be written, and every write goes to its end.
    pub fn append(&mut self, append: bool) -> &mut Self {
        self.append = append;
        self
    }

    /// Sets whether a file that exists is emptied.
    pub fn truncate(&mut self, truncate: bool) -> &mut Self {
        self.truncate = truncate;
        self
    }

    /// Sets whether a missing file is created.
    pub fn create(&mut self, create: bool) -> &mut Self {
        self.create = create;
        self
    }

    /// Sets whether the file is created, and must not exist.
    pub fn create_new(&mut self, create_new: bool) -> &mut Self {
        self.create_new = create_new;
        self
    }

    fn is_writable(&self) -> bool {
        self.write || self.append
    }

    fn validate(&self) -> io::Result<()> {
        let changes = self.truncate || self.create || self.create_new;
        let mistake = if !self.is_writable() && (changes || !self.read) {
            "opening a file needs read, write or append access, and changing it write or append"
        } else if self.append && self.truncate && !self.create_new {
            "a file cannot be opened with both append and truncate"
        } else {
            return Ok(());
        };
        Err(io::Error::new(ErrorKind::InvalidInput, mistake))
    }

    /// Opens a file, or a directory for its fsync.
    pub fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.open_path(path.as_ref())
    }

    fn open_path(&self, path: &Path) -> io::Result<File> {
        self.validate()?;
        let volume = current_volume()?;
        if has_trailing_slash(path) && (self.create || self.create_new) {
            return Err(ErrorKind::IsADirectory.into());
        }
        let path = resolve(path)?;

        let inode = match volume.open(&path) {
            Ok(_) if self.create_new => return Err(ErrorKind::AlreadyExists.into()),
            Err(error)
                if error.kind() == ErrorKind::NotFound && (self.create || self.create_new) =>
            {
                volume.create(&path, InodeKind::File)?
            }
            opened => opened?,
        };

        if self.is_writable() && inode.status()?.kind == InodeKind::Directory {
            return Err(ErrorKind::IsADirectory.into());
        }
        if self.truncate {
            inode.set_len(0)?;
        }

        Ok(File {
            inode,
            options: self.clone(),
            position: Arc::default(),
            lock_owner: Arc::default(),
        })
    }
}

/// The counterpart of `std::fs::File`. Every operation fails once the process that opened it has crashed.
pub struct File {
    #[doc(hidden)]
    pub inode: Inode,
    options: OpenOptions,
    /// The offset and the lock, which the clones of a handle share.
    position: Arc<AtomicU64>,
    lock_owner: Arc<()>,
}

impl File {
    /// Opens a file for reading, or a directory for its fsync.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::options().read(true).open(path)
    }

    /// Creates or empties a file, and opens it for writing.
    pub fn create(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::options().write(true).create(true).truncate(true).open(path)
    }

    /// Creates a file that must not exist, and opens it for reading and writing.
    pub fn create_new(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::options().read(true).write(true).create_new(true).open(path)
    }

    /// Returns options that are all off.
    pub fn options() -> OpenOptions {
        OpenOptions::new()
    }

    /// Makes the contents and the length of a file durable, but not its name. For a directory, makes its entries durable.
    pub fn sync_all(&self) -> io::Result<()> {
        self.inode.sync()
    }

    /// The same as [`sync_all`](Self::sync_all), because only the times of a file would differ.
    pub fn sync_data(&self) -> io::Result<()> {
        self.inode.sync()
    }

    /// Truncates the file, or extends it with zeros. A power failure before the next fsync may undo that.
    pub fn set_len(&self, length: u64) -> io::Result<()> {
        if !self.options.is_writable() {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "the file is not open for writing",
            ));
        }
        self.inode.set_len(length)
    }

    /// Describes the file.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.inode.status().map(Metadata)
    }

    /// Returns another handle, which shares this one's offset and lock.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self {
            inode: self.inode.clone(),
            options: self.options.clone(),
            position: self.position.clone(),
            lock_owner: self.lock_owner.clone(),
        })
    }

    /// Takes an exclusive advisory lock, unless another handle has a lock.
    pub fn try_lock(&self) -> Result<(), TryLockError> {
        self.try_lock_as(true)
    }

    /// Takes a shared advisory lock, unless another handle has an exclusive one.
    pub fn try_lock_shared(&self) -> Result<(), TryLockError> {
        self.try_lock_as(false)
    }

    /// Like [`try_lock`](Self::try_lock). Nothing else runs during a step, so instead of waiting it fails with `WouldBlock`.
    pub fn lock(&self) -> io::Result<()> {
        Ok(self.try_lock()?)
    }

    /// Like [`lock`](Self::lock), for a shared lock.
    pub fn lock_shared(&self) -> io::Result<()> {
        Ok(self.try_lock_shared()?)
    }

    /// Releases the handle's lock.
    pub fn unlock(&self) -> io::Result<()> {
        self.inode.relock(&self.lock_owner, None).map(drop)
    }

    fn try_lock_as(&self, is_exclusive: bool) -> Result<(), TryLockError> {
        match self.inode.relock(&self.lock_owner, Some(is_exclusive)) {
            Ok(true) => Ok(()),
            Ok(false) => Err(TryLockError::WouldBlock),
            Err(error) => Err(TryLockError::Error(error)),
        }
    }

    fn read_from(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        if !self.options.read {
            return Err(io::Error::from_raw_os_error(BAD_DESCRIPTOR));
        }
        self.inode.read_at(offset, buffer)
    }

    /// Writes at an offset, and returns the offset that follows. As on Linux, append mode overrides the offset.
    fn write_from(&self, bytes: &[u8], offset: u64) -> io::Result<u64> {
        if !self.options.is_writable() {
            return Err(io::Error::from_raw_os_error(BAD_DESCRIPTOR));
        }
        let appends = self.options.append && !bytes.is_empty();
        let offset = if appends { self.inode.length()? } else { offset };
        self.inode.write_at(offset, bytes)?;
        Ok(offset + bytes.len() as u64)
    }
}

impl Read for &File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.read_from(buffer, self.position.load(Relaxed))?;
        self.position.fetch_add(count as u64, Relaxed);
        Ok(count)
    }
}

impl Write for &File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let end = self.write_from(bytes, self.position.load(Relaxed))?;
        self.position.store(end, Relaxed);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for &File {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let position = match target {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(distance) => self.inode.length()?.checked_add_signed(distance),
            SeekFrom::Current(distance) => self.position.load(Relaxed).checked_add_signed(distance),
        };
        let position = position.filter(|position| i64::try_from(*position).is_ok());
        let position = position.ok_or(ErrorKind::InvalidInput)?;

        self.position.store(position, Relaxed);
        Ok(position)
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buffer)
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&*self).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        (&*self).seek(target)
    }
}

#[cfg(unix)]
impl std::os::unix::fs::FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read_from(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        self.write_from(bytes, offset).map(|_| bytes.len())
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File").field("path", &self.inode.path().ok()).finish_non_exhaustive()
    }
}

/// Reads an entire file.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads an entire file, which must be UTF-8.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(File::open(path)?)
}

/// Replaces the contents of a file. It is not atomic, and has no fsync.
pub fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
    File::create(path)?.write_all(contents.as_ref())
}

/// Copies the contents of a file, and returns their length. It is not atomic, and has no fsync.
pub fn copy(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<u64> {
    let mut source = File::open(from)?;
    if source.metadata()?.is_dir() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "the source is not a regular file"));
    }
    io::copy(&mut source, &mut File::create(to)?)
}
