//! The state of a host's disk, and its file operations.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    ops::Range,
    sync::Arc,
};

use super::{
    content::{Content, WriteFault},
    damage::{Counts, Damage},
    names::{FileId, Names},
    quota::Quota,
};
use crate::util::sort;

/// A file's contents, and the reference count of its open handles.
#[derive(Debug)]
pub(super) struct Inode {
    pub(super) content: Content,
    handles: Arc<()>,
    /// The length up to which its space is reserved.
    reserved: u64,
}

impl Inode {
    fn allocated_bytes(&self) -> u64 {
        self.reserved.max(self.content.length() as u64)
    }
}

/// The state of a host's disk.
#[derive(Debug)]
pub(super) struct State {
    pub(super) sector_bytes: usize,
    /// Whether a power failure tears no sector, and leaves no gap in what was appended, as on ext4.
    pub(super) has_ordered_appends: bool,
    /// Whether corruption can hit a hole. A volume's sparse files would otherwise draw most of it away from their data.
    pub(super) corrupts_holes: bool,
    pub(super) quota: Quota,
    pub(super) names: Names,
    pub(super) files: BTreeMap<FileId, Inode>,
    next: u64,
    /// The generation of the host's process. Handles from earlier generations are stale.
    pub(super) generation: u64,
    pub(super) capacity_bytes: Option<u64>,
    pub(super) latency_us: u64,
    /// The faults armed for the next write and the next fsync. The numbers are seeds.
    pub(super) next_write: Option<WriteFault>,
    pub(super) next_sync: Option<u64>,
    /// The number of mutations that still succeed before an imminent power failure.
    pub(super) changes_left: Option<u64>,
    pub(super) damage: Vec<Damage>,
    pub(super) counts: Counts,
}

impl State {
    pub(super) fn new(sector_bytes: usize) -> Self {
        Self {
            sector_bytes,
            has_ordered_appends: false,
            corrupts_holes: true,
            quota: Quota::default(),
            names: Names::default(),
            files: BTreeMap::new(),
            next: 0,
            generation: 0,
            capacity_bytes: None,
            latency_us: 0,
            next_write: None,
            next_sync: None,
            changes_left: None,
            damage: Vec::new(),
            counts: Counts::default(),
        }
    }

    /// Returns an independent copy with no open files.
    pub(super) fn copy(&self) -> Self {
        let files = self.files.iter().map(|(id, inode)| {
            (
                *id,
                Inode {
                    content: inode.content.clone(),
                    handles: Arc::default(),
                    reserved: inode.reserved,
                },
            )
        });
        let mut copy = Self {
            files: sort::map(files),
            names: self.names.clone(),
            damage: self.damage.clone(),
            ..*self
        };
        copy.free_unreferenced();
        copy
    }

    /// Counts one mutation, or fails if `changes_left` is used up.
    pub(super) fn count_mutation(&mut self) -> io::Result<()> {
        match &mut self.changes_left {
            Some(0) => Err(io::Error::other("power failure")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    pub(super) fn inode(&mut self, id: FileId) -> &mut Inode {
        self.files.get_mut(&id).expect("an open or linked file exists")
    }

    pub(super) fn content(&mut self, id: FileId) -> &mut Content {
        &mut self.inode(id).content
    }

    /// Returns the reference with which a handle keeps its file alive.
    pub(super) fn hold(&mut self, id: FileId) -> Arc<()> {
        Arc::clone(&self.inode(id).handles)
    }

    /// Frees the files that are not open, and that have no name and cannot regain one.
    pub(super) fn free_unreferenced(&mut self) {
        let referenced = self.names.referenced();
        self.files
            .retain(|id, inode| Arc::strong_count(&inode.handles) > 1 || referenced.contains(id));
    }

    /// Makes all handles stale.
    pub(super) fn invalidate_handles(&mut self) {
        self.generation += 1;
        self.changes_left = None;
        for inode in self.files.values_mut() {
            inode.handles = Arc::default();
        }
        self.free_unreferenced();
    }

    /// Returns the number of sectors that a file occupies: its contents, rounded up, plus one for metadata.
    fn taken_sectors(&self, length: u64) -> u64 {
        1 + length.div_ceil(self.sector_bytes as u64)
    }

    /// Returns the space in use, in bytes. Unlinked files count while they are open or a power failure could restore
    /// them.
    pub(super) fn used_bytes(&mut self) -> u64 {
        self.free_unreferenced();
        let sectors = |inode: &Inode| self.taken_sectors(inode.allocated_bytes());
        self.files.values().map(sectors).sum::<u64>() * self.sector_bytes as u64
    }

    /// Returns the part of the space in use that is neither written nor reserved.
    pub(super) fn hole_bytes(&self) -> u64 {
        let holes = |inode: &Inode| {
            let needed = inode.reserved.max(inode.content.cache().stored_bytes() as u64);
            inode.allocated_bytes().saturating_sub(needed)
        };
        self.files.values().map(holes).sum()
    }

    /// Returns the bytes of a file that count for the quota.
    pub(super) fn stored_bytes(&self, id: FileId) -> u64 {
        self.files[&id].content.cache().stored_bytes() as u64
    }

    /// Returns the number by which a write to a range would raise those.
    pub(super) fn growth(&self, id: FileId, range: &Range<usize>) -> u64 {
        self.files[&id].content.cache().missing_bytes(range) as u64
    }

    /// Returns the number of free sectors.
    fn free_sectors(&mut self) -> u64 {
        let Some(capacity) = self.capacity_bytes else { return u64::MAX };
        capacity.saturating_sub(self.used_bytes()) / self.sector_bytes as u64
    }

    pub(super) fn create(&mut self, name: &str) -> io::Result<FileId> {
        self.names.check_available(name)?;
        self.create_at(name)
    }

    /// Creates a file at a path that the caller has checked.
    pub(super) fn create_at(&mut self, name: &str) -> io::Result<FileId> {
        if self.free_sectors() < self.taken_sectors(0) {
            self.counts.refused += 1;
            return Err(io::ErrorKind::StorageFull.into());
        }

        let id = FileId(self.next);
        self.next += 1;
        self.add_inode(id);
        self.names.link(name, id);
        Ok(id)
    }

    /// Adds an empty inode without a name. Returns false if the id is in use.
    pub(super) fn add_inode(&mut self, id: FileId) -> bool {
        let Entry::Vacant(place) = self.files.entry(id) else { return false };
        let content = Content::new(self.sector_bytes);
        place.insert(Inode { content, handles: Arc::default(), reserved: 0 });
        true
    }

    /// Returns the length that a file can reach with the sectors that it has, and all free ones.
    pub(super) fn max_length(&mut self, id: FileId) -> u64 {
        let allocated = self.inode(id).allocated_bytes().div_ceil(self.sector_bytes as u64);
        allocated.saturating_add(self.free_sectors()).saturating_mul(self.sector_bytes as u64)
    }

    /// Reserves the space for the first `length` bytes of a file.
    pub(super) fn reserve(&mut self, id: FileId, length: u64) -> io::Result<()> {
        if length > self.max_length(id) {
            self.counts.refused += 1;
            return Err(io::ErrorKind::StorageFull.into());
        }

        let inode = self.inode(id);
        inode.reserved = inode.reserved.max(length);
        Ok(())
    }

    /// Resizes a file. A truncation also frees the reserved space beyond it.
    pub(super) fn set_len(&mut self, id: FileId, length: u64) {
        let inode = self.inode(id);
        if length < inode.content.file_length() as u64 {
            inode.reserved = inode.reserved.min(length);
        }
        inode.content.set_len(length as usize);
    }

    /// Writes as much as fits, and fails if that is not everything.
    pub(super) fn write(&mut self, id: FileId, at: u64, bytes: &[u8]) -> io::Result<()> {
        let end = at.checked_add(bytes.len() as u64);
        let offset = end.filter(|end| *end <= self.quota.max_file_bytes);
        let offset = offset.and_then(|_| usize::try_from(at).ok());
        let offset = offset.ok_or(io::ErrorKind::FileTooLarge)?;

        let available =
            usize::try_from(self.max_length(id).saturating_sub(at)).unwrap_or(usize::MAX);
        let fits = &bytes[..bytes.len().min(available)];

        if !fits.is_empty() {
            let fault = self.next_write.take();
            self.content(id).write(offset, fits, fault);
            self.counts.written_bytes += fits.len() as u64;
        }
        if fits.len() < bytes.len() {
            self.counts.refused += 1;
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Reads from offset `at`, and returns the number of bytes read.
    pub(super) fn read(&mut self, id: FileId, at: u64, into: &mut [u8]) -> usize {
        let content = self.content(id);
        let from = usize::try_from(at).unwrap_or(usize::MAX).min(content.file_length());
        let count = into.len().min(content.file_length() - from);
        content.cache().read(from, &mut into[..count]);
        count
    }
}
