//! Mappings of files, and shared memory.
//!
//! A mapped file of the node's own gets a copy in real memory. What the program writes there reaches the disk model at the next
//! `msync` or fsync, or when the process is killed. A power failure loses it until then.

use std::{
    fs::File,
    os::{fd::AsRawFd as _, unix::fs::FileExt as _},
};

use libc::*;
use nix::{
    errno::Errno,
    sys::memfd::{MFdFlags, memfd_create},
};

use super::{
    bytes::c_string,
    launch::{MAX_DATA_BYTES, REAL_DESCRIPTOR},
    namespace::{FileKey, Mount, OwnFile, errno_of},
    object::{Description, Device, MappedFile, Object},
    state::{Backing, OK, Outcome, Reply, SharedRange, Supervisor, value},
    tracee::{PAGE_BYTES, SCRATCH},
};

/// The maximum number of a node's files that are mapped.
const MAX_MAPPED_FILES: usize = 256;
/// The number of bytes that are copied or compared at once.
const CHUNK_BYTES: usize = 256 << 10;

impl Supervisor {
    /// Handles every `mmap` that is not private and anonymous.
    pub(super) fn map(
        &mut self,
        [address, length, access, flags, fd, offset]: [u64; 6],
    ) -> Outcome {
        // A mapping of `/dev/zero` is an anonymous one.
        let is_shared = flags as c_int & MAP_SHARED != 0;
        let description = if flags as c_int & MAP_ANONYMOUS == 0 {
            Some(self.description(fd as c_int)?)
        } else {
            None
        };
        let file =
            description.filter(|it| !matches!(*it.object.borrow(), Object::Device(Device::Zero)));

        let mut flags = flags & !((MAP_LOCKED | MAP_POPULATE) as u64);

        let backing = if let Some(description) = file {
            let backing =
                self.open_for_mapping(&description, is_shared && access as c_int != PROT_READ)?;
            // The dynamic loader makes most mappings, and needs no further stop for them.
            if !is_shared && fd == REAL_DESCRIPTOR {
                return Ok(Reply::Pass);
            }
            backing
        } else if length > MAX_DATA_BYTES || flags as c_int & MAP_HUGETLB != 0 {
            return Err(Errno::ENOMEM);
        } else {
            flags |= MAP_ANONYMOUS as u64;
            Some(Backing::Anonymous(self.next_number()))
        };

        // An anonymous mapping ignores the descriptor.
        let start = self
            .real_call(SYS_mmap, &[address, length, access, flags, REAL_DESCRIPTOR, offset])?
            as u64;

        // The new mapping replaces the shared ranges that it covers entirely.
        let addresses = start..start + length;
        let shared = &mut self.process().shared;
        shared.retain(|range| {
            !addresses.contains(&range.addresses.start) || range.addresses.end > addresses.end
        });
        shared.extend(backing.filter(|_| is_shared).map(|backing| SharedRange {
            addresses,
            backing,
            offset,
        }));
        Ok(Reply::Value(start as i64))
    }

    /// Makes a file the process's [`REAL_DESCRIPTOR`]. Returns its identity if it is one of the node's own, whose copy
    /// the process opens through our descriptor in `/proc`.
    fn open_for_mapping(
        &mut self,
        description: &Description,
        writes: bool,
    ) -> Result<Option<Backing>, Errno> {
        if !description.is_readable() || writes && !description.is_writable() {
            return Err(Errno::EACCES);
        }

        let mut backing = None;
        let path = match &*description.object.borrow() {
            Object::HostFile { path, .. } => path.clone(),
            Object::File(file) => {
                backing = Some(Backing::File(file.key));
                // The number of a descriptor of ours is used again for other files.
                self.process().real_file = None;
                format!("/proc/{}/fd/{}", std::process::id(), self.mirror(file, writes)?)
            }
            _ => return Err(Errno::ENODEV),
        };

        // The loader maps one library several times in a row, so the file stays open. After the close, the real
        // descriptor is the lowest that is free, and `open` returns it.
        if self.process().real_file.take().is_none_or(|open| open != path) {
            let _ = self.real_call(SYS_close, &[REAL_DESCRIPTOR]);
            self.tracee().write(SCRATCH, &c_string(&path))?;
            self.real_call(SYS_open, &[SCRATCH, if writes { O_RDWR } else { O_RDONLY } as u64])?;
        }
        self.process().real_file = Some(path);
        Ok(backing)
    }

    /// Returns our descriptor of the memory that holds a file.
    fn mirror(&mut self, file: &OwnFile, writes: bool) -> Result<c_int, Errno> {
        if !self.mapped.contains_key(&file.key) {
            self.drop_removed_files();
            if self.mapped.len() >= MAX_MAPPED_FILES {
                return self
                    .exceed(format!("has mapped more than {MAX_MAPPED_FILES} of its files"));
            }

            let memory = copy_to_memory(file).map_err(errno_of)?;
            self.mapped.insert(
                file.key,
                MappedFile { memory, inode: file.inode.clone(), is_writable: false },
            );
        }

        if writes {
            file.inode.volume().expect_mapped_writes();
        }

        let mapped = self.mapped.get_mut(&file.key).expect("the file is mapped");
        mapped.is_writable |= writes;
        Ok(mapped.memory.as_raw_fd())
    }

    /// Drops the copies of the files that have no name and no descriptor. Their mappings keep the memory.
    fn drop_removed_files(&mut self) {
        let descriptors = self.processes.values().flat_map(|process| process.descriptors.values());
        let open: Vec<FileKey> =
            descriptors.filter_map(|it| Some(it.description.own_file()?.key)).collect();
        self.mapped.retain(|key, mapped| {
            open.contains(key) || mapped.inode.status().is_ok_and(|status| status.links > 0)
        });
    }

    /// Passes the pages that the program has changed in a file's memory to the disk model.
    pub(super) fn flush_mapping(&mut self, key: FileKey) -> Result<(), Errno> {
        let Some(mapped) =
            self.mapped.get(&key).filter(|mapped| mapped.is_writable && key.mount == Mount::Data)
        else {
            return Ok(());
        };
        let flushed = write_changed_pages(mapped);
        self.changed(flushed)
    }

    /// Does what the kernel does with the mappings of a process that has ended.
    pub(crate) fn flush_mappings(&mut self) {
        for key in Vec::from_iter(self.mapped.keys().copied()) {
            // A full disk loses the pages, as it does on Linux.
            let _ = self.flush_mapping(key);
        }
    }

    /// Handles `msync`. It flushes the entire file, and waits for the disk only with `MS_SYNC`.
    pub(super) fn sync_mapping(&mut self, address: u64, flags: c_int) -> Outcome {
        let range =
            self.process().shared.iter().rev().find(|range| range.addresses.contains(&address));
        let Some(Backing::File(key)) = range.map(|range| range.backing) else { return OK };
        let Some(inode) = self.mapped.get(&key).map(|mapped| mapped.inode.clone()) else {
            return OK;
        };

        if flags & MS_SYNC == 0 {
            self.flush_mapping(key).and(OK)
        } else {
            self.sync_file(&OwnFile { inode, key }, 0)
        }
    }

    /// Creates a System V segment. Keys are ignored, so only the process that attaches it and its children share it.
    pub(super) fn create_segment(&mut self, length: u64, flags: c_int) -> Outcome {
        if flags & IPC_CREAT == 0 && length == 0 {
            return Err(Errno::ENOENT);
        }
        let id = self.next_number();
        self.segments.insert(id, length);
        value(id)
    }

    pub(super) fn attach_segment(&mut self, id: u64) -> Outcome {
        // A length of zero marks a segment that has been attached.
        let length = std::mem::take(self.segments.get_mut(&id).ok_or(Errno::EINVAL)?);
        if length == 0 {
            return self.refuse("a second attachment of a System V segment", Errno::EINVAL);
        }

        let access = PROT_READ | PROT_WRITE;
        let flags = MAP_SHARED | MAP_ANONYMOUS;
        self.map([0, length, access as u64, flags as u64, 0, 0])
    }

    pub(super) fn control_segment(&mut self, id: u64, command: c_int, address: u64) -> Outcome {
        match command {
            IPC_RMID => self.segments.remove(&id).ok_or(Errno::EINVAL).and(OK),
            IPC_STAT if self.segments.contains_key(&id) => {
                self.store(address, &[0; size_of::<shmid_ds>()])
            }
            _ => Err(Errno::EINVAL),
        }
    }
}

fn copy_to_memory(file: &OwnFile) -> std::io::Result<File> {
    let memory = File::from(memfd_create("mapped", MFdFlags::MFD_CLOEXEC)?);
    let length = file.inode.length()?;
    memory.set_len(length)?;

    // Chunks of zeros stay holes, which take no real memory.
    let zeros = vec![0; CHUNK_BYTES];
    let mut chunk = zeros.clone();
    for at in (0..length).step_by(CHUNK_BYTES) {
        let count = file.inode.read_at(at, &mut chunk)?;
        if chunk[..count] != zeros[..count] {
            memory.write_all_at(&chunk[..count], at)?;
        }
    }
    Ok(memory)
}

/// Writes the pages in which the memory differs from the inode. A program's stores cause no trap, so only a comparison
/// finds them.
fn write_changed_pages(mapped: &MappedFile) -> std::io::Result<()> {
    let mut stored = vec![0; CHUNK_BYTES];
    let mut present = vec![0; CHUNK_BYTES];
    for start in (0..mapped.inode.length()?).step_by(CHUNK_BYTES) {
        let count = mapped.inode.read_at(start, &mut stored)?;
        mapped.memory.read_exact_at(&mut present[..count], start)?;

        let page = PAGE_BYTES as usize;
        let pages = present[..count].chunks(page).zip(stored[..count].chunks(page));
        for (at, (new, old)) in (start..).step_by(page).zip(pages) {
            if new != old {
                mapped.inode.write_mapped(at, new)?;
            }
        }
    }
    Ok(())
}
