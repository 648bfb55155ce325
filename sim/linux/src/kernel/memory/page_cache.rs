//! The contents of the node's own files, which reads, writes and mappings must all agree on.
//!
//! A mapped file gets a copy in real memory. The program's stores to that reach the disk model at the next `msync` or
//! fsync, when the process is killed, or after a random delay. There they are dirty, like those of any write.

use std::{collections::BTreeMap, io, ops::Range};

use harness::{Random, guest::Inode};
use nix::errno::Errno;

use super::address_space::Backing;
use crate::{
    abi::{PAGE_BYTES, SECOND_NS},
    kernel::{
        clock::Clock,
        fs::location::{FileKey, OwnFile},
        recorder::Recorder,
    },
    platform::{FileMemory, Session},
    supervision::resources::NO_REMEDY,
};

/// The maximum number of a node's files that are mapped.
const MAX_MAPPED_FILES: usize = 256;
const MAX_WRITE_BACK_DELAY_NS: u64 = 2 * SECOND_NS;
/// The number of bytes that are copied or compared at once.
const CHUNK_BYTES: usize = 256 << 10;

/// The real memory behind the mappings of a file. It holds the file's present contents.
struct MappedFile {
    memory: FileMemory,
    file: OwnFile,
    /// Whether a mapping may have changed the memory, so that the inode lags behind it.
    is_writable: bool,
}

/// Returns the bytes that are in any of some ranges, as ascending ranges of at most [`CHUNK_BYTES`].
fn chunks(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|range| range.start);

    let mut chunks: Vec<Range<u64>> = Vec::new();
    for Range { start, end } in ranges {
        let start = start.max(chunks.last().map_or(0, |last| last.end));
        let starts = (start..end).step_by(CHUNK_BYTES);
        chunks.extend(starts.map(|at| at..end.min(at + CHUNK_BYTES as u64)));
    }
    chunks
}

fn read_chunk(inode: &Inode, chunk: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (chunk.end - chunk.start) as usize];
    let count = inode.read_at(chunk.start, &mut bytes)?;
    bytes.truncate(count);
    Ok(bytes)
}

impl MappedFile {
    fn new(file: &OwnFile, session: &Session) -> io::Result<Self> {
        let inode = &file.inode;
        let memory = FileMemory::new(session, inode.length()?)?;

        // Chunks of zeros stay holes, which take no real memory.
        let zeros = vec![0; CHUNK_BYTES];
        for chunk in chunks(inode.stored_ranges()?) {
            let bytes = read_chunk(inode, &chunk)?;
            if !zeros.starts_with(&bytes) {
                memory.write(chunk.start, &bytes)?;
            }
        }
        Ok(Self { memory, file: file.clone(), is_writable: false })
    }

    fn allow_writes(&mut self) {
        self.file.inode.volume().expect_mapped_writes();
        self.is_writable = true;
    }

    /// Writes the pages in which the memory differs from the inode. A program's stores cause no trap, so only a
    /// comparison finds them. It skips the holes that both have.
    fn write_changed_pages(&self) -> io::Result<()> {
        if !self.is_writable {
            return Ok(());
        }

        for chunk in
            chunks([self.memory.touched_ranges()?, self.file.inode.stored_ranges()?].concat())
        {
            let stored = read_chunk(&self.file.inode, &chunk)?;
            let mut present = vec![0; stored.len()];
            self.memory.read(chunk.start, &mut present)?;

            let page = PAGE_BYTES as usize;
            let pages = present.chunks(page).zip(stored.chunks(page));
            for (at, (new, old)) in (chunk.start..).step_by(page).zip(pages) {
                if new != old {
                    self.file.inode.write_mapped(at, new)?;
                }
            }
        }
        Ok(())
    }

    fn has_name(&self) -> bool {
        self.file.inode.status().is_ok_and(|status| status.links > 0)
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
        writable.map(|(key, _)| *key).filter(|key| key.mount.is_on_disk())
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
        Ok(MappedFile::new(file, &self.session)?.memory)
    }

    /// Passes the pages that the program has changed in a file to the disk model. A full disk loses them.
    pub(crate) fn flush(&self, key: FileKey) {
        if let Some(mapped) = self.mapped.get(&key) {
            let _ = mapped.write_changed_pages();
        }
    }

    /// Flushes the files that may outlive the program. A temporary one without a name, such as a memfd, does not.
    pub(crate) fn flush_all(&self) {
        for (key, mapped) in &self.mapped {
            if key.mount.is_on_disk() || mapped.has_name() {
                self.flush(*key);
            }
        }
    }

    pub(crate) fn mapped_file(&self, key: FileKey) -> Option<OwnFile> {
        self.mapped.get(&key).map(|mapped| mapped.file.clone())
    }

    /// Returns the memory that holds a file.
    pub(crate) fn map(
        &mut self,
        file: &OwnFile,
        recorder: &mut Recorder,
    ) -> Result<&FileMemory, Errno> {
        if !self.mapped.contains_key(&file.key) {
            let path = || file.absolute().unwrap_or_else(|_| "a file without a name".into());
            if self.mapped.len() >= MAX_MAPPED_FILES {
                let what = format!("maps {} and {MAX_MAPPED_FILES} more of its files", path());
                return recorder.exceed(format!("{what}. {NO_REMEDY}"));
            }

            // Only the host can make this fail, and its errors must not reach the program.
            let mapped = MappedFile::new(file, &self.session).or_else(|error| {
                recorder.exceed(format!("cannot map {}, because of the host: {error}", path()))
            })?;
            self.mapped.insert(file.key, mapped);
        }
        Ok(&self.mapped[&file.key].memory)
    }

    /// Notes that a shared mapping may change a file from now on.
    pub(crate) fn allow_writes(&mut self, key: FileKey) {
        if let Some(mapped) = self.mapped.get_mut(&key) {
            mapped.allow_writes();
        }
    }

    pub(crate) fn allows_writes(&self, key: FileKey) -> bool {
        self.mapped.get(&key).is_some_and(|mapped| mapped.is_writable)
    }

    /// Drops the copies that are not needed, given the files that have a descriptor and those with a shared mapping.
    pub(crate) fn evict(&mut self, open: &[FileKey], shared: &[Backing]) {
        // Only its mappings can reach a file without a name or a descriptor, and they keep the memory.
        self.mapped.retain(|key, mapped| open.contains(key) || mapped.has_name());

        if self.mapped.len() >= MAX_MAPPED_FILES {
            let is_unmapped = |key: &FileKey| !shared.contains(&Backing::File(*key));
            for (_, mapped) in self.mapped.extract_if(.., |key, _| is_unmapped(key)) {
                // A full disk loses the pages, as in any flush.
                let _ = mapped.write_changed_pages();
            }
        }
    }
}
