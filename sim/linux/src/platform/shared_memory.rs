//! Real memory that the supervisor shares with the processes that map it.

use std::{
    fs::File,
    io,
    ops::Range,
    os::{
        fd::AsRawFd as _,
        unix::fs::{FileExt as _, MetadataExt as _},
    },
    sync::{Arc, Weak},
};

use litemap::LiteMap;
use rustix::{
    fs::{MemfdFlags, SeekFrom, memfd_create, seek},
    io::Errno,
};

use super::host_limits::check_io_shortage;

/// The unit in which `stat` counts a file's space.
const BLOCK_BYTES: u64 = 512;

pub(crate) struct SharedMemory(Arc<File>);

/// The memories of a node, by their handles.
pub(super) type Memories = LiteMap<u32, SharedMemory>;

/// The means to measure a memory from another thread. It does not keep that alive.
pub(super) struct MemoryGauge(Weak<File>);

impl MemoryGauge {
    pub(super) fn is_alive(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Returns the size of the pages that have been touched.
    pub(super) fn bytes(&self) -> u64 {
        let metadata = self.0.upgrade().and_then(|file| file.metadata().ok());
        metadata.map_or(0, |metadata| metadata.blocks() * BLOCK_BYTES)
    }
}

impl PartialEq for MemoryGauge {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl SharedMemory {
    /// Creates memory that is all zeros. A page takes no space until it is written.
    pub(crate) fn new(length: u64) -> io::Result<Self> {
        // rustix makes the call itself. The packages run on a glibc that has no wrapper for it.
        let file = memfd_create("mapped", MemfdFlags::CLOEXEC).map_err(io::Error::from);
        let memory = Self(Arc::new(file.inspect_err(check_io_shortage)?.into()));
        memory.set_length(length)?;
        Ok(memory)
    }

    pub(crate) fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    pub(crate) fn read(&self, at: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(bytes, at)
    }

    pub(crate) fn write(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, at)
    }

    /// Returns the ranges of the pages that have been touched, in ascending order. All other bytes are zeros.
    pub(super) fn touched_ranges(&self) -> io::Result<Vec<Range<u64>>> {
        let mut ranges = Vec::new();
        let mut end = 0;
        loop {
            let start = match seek(&self.0, SeekFrom::Data(end)) {
                Err(Errno::NXIO) => return Ok(ranges),
                start => start?,
            };
            end = seek(&self.0, SeekFrom::Hole(start))?;
            ranges.push(start..end);
        }
    }

    pub(super) fn gauge(&self) -> MemoryGauge {
        MemoryGauge(Arc::downgrade(&self.0))
    }

    pub(super) fn inode(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.ino())
    }

    pub(super) fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// Returns the path by which another process opens it.
    pub(super) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }
}

/// The contents of a memory, without its holes.
pub(super) struct SavedMemory {
    length: u64,
    /// The bytes at some offsets.
    parts: Vec<(u64, Vec<u8>)>,
}

impl SavedMemory {
    pub(super) fn save(memory: &SharedMemory) -> io::Result<Self> {
        let mut parts = Vec::new();
        for range in memory.touched_ranges()? {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            memory.read(range.start, &mut bytes)?;
            parts.push((range.start, bytes));
        }
        Ok(Self { length: memory.length()?, parts })
    }

    pub(super) fn restore(&self) -> io::Result<SharedMemory> {
        let memory = SharedMemory::new(self.length)?;
        for (at, bytes) in &self.parts {
            memory.write(*at, bytes)?;
        }
        Ok(memory)
    }

    pub(super) fn bytes(&self) -> usize {
        self.parts.iter().map(|(_, bytes)| bytes.len()).sum()
    }
}
