//! The status of a file, and the entries of a directory.

use harness::guest::{InodeKind, InodeStatus, InodeTimes, Volume};
use libc::{S_IFDIR, S_IFIFO, S_IFLNK, S_IFMT, S_IFREG, S_IFSOCK, mode_t};
use nix::errno::Errno;
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::namespace::{Mount, OwnFile, OwnPath};
use crate::linux::{
    abi::{AccessFlags, DirentHeader, SECOND_NS, Stat, Timespec, USER_ID, errno_of, path_bytes},
    platform::HostStatus,
};

pub(crate) const BLOCK_BYTES: u64 = 4_096;
const SECTOR_BYTES: u64 = 512;
/// The devices of the host's files, and of all that is not a file. The node's volumes have the numbers of their mounts.
const HOST_DEVICE: u64 = 3;
const VIRTUAL_DEVICE: u64 = 4;

/// The identity of any file, including those of the host.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct InodeId {
    device: u64,
    number: u64,
}

#[derive(Clone, Copy)]
pub(crate) struct Status {
    device: u64,
    number: u64,
    links: u64,
    mode: mode_t,
    owner: u32,
    length: u64,
    times: InodeTimes,
}

/// Returns an inode number that depends only on the path, because the host's own differ between machines.
pub(crate) fn inode_number_of(path: &str) -> u64 {
    xxh3_64(path.as_bytes()) >> 16
}

impl Status {
    pub(crate) fn own(mount: Mount, volume: &Volume, status: &InodeStatus) -> Self {
        let kind = match status.kind {
            InodeKind::File if volume.is_fifo(status) => S_IFIFO,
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
            length: match &status.kind {
                InodeKind::Directory => BLOCK_BYTES,
                InodeKind::Symlink(target) => path_bytes(target).len() as u64,
                InodeKind::File | InodeKind::Socket => status.length,
            },
            times: volume.times(status),
        }
    }

    pub(crate) fn at(path: &OwnPath) -> Result<Self, Errno> {
        Ok(Self::own(path.mount, &path.volume, &path.volume.status(&path.path).map_err(errno_of)?))
    }

    pub(crate) fn of(file: &OwnFile) -> Result<Self, Errno> {
        Ok(Self::own(file.key.mount, file.inode.volume(), &file.inode.status().map_err(errno_of)?))
    }

    /// Describes a file of the host without what differs between runs, such as the length of a directory.
    pub(crate) fn host(path: &str, status: &HostStatus) -> Self {
        let is_directory = status.mode & S_IFMT == S_IFDIR;
        let mut times = InodeTimes::default();
        times.modify(status.modified_seconds.saturating_mul(SECOND_NS).cast_signed());
        times.accessed = times.modified;

        Self {
            device: HOST_DEVICE,
            number: inode_number_of(path),
            links: 1,
            mode: status.mode,
            owner: 0,
            length: if is_directory { BLOCK_BYTES } else { status.length },
            times,
        }
    }

    pub(crate) fn owned_by_user(self) -> Self {
        Self { owner: USER_ID, ..self }
    }

    pub(crate) fn made_up(number: u64, mode: mode_t, length: usize) -> Self {
        Self {
            device: VIRTUAL_DEVICE,
            number,
            links: 1,
            mode,
            owner: USER_ID,
            length: length as u64,
            times: InodeTimes::default(),
        }
    }

    /// Describes a file that has no type, such as an eventfd.
    pub(crate) fn anonymous(number: u64) -> Self {
        Self::made_up(number, 0o600, 0)
    }

    pub(crate) fn id(self) -> InodeId {
        InodeId { device: self.device, number: self.number }
    }

    pub(crate) fn kind(self) -> mode_t {
        self.mode & S_IFMT
    }

    pub(crate) fn length(self) -> u64 {
        self.length
    }

    /// Checks the permissions of the owner, as whom a program counts for every file.
    pub(crate) fn check_access(self, wanted: AccessFlags) -> Result<(), Errno> {
        let allowed = AccessFlags::from_bits_truncate((self.mode >> 6).cast_signed());
        if allowed.contains(wanted) { Ok(()) } else { Err(Errno::EACCES) }
    }

    /// Requires a directory in which names may be looked up.
    pub(crate) fn check_searchable(self) -> Result<(), Errno> {
        if self.kind() == S_IFDIR {
            self.check_access(AccessFlags::X_OK)
        } else {
            Err(Errno::ENOTDIR)
        }
    }

    pub(crate) fn to_stat(self) -> Stat {
        Stat {
            device: self.device,
            inode: self.number,
            links: self.links,
            mode: self.mode,
            user: self.owner,
            group: self.owner,
            length: self.length,
            block_bytes: BLOCK_BYTES,
            sectors: self.length.div_ceil(SECTOR_BYTES),
            accessed: Timespec::from_signed_nanos(self.times.accessed),
            modified: Timespec::from_signed_nanos(self.times.modified),
            changed: Timespec::from_signed_nanos(self.times.changed),
            ..Stat::new_zeroed()
        }
    }

    pub(crate) fn entry(self, name: String) -> Entry {
        // The type of an entry is the top four bits of the mode.
        Entry { name, number: self.number, kind: (self.kind() >> 12) as u8 }
    }
}

/// An entry of a directory.
pub(crate) struct Entry {
    name: String,
    number: u64,
    kind: u8,
}

impl Entry {
    /// Formats it as a `dirent64`: a header, the name with a zero byte, and padding.
    pub(crate) fn record(&self, next_offset: u64) -> Vec<u8> {
        let name = path_bytes(&self.name);
        let length = (size_of::<DirentHeader>() + name.len() + 1).next_multiple_of(8);
        let header = DirentHeader {
            inode: self.number,
            next_offset,
            record_bytes: length as u16,
            kind: self.kind,
        };

        let mut record = [header.as_bytes(), &name].concat();
        record.resize(length, 0);
        record
    }
}
