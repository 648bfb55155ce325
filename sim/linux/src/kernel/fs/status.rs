//! The status of a file, and the entries of a directory.

use harness::guest::{InodeKind, InodeStatus, InodeTimes, Owner, Volume};
use libc::{
    S_IFDIR, S_IFIFO, S_IFLNK, S_IFMT, S_IFREG, S_IFSOCK, S_IXGRP, S_IXOTH, S_IXUSR, mode_t,
};
use nix::errno::Errno;
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::location::{Mount, OwnFile, OwnPath};
use crate::{
    abi::{AccessFlags, DirentHeader, SECOND_NS, Stat, Timespec, USER_ID, errno_of, path_bytes},
    kernel::credentials::{Capability, Credentials},
    platform::{HostStatus, MODIFIED_SECONDS},
};

pub(crate) const BLOCK_BYTES: u64 = 4_096;
const SECTOR_BYTES: u64 = 512;
/// The devices of the node's volumes, of the host's files, of all that is not a file, and of the first shared volume.
const DATA_DEVICE: u64 = 1;
const TEMPORARY_DEVICE: u64 = 2;
const HOST_DEVICE: u64 = 3;
const VIRTUAL_DEVICE: u64 = 4;
const SHARED_DEVICE: u64 = 5;

/// The owner of the files of a program of the host.
const USER: Owner = (USER_ID, USER_ID);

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
    owner: Owner,
    /// The number of the device that it stands for, or zero.
    special_device: u64,
    length: u64,
    times: InodeTimes,
}

/// Returns an inode number that depends only on the path, because the host's own differ between machines.
pub(crate) fn inode_number_of(path: &str) -> u64 {
    xxh3_64(path.as_bytes()) >> 16
}

/// Returns the times of a file that nothing has touched since a second of the Unix epoch.
pub(super) fn times_at(seconds: u64) -> InodeTimes {
    let mut times = InodeTimes::default();
    times.modify(seconds.saturating_mul(SECOND_NS).cast_signed());
    times.accessed = times.modified;
    times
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
            device: match mount {
                Mount::Data => DATA_DEVICE,
                Mount::Temporary => TEMPORARY_DEVICE,
                Mount::Shared(number) => SHARED_DEVICE + u64::from(number),
            },
            // Zero marks an entry that is not in use.
            number: status.number + 1,
            links: status.links,
            mode: kind | status.mode,
            owner: volume.owner(status).unwrap_or(USER),
            special_device: 0,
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
        Self {
            device: HOST_DEVICE,
            number: inode_number_of(path),
            links: 1,
            mode: status.mode,
            owner: (0, 0),
            special_device: 0,
            length: if is_directory { BLOCK_BYTES } else { status.length },
            times: times_at(status.modified_seconds),
        }
    }

    pub(crate) fn owned_by_user(self) -> Self {
        Self { owner: USER, ..self }
    }

    /// Gives a file that is made up an owner.
    pub(crate) fn or_owned_by(self, owner: Owner) -> Self {
        if self.device == VIRTUAL_DEVICE { Self { owner, ..self } } else { self }
    }

    pub(crate) fn made_up(number: u64, mode: mode_t, length: usize) -> Self {
        Self {
            device: VIRTUAL_DEVICE,
            number,
            links: 1,
            mode,
            owner: USER,
            special_device: 0,
            length: length as u64,
            times: times_at(MODIFIED_SECONDS),
        }
    }

    pub(crate) fn of_device(self, special_device: u64) -> Self {
        Self { special_device, ..self }
    }

    /// Describes a file that has no type, such as an eventfd.
    pub(crate) fn anonymous(number: u64) -> Self {
        Self::made_up(number, 0o600, 0)
    }

    pub(crate) fn id(self) -> InodeId {
        InodeId { device: self.device, number: self.number }
    }

    pub(crate) fn number(self) -> u64 {
        self.number
    }

    pub(crate) fn kind(self) -> mode_t {
        self.mode & S_IFMT
    }

    pub(crate) fn length(self) -> u64 {
        self.length
    }

    pub(crate) fn owner(self) -> Owner {
        self.owner
    }

    /// Returns whether its mode has all of some bits.
    pub(crate) fn has_bits(self, bits: mode_t) -> bool {
        self.mode & bits == bits
    }

    /// Returns whether a thread counts as its owner. Every thread does for a file of the host, and for one that is made up.
    pub(crate) fn is_owned_by(self, credentials: &Credentials) -> bool {
        self.owner.0 == credentials.user.file_system
            || [HOST_DEVICE, VIRTUAL_DEVICE].contains(&self.device)
    }

    pub(crate) fn check_access(
        self,
        wanted: AccessFlags,
        credentials: &Credentials,
    ) -> Result<(), Errno> {
        let bits = if self.is_owned_by(credentials) {
            self.mode >> 6
        } else if credentials.is_in_group(self.owner.1) {
            self.mode >> 3
        } else {
            self.mode
        };
        let mut allowed = AccessFlags::from_bits_truncate(bits.cast_signed());

        // Even root executes only a file that someone may.
        if credentials.has(Capability::DacOverride) {
            let is_executable = self.mode & (S_IXUSR | S_IXGRP | S_IXOTH) != 0;
            allowed = AccessFlags::all();
            allowed.set(AccessFlags::X_OK, is_executable || self.kind() == S_IFDIR);
        }
        if allowed.contains(wanted) { Ok(()) } else { Err(Errno::EACCES) }
    }

    pub(crate) fn to_stat(self) -> Stat {
        Stat {
            device: self.device,
            inode: self.number,
            links: self.links,
            mode: self.mode,
            user: self.owner.0,
            group: self.owner.1,
            special_device: self.special_device,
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
