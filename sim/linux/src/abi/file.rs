//! The structures of files and descriptors.

use libc::c_int;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::{
    argument::{Fd, UserPtr},
    machine::Id,
    time::Timespec,
};

/// A range of the program's memory: an `iovec`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Buffer {
    pub(crate) start: UserPtr,
    pub(crate) length: usize,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Stat {
    pub(crate) device: u64,
    pub(crate) inode: u64,
    pub(crate) links: u64,
    pub(crate) mode: u32,
    pub(crate) user: u32,
    pub(crate) group: u32,
    pub(crate) _padding: u32,
    pub(crate) special_device: u64,
    pub(crate) length: u64,
    pub(crate) block_bytes: u64,
    pub(crate) sectors: u64,
    pub(crate) accessed: Timespec,
    pub(crate) modified: Timespec,
    pub(crate) changed: Timespec,
    pub(crate) _reserved: [u64; 3],
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Statfs {
    pub(crate) magic: i64,
    pub(crate) block_bytes: u64,
    pub(crate) blocks: u64,
    pub(crate) free_blocks: u64,
    pub(crate) available_blocks: u64,
    pub(crate) inodes: u64,
    pub(crate) free_inodes: u64,
    pub(crate) id: u64,
    pub(crate) max_name_bytes: u64,
    pub(crate) fragment_bytes: u64,
    pub(crate) flags: u64,
    pub(crate) _reserved: [u64; 4],
}

/// A `dirent64` without its name.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C, packed)]
pub(crate) struct DirentHeader {
    pub(crate) inode: u64,
    pub(crate) next_offset: u64,
    pub(crate) record_bytes: u16,
    pub(crate) kind: u8,
}

/// The part of a `flock` that the program fills in.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct LockRequest {
    pub(crate) kind: i16,
    pub(crate) whence: i16,
    pub(crate) _padding: u32,
    pub(crate) start: i64,
    pub(crate) length: i64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Flock {
    pub(crate) request: LockRequest,
    pub(crate) owner: Id,
    pub(crate) _padding: u32,
}

/// The events of `poll` have the same values as those of epoll.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct PollFd {
    pub(crate) fd: Fd,
    pub(crate) wanted: u16,
    pub(crate) returned: u16,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C, packed)]
pub(crate) struct EpollEvent {
    pub(crate) events: c_int,
    pub(crate) data: u64,
}
