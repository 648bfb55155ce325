//! The contents of the node's own files, which reads, writes and mappings must all agree on.
//!
//! A mapped file gets a copy in real memory. The program's stores to that reach the disk model at the next `msync` or
//! fsync, or when the process is killed. A power failure loses them until then.

use std::{collections::BTreeMap, io};

use harness::guest::Inode;
use nix::errno::Errno;

use crate::linux::{
    abi::{PAGE_BYTES, errno_of},
    kernel::{
        fs::namespace::{FileKey, Mount, OwnFile},
        recorder::Recorder,
    },
    platform::SharedMemory,
};

/// The maximum number of a node's files that are mapped.
const MAX_MAPPED_FILES: usize = 256;
/// The number of bytes that are copied or compared at once.
const CHUNK_BYTES: usize = 256 << 10;

/// The real memory behind the mappings of a file. It holds the file's present contents.
struct MappedFile {
    memory: SharedMemory,
    inode: Inode,
    /// Whether a mapping may have changed the memory, so that the inode lags behind it.
    is_writable: bool,
}

impl MappedFile {
    fn new(inode: &Inode) -> io::Result<Self> {
        let length = inode.length()?;
        let memory = SharedMemory::new(length)?;

        // Chunks of zeros stay holes, which take no real memory.
        let zeros = vec![0; CHUNK_BYTES];
        let mut chunk = zeros.clone();
        for at in (0..length).step_by(CHUNK_BYTES) {
            let count = inode.read_at(at, &mut chunk)?;
            if chunk[..count] != zeros[..count] {
                memory.write(at, &chunk[..count])?;
            }
        }
        Ok(Self { memory, inode: inode.clone(), is_writable: false })
    }

    /// Writes the pages in which the memory differs from the inode. A program's stores cause no trap, so only a
    /// comparison finds them.
    fn write_changed_pages(&self) -> io::Result<()> {
        let mut stored = vec![0; CHUNK_BYTES];
        let mut present = vec![0; CHUNK_BYTES];
        for start in (0..self.inode.length()?).step_by(CHUNK_BYTES) {
            let count = self.inode.read_at(start, &mut stored)?;
            self.memory.read(start, &mut present[..count])?;

            let page = PAGE_BYTES as usize;
            let pages = present[..count].chunks(page).zip(stored[..count].chunks(page));
            for (at, (new, old)) in (start..).step_by(page).zip(pages) {
                if new != old {
                    self.inode.write_mapped(at, new)?;
                }
            }
        }
        Ok(())
    }
}

#[derive(Default)]
pub(crate) struct PageCache {
    mapped: BTreeMap<FileKey, MappedFile>,
}

impl PageCache {
    pub(crate) fn read(&self, file: &OwnFile, at: u64, limit: usize) -> io::Result<Vec<u8>> {
        let available = file.inode.length()?.saturating_sub(at);
        let mut bytes = vec![0; limit.min(available as usize)];

        // The memory of a writable mapping may be newer than the inode.
        if let Some(mapped) = self.mapped.get(&file.key).filter(|mapped| mapped.is_writable) {
            mapped.memory.read(at, &mut bytes)?;
        } else {
            file.inode.read_at(at, &mut bytes)?;
        }
        Ok(bytes)
    }

    pub(crate) fn write(&self, file: &OwnFile, at: u64, bytes: &[u8]) -> io::Result<()> {
        let written = file.inode.write_at(at, bytes);

        // The file's mappings must show the write too, even if a full disk has taken only a part.
        if let Some(mapped) = self.mapped.get(&file.key) {
            let kept = file.inode.length()?.saturating_sub(at) as usize;
            mapped.memory.write(at, &bytes[..bytes.len().min(kept)])?;
        }
        written
    }

    pub(crate) fn set_length(&self, file: &OwnFile, length: u64) -> io::Result<()> {
        file.inode.set_len(length)?;
        self.mapped.get(&file.key).map_or(Ok(()), |mapped| mapped.memory.set_length(length))
    }

    /// Makes a file durable.
    pub(crate) fn sync(&self, file: &OwnFile) -> io::Result<()> {
        self.flush(file.key)?;
        file.inode.sync()
    }

    /// Passes the pages that the program has changed in a file's memory to the disk model.
    pub(crate) fn flush(&self, key: FileKey) -> io::Result<()> {
        match self.mapped.get(&key) {
            Some(mapped) if mapped.is_writable && key.mount == Mount::Data => {
                mapped.write_changed_pages()
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn flush_all(&self) {
        for key in self.mapped.keys() {
            // A full disk loses the pages, as it does on Linux.
            let _ = self.flush(*key);
        }
    }

    pub(crate) fn mapped_file(&self, key: FileKey) -> Option<OwnFile> {
        self.mapped.get(&key).map(|mapped| OwnFile { inode: mapped.inode.clone(), key })
    }

    /// Returns the memory that holds a file. `open_files` lists those of the node that have a descriptor.
    pub(crate) fn map(
        &mut self,
        file: &OwnFile,
        writes: bool,
        open_files: impl FnOnce() -> Vec<FileKey>,
        recorder: &mut Recorder,
    ) -> Result<&SharedMemory, Errno> {
        if !self.mapped.contains_key(&file.key) {
            self.drop_removed_files(&open_files());
            if self.mapped.len() >= MAX_MAPPED_FILES {
                return recorder
                    .exceed(format!("has mapped more than {MAX_MAPPED_FILES} of its files"));
            }
            self.mapped.insert(file.key, MappedFile::new(&file.inode).map_err(errno_of)?);
        }

        let mapped = self.mapped.get_mut(&file.key).expect("the file is mapped");
        if writes {
            file.inode.volume().expect_mapped_writes();
            mapped.is_writable = true;
        }
        Ok(&mapped.memory)
    }

    /// Drops the copies of the files that have no name and no descriptor. Their mappings keep the memory.
    fn drop_removed_files(&mut self, open: &[FileKey]) {
        self.mapped.retain(|key, mapped| {
            open.contains(key) || mapped.inode.status().is_ok_and(|status| status.links > 0)
        });
    }
}
