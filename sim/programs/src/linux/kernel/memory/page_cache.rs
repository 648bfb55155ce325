//! The contents of the node's own files, which reads, writes and mappings must all agree on.
//!
//! A mapped file gets a copy in real memory. The program's stores to that reach the disk model at the next `msync` or
//! fsync, when the process is killed, or after a random delay. There they are dirty, like those of any write.

use std::{collections::BTreeMap, io, ops::Range};

use harness::{Random, guest::Inode};
use nix::errno::Errno;

use super::address_space::Backing;
use crate::linux::{
    abi::{PAGE_BYTES, SECOND_NS, errno_of},
    kernel::{
        clock::Clock,
        fs::namespace::{FileKey, Mount, OwnFile},
        recorder::Recorder,
    },
    platform::{FileMemory, Session},
};

/// The maximum number of a node's files that are mapped.
const MAX_MAPPED_FILES: usize = 256;
const MAX_WRITE_BACK_DELAY_NS: u64 = 2 * SECOND_NS;
/// The number of bytes that are copied or compared at once.
const CHUNK_BYTES: usize = 256 << 10;

/// The real memory behind the mappings of a file. It holds the file's present contents.
struct MappedFile {
    memory: FileMemory,
    inode: Inode,
    /// Whether a mapping may have changed the memory, so that the inode lags behind it.
    is_writable: bool,
}

impl MappedFile {
    fn new(inode: &Inode, session: &Session) -> io::Result<Self> {
        let length = inode.length()?;
        let memory = FileMemory::new(session, length)?;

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
        if !self.is_writable {
            return Ok(());
        }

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

pub(crate) struct PageCache {
    mapped: BTreeMap<FileKey, MappedFile>,
    session: Session,
    random: Random,
    /// The uptime at which the changed pages next go to the disk model.
    write_back_at: Option<u64>,
}

impl PageCache {
    pub(crate) fn new(seed: u64, session: Session) -> Self {
        Self {
            session,
            mapped: BTreeMap::new(),
            random: Random::new(seed, "write-back"),
            write_back_at: None,
        }
    }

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

    /// Makes a file durable, or only the pages of a range.
    pub(crate) fn sync(&self, file: &OwnFile, range: Option<&Range<u64>>) -> io::Result<()> {
        self.mapped.get(&file.key).map_or(Ok(()), MappedFile::write_changed_pages)?;

        match range {
            Some(range) => file.inode.sync_range(
                range.start / PAGE_BYTES * PAGE_BYTES..range.end.next_multiple_of(PAGE_BYTES),
            ),
            None => file.inode.sync(),
        }
    }

    /// Returns the files on the disk that the program may change through a mapping.
    fn writable_on_disk(&self) -> impl Iterator<Item = FileKey> {
        let writable = self.mapped.iter().filter(|(_, mapped)| mapped.is_writable);
        writable.map(|(key, _)| *key).filter(|key| key.mount == Mount::Data)
    }

    /// Notes that the program runs, and so may change its mappings.
    pub(crate) fn schedule_write_back(&mut self, clock: &mut Clock) {
        if self.write_back_at.is_none() && self.writable_on_disk().next().is_some() {
            let delay = self.random.random_range(1..=MAX_WRITE_BACK_DELAY_NS);
            self.write_back_at = Some(clock.wake_at(clock.now() + delay));
        }
    }

    pub(crate) fn write_back_if_due(&mut self, clock: &mut Clock) {
        if self.write_back_at.take_if(|at| *at <= clock.now()).is_some() {
            for key in self.writable_on_disk() {
                self.flush(key);
            }
        }
        self.write_back_at = self.write_back_at.map(|at| clock.wake_at(at));
    }

    /// Returns a copy of a file in real memory.
    pub(crate) fn copy(&self, file: &OwnFile) -> io::Result<FileMemory> {
        self.flush(file.key);
        Ok(MappedFile::new(&file.inode, &self.session)?.memory)
    }

    /// Passes the pages that the program has changed in a file to the disk model. A full disk loses them.
    pub(crate) fn flush(&self, key: FileKey) {
        if let Some(mapped) = self.mapped.get(&key) {
            let _ = mapped.write_changed_pages();
        }
    }

    pub(crate) fn flush_all(&self) {
        for key in self.mapped.keys() {
            self.flush(*key);
        }
    }

    pub(crate) fn mapped_file(&self, key: FileKey) -> Option<OwnFile> {
        self.mapped.get(&key).map(|mapped| OwnFile { inode: mapped.inode.clone(), key })
    }

    /// Returns the memory that holds a file.
    pub(crate) fn map(
        &mut self,
        file: &OwnFile,
        writes: bool,

        recorder: &mut Recorder,
    ) -> Result<&FileMemory, Errno> {
        if !self.mapped.contains_key(&file.key) {
            if self.mapped.len() >= MAX_MAPPED_FILES {
                return recorder
                    .exceed(format!("has mapped more than {MAX_MAPPED_FILES} of its files"));
            }
            self.mapped
                .insert(file.key, MappedFile::new(&file.inode, &self.session).map_err(errno_of)?);
        }

        let mapped = self.mapped.get_mut(&file.key).expect("the file is mapped");
        if writes {
            file.inode.volume().expect_mapped_writes();
            mapped.is_writable = true;
        }
        Ok(&mapped.memory)
    }

    /// Drops the copies that are not needed, given the files that have a descriptor and those with a shared mapping.
    pub(crate) fn evict(&mut self, open: &[FileKey], shared: &[Backing]) {
        // Only its mappings can reach a file without a name or a descriptor, and they keep the memory.
        self.mapped.retain(|key, mapped| {
            open.contains(key) || mapped.inode.status().is_ok_and(|status| status.links > 0)
        });

        if self.mapped.len() >= MAX_MAPPED_FILES {
            self.flush_all();
            self.mapped.retain(|key, _| shared.contains(&Backing::File(*key)));
        }
    }
}
