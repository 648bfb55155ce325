//! The calls that describe files and list directories.

use std::{fs::Metadata, os::unix::fs::MetadataExt as _};

use harness::guest::{InodeKind, InodeStatus};
use libc::*;
use nix::errno::Errno;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    bytes::{c_string, words},
    memory::{Unit, time_bytes},
    namespace::{Entry, Location, Mount, errno_of},
    object::{Description, Device, Object},
    state::{OK, Outcome, SECOND_NS, Supervisor, USER_ID, value},
    system_files::SystemFile,
};

const BLOCK_BYTES: u64 = 4_096;
/// The size that the disk claims to have, in blocks. Some servers stop writing below tens of gigabytes.
const DISK_BLOCKS: u64 = (256 << 30) / BLOCK_BYTES;
/// The devices of the host's files, and of all that is not a file. The node's volumes have the numbers of their mounts.
const HOST_DEVICE: u64 = 3;
const VIRTUAL_DEVICE: u64 = 4;

/// What `stat` reports.
#[derive(Clone, Copy, Default)]
pub(super) struct Status {
    pub(super) device: u64,
    pub(super) number: u64,
    pub(super) links: u64,
    pub(super) mode: mode_t,
    pub(super) owner: u64,
    pub(super) length: u64,
    pub(super) modified_ns: u64,
}

/// Returns an inode number that depends only on the path, because the host's own differ between machines.
fn number_of(path: &str) -> u64 {
    xxh3_64(path.as_bytes()) >> 16
}

impl Status {
    fn own(mount: Mount, status: &InodeStatus) -> Self {
        let kind = match status.kind {
            InodeKind::File => S_IFREG,
            InodeKind::Directory => S_IFDIR,
            InodeKind::Symlink(_) => S_IFLNK,
            InodeKind::Socket => S_IFSOCK,
        };
        Self {
            device: mount as u64,
            // Zero marks an entry that is not in use.
            number: status.number + 1,
            links: status.links,
            mode: kind | status.mode,
            owner: USER_ID,
            length: status.length,
            modified_ns: status.modified_us * 1_000,
        }
    }

    /// Describes a file of the host without what differs between runs, such as the times of a directory.
    fn host(path: &str, metadata: &Metadata) -> Self {
        let status = Self {
            device: HOST_DEVICE,
            number: number_of(path),
            links: 1,
            mode: metadata.mode(),
            ..Self::default()
        };
        if metadata.is_dir() {
            return Self { length: BLOCK_BYTES, ..status };
        }
        Self {
            length: metadata.len(),
            modified_ns: metadata.mtime().max(0) as u64 * SECOND_NS,
            ..status
        }
    }

    fn made_up(number: u64, mode: mode_t, length: usize) -> Self {
        Self {
            device: VIRTUAL_DEVICE,
            number,
            links: 1,
            mode,
            owner: USER_ID,
            length: length as u64,
            modified_ns: 0,
        }
    }

    pub(super) fn kind(self) -> mode_t {
        self.mode & S_IFMT
    }

    /// Formats it as a `stat`, whose three times are all that of the last modification.
    fn bytes(self) -> Vec<u8> {
        let identity = [
            self.device,
            self.number,
            self.links,
            u64::from(self.mode) | self.owner << 32,
            self.owner,
            0,
        ];
        let sizes = [self.length, BLOCK_BYTES, self.length.div_ceil(512)];
        [
            words(&identity),
            words(&sizes),
            time_bytes(self.modified_ns, Unit::Nanoseconds).repeat(3),
            words(&[0; 3]),
        ]
        .concat()
    }

    fn entry(self, name: String) -> Entry {
        // The type of an entry is the top four bits of the mode.
        Entry { name, number: self.number, kind: (self.kind() >> 12) as u8 }
    }
}

impl Supervisor {
    /// Describes a location, without following it.
    pub(super) fn status_at(&mut self, location: &Location) -> Result<Status, Errno> {
        let path = match location {
            Location::Own(own) => {
                let status = own.volume.status(&own.path).map_err(errno_of)?;
                return Ok(Status::own(own.mount, &status));
            }
            Location::Host(path) => {
                return Ok(Status::host(path, &std::fs::symlink_metadata(path).map_err(errno_of)?));
            }
            Location::System(path) => path,
        };

        let made_up = |mode, length| Ok(Status::made_up(number_of(path), mode, length));
        match self.system_file(path).ok_or(Errno::ENOENT)? {
            SystemFile::Text(text) => made_up(S_IFREG | 0o444, text.len()),
            SystemFile::Directory(_) => made_up(S_IFDIR | 0o555, 0),
            SystemFile::Link(target) => made_up(S_IFLNK | 0o777, target.len()),
            SystemFile::Device(_) => made_up(S_IFCHR | 0o666, 0),
            SystemFile::Descriptor(fd) => {
                self.description(fd).and_then(|description| self.status_of(&description))
            }
        }
    }

    pub(super) fn status_of(&mut self, description: &Description) -> Result<Status, Errno> {
        if let Some(file) = description.own_file() {
            return Ok(Status::own(file.key.mount, &file.inode.status().map_err(errno_of)?));
        }

        let made_up = |mode, length| Ok(Status::made_up(description.number, mode, length));
        match &*description.object.borrow() {
            Object::HostFile { file, path } => {
                Ok(Status::host(path, &file.metadata().map_err(errno_of)?))
            }
            Object::Directory(directory) => self.status_at(&directory.location),
            Object::Text(text) => made_up(S_IFREG | 0o444, text.len()),
            Object::Device(Device::Log | Device::Null | Device::Zero | Device::Random) => {
                made_up(S_IFCHR | 0o666, 0)
            }
            Object::Pipe(_) => made_up(S_IFIFO | 0o600, 0),
            Object::Socket(_) => made_up(S_IFSOCK | 0o777, 0),
            _ => made_up(0o600, 0),
        }
    }

    pub(super) fn stat(
        &mut self,
        directory: c_int,
        path: u64,
        address: u64,
        flags: c_int,
    ) -> Outcome {
        let path = if path == 0 { String::new() } else { self.load_path(path)? };
        if path.is_empty() && flags & AT_EMPTY_PATH != 0 {
            return self.fstat(directory, address);
        }

        let location = self.resolve(directory, &path, flags & AT_SYMLINK_NOFOLLOW == 0)?;
        let status = self.status_at(&location)?;
        self.store(address, &status.bytes())
    }

    pub(super) fn fstat(&mut self, fd: c_int, address: u64) -> Outcome {
        let description = self.description(fd)?;
        let status = self.status_of(&description)?;
        self.store(address, &status.bytes())
    }

    pub(super) fn statfs(&mut self, address: u64) -> Outcome {
        let blocks = [EXT4_SUPER_MAGIC as u64, BLOCK_BYTES, DISK_BLOCKS, DISK_BLOCKS, DISK_BLOCKS];
        let inodes = [DISK_BLOCKS, DISK_BLOCKS, 0, 255, BLOCK_BYTES, 0];
        self.store(address, &[words(&blocks), words(&inodes), words(&[0; 4])].concat())
    }

    pub(super) fn access(&mut self, directory: c_int, path: u64, mode: c_int) -> Outcome {
        let location = self.locate(directory, path, true)?;
        let status = self.status_at(&location)?;
        if mode & W_OK != 0 && matches!(location, Location::Host(_)) {
            return Err(Errno::EROFS);
        }
        if mode & X_OK != 0 && status.mode & 0o111 == 0 { Err(Errno::EACCES) } else { OK }
    }

    pub(super) fn read_link(
        &mut self,
        directory: c_int,
        path: u64,
        address: u64,
        capacity: u64,
    ) -> Outcome {
        let location = self.locate(directory, path, false)?;
        self.status_at(&location)?;
        let target = self.link_target(&location).ok_or(Errno::EINVAL)?;

        let bytes = &target.as_bytes()[..target.len().min(capacity as usize)];
        self.store(address, bytes).and(value(bytes.len()))
    }

    pub(super) fn working_directory(&mut self, address: u64, capacity: u64) -> Outcome {
        let path = c_string(&self.process().directory);
        if path.len() as u64 > capacity {
            return Err(Errno::ERANGE);
        }
        self.store(address, &path).and(value(path.len()))
    }

    /// Lists a directory. The order of the host's is by name, and that of the node's own is the seed's choice.
    fn entries_of(&mut self, location: &Location) -> Result<Vec<Entry>, Errno> {
        let own_status = self.status_at(location)?;
        let mut entries = vec![own_status.entry(".".into()), own_status.entry("..".into())];

        let mut names: Vec<String> = match location {
            Location::Own(own) => {
                let listed = own.volume.list(&own.path).map_err(errno_of)?.into_iter();
                entries.extend(
                    listed.map(|(name, status)| Status::own(own.mount, &status).entry(name)),
                );
                return Ok(entries);
            }
            Location::Host(path) => {
                let listed = std::fs::read_dir(path).map_err(errno_of)?.flatten();
                listed.filter_map(|entry| entry.file_name().into_string().ok()).collect()
            }
            Location::System(path) => match self.system_file(path) {
                Some(SystemFile::Directory(names)) => names,
                _ => Vec::new(),
            },
        };

        names.sort();
        let directory = location.absolute();
        for name in names {
            let child =
                self.namespace.location_of(&format!("{}/{name}", directory.trim_end_matches('/')));
            let status = self.status_at(&child).unwrap_or(Status::made_up(1, 0, 0));
            entries.push(status.entry(name));
        }
        Ok(entries)
    }

    /// Handles `getdents64`. The description's offset is the index of the next entry.
    pub(super) fn list(&mut self, fd: c_int, address: u64, capacity: usize) -> Outcome {
        let description = self.description(fd)?;
        let path = self.path_of(fd)?.ok_or(Errno::ENOTDIR)?;

        // A listing of `/proc/self/fd` reads this descriptor too, so it must not be borrowed yet.
        let entries = (description.offset.get() == 0)
            .then(|| self.entries_of(&self.namespace.location_of(&path)))
            .transpose()?;
        let Object::Directory(directory) = &mut *description.object.borrow_mut() else {
            return Err(Errno::ENOTDIR);
        };
        if let Some(entries) = entries {
            directory.entries = entries;
        }

        let mut bytes = Vec::new();
        for entry in directory.entries.iter().skip(description.offset.get() as usize) {
            // A record has 19 bytes of fields, the name with a zero byte, and padding.
            let length = (19 + entry.name.len() + 1).next_multiple_of(8);
            let end = bytes.len() + length;
            if end > capacity {
                // An empty result would mean the end of the directory.
                if bytes.is_empty() {
                    return Err(Errno::EINVAL);
                }
                break;
            }

            let next = description.offset.get() + 1;
            bytes.extend(words(&[entry.number, next]));
            bytes.extend((length as u16).to_le_bytes());
            bytes.push(entry.kind);
            bytes.extend(entry.name.as_bytes());
            bytes.resize(end, 0);
            description.offset.set(next);
        }
        self.store(address, &bytes).and(value(bytes.len()))
    }
}
