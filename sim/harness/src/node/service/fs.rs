//! Files with the names of `tokio::fs`, so that code switches to the simulation by one import.
//!
//! They are those of [`harness::fs`](crate::fs). Each function and method yields to the node's other tasks first, and an fsync
//! takes simulated time, which slow and stalled disks lengthen. A write reaches the page cache at once, whereas tokio's may
//! wait for a flush.

#![allow(clippy::missing_errors_doc, reason = "they are those of `tokio::fs`")]

use std::{
    ffi::OsString,
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use sim_engine::platform::fs::{self as blocking, FileType, Metadata};
use tokio::{
    io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf},
    task::{coop::poll_proceed, yield_now},
    time::sleep,
};

/// The interval at which a stalled fsync polls its disk.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Defines the async counterparts of functions whose arguments are paths.
macro_rules! counterparts {
    ($($name:ident = $blocking:ident($($path:ident),+) -> $output:ty;)+) => {$(
        #[doc = concat!("See [`fs::", stringify!($blocking), "`](crate::fs::", stringify!($blocking), "()).")]
        pub async fn $name($($path: impl AsRef<Path>),+) -> io::Result<$output> {
            yield_now().await;
            blocking::$blocking($($path),+)
        }
    )+};
}

counterparts! {
    canonicalize = canonicalize(path) -> PathBuf;
    copy = copy(from, to) -> u64;
    create_dir = create_dir(path) -> ();
    create_dir_all = create_dir_all(path) -> ();
    hard_link = hard_link(original, link) -> ();
    metadata = metadata(path) -> Metadata;
    read = read(path) -> Vec<u8>;
    read_to_string = read_to_string(path) -> String;
    remove_dir = remove_dir(path) -> ();
    remove_dir_all = remove_dir_all(path) -> ();
    remove_file = remove_file(path) -> ();
    rename = rename(from, to) -> ();
    try_exists = exists(path) -> bool;
}

/// See [`fs::write`](crate::fs::write()).
pub async fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
    yield_now().await;
    blocking::write(path, contents)
}

/// See [`fs::read_dir`](crate::fs::read_dir).
pub async fn read_dir(path: impl AsRef<Path>) -> io::Result<ReadDir> {
    yield_now().await;
    blocking::read_dir(path).map(ReadDir)
}

/// The counterpart of `tokio::fs::ReadDir`.
#[derive(Debug)]
pub struct ReadDir(blocking::ReadDir);

impl ReadDir {
    /// Returns the next entry, if there is one.
    pub async fn next_entry(&mut self) -> io::Result<Option<DirEntry>> {
        yield_now().await;
        Ok(self.0.next().transpose()?.map(DirEntry))
    }
}

/// The counterpart of `tokio::fs::DirEntry`.
#[derive(Debug)]
pub struct DirEntry(blocking::DirEntry);

impl DirEntry {
    /// Returns the path of the directory, joined with the entry's name.
    pub fn path(&self) -> PathBuf {
        self.0.path()
    }

    /// Returns the entry's name.
    pub fn file_name(&self) -> OsString {
        self.0.file_name()
    }

    /// Describes the entry as it is now.
    pub async fn metadata(&self) -> io::Result<Metadata> {
        yield_now().await;
        self.0.metadata()
    }

    /// Returns whether the entry is a file or a directory.
    pub async fn file_type(&self) -> io::Result<FileType> {
        yield_now().await;
        self.0.file_type()
    }
}

/// The counterpart of `tokio::fs::OpenOptions`.
#[derive(Clone, Debug, Default)]
pub struct OpenOptions(blocking::OpenOptions);

macro_rules! options {
    ($($name:ident),+) => {$(
        #[doc = concat!("See [`fs::OpenOptions::", stringify!($name), "`](crate::fs::OpenOptions::", stringify!($name), ").")]
        pub fn $name(&mut self, $name: bool) -> &mut Self {
            self.0.$name($name);
            self
        }
    )+};
}

impl OpenOptions {
    /// Creates options that are all off.
    pub fn new() -> Self {
        Self::default()
    }

    options!(read, write, append, truncate, create, create_new);

    /// Opens a file, or a directory for its fsync.
    pub async fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        yield_now().await;
        self.0.open(path).map(File)
    }
}

/// The counterpart of `tokio::fs::File`.
#[derive(Debug)]
pub struct File(blocking::File);

impl File {
    /// Opens a file for reading, or a directory for its fsync.
    pub async fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        yield_now().await;
        blocking::File::open(path).map(Self)
    }

    /// Creates or empties a file, and opens it for writing.
    pub async fn create(path: impl AsRef<Path>) -> io::Result<Self> {
        yield_now().await;
        blocking::File::create(path).map(Self)
    }

    /// Creates a file that must not exist, and opens it for reading and writing.
    pub async fn create_new(path: impl AsRef<Path>) -> io::Result<Self> {
        yield_now().await;
        blocking::File::create_new(path).map(Self)
    }

    /// Returns options that are all off.
    pub fn options() -> OpenOptions {
        OpenOptions::new()
    }

    /// Wraps a blocking file.
    pub fn from_std(file: blocking::File) -> Self {
        Self(file)
    }

    /// Returns the blocking file.
    pub async fn into_std(self) -> blocking::File {
        yield_now().await;
        self.0
    }

    /// Makes the file durable, and waits for the disk. Writes during that wait may be missed.
    /// See [`fs::File::sync_all`](crate::fs::File::sync_all).
    pub async fn sync_all(&self) -> io::Result<()> {
        let volume = self.0.inode.volume();
        let early_result = volume.fsync_takes_effect_early().then(|| self.0.sync_all());

        sleep(volume.fsync_latency()).await;
        while volume.is_stalled() {
            sleep(STALL_POLL_INTERVAL).await;
        }
        early_result.unwrap_or_else(|| self.0.sync_all())
    }

    /// The same as [`sync_all`](Self::sync_all).
    pub async fn sync_data(&self) -> io::Result<()> {
        self.sync_all().await
    }

    /// Truncates the file, or extends it with zeros.
    pub async fn set_len(&self, length: u64) -> io::Result<()> {
        yield_now().await;
        self.0.set_len(length)
    }

    /// Describes the file.
    pub async fn metadata(&self) -> io::Result<Metadata> {
        yield_now().await;
        self.0.metadata()
    }

    /// Returns another handle, which shares this one's offset.
    pub async fn try_clone(&self) -> io::Result<Self> {
        yield_now().await;
        self.0.try_clone().map(Self)
    }
}

impl From<blocking::File> for File {
    fn from(file: blocking::File) -> Self {
        Self(file)
    }
}

impl AsyncRead for File {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(poll_proceed(context)).made_progress();
        let count = (&self.0).read(buffer.initialize_unfilled())?;
        buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for File {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(poll_proceed(context)).made_progress();
        Poll::Ready((&self.0).write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for File {
    fn start_seek(self: Pin<&mut Self>, target: SeekFrom) -> io::Result<()> {
        (&self.0).seek(target).map(drop)
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready((&self.0).stream_position())
    }
}
