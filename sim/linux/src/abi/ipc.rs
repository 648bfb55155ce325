//! The structures of System V's shared memory and semaphores.

use libc::{c_int, mode_t};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::machine::Id;

/// An `ipc_perm`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct IpcOwner {
    pub(crate) key: c_int,
    pub(crate) users_and_groups: [u32; 4],
    pub(crate) mode: mode_t,
    pub(crate) _reserved: [u64; 3],
}

impl IpcOwner {
    pub(crate) fn new(key: c_int, mode: mode_t, (user, group): (u32, u32)) -> Self {
        Self { key, users_and_groups: [user, group, user, group], mode, _reserved: [0; 3] }
    }
}

/// A `shmid_ds`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct SegmentStatus {
    pub(crate) owner: IpcOwner,
    pub(crate) length: u64,
    pub(crate) times: [u64; 3],
    pub(crate) creator: Id,
    pub(crate) last_user: Id,
    pub(crate) attachments: u64,
    pub(crate) _reserved: [u64; 2],
}

/// A `semid_ds`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct SemaphoreStatus {
    pub(crate) owner: IpcOwner,
    pub(crate) operation_time: u64,
    pub(crate) _padding: u64,
    pub(crate) change_time: [u64; 2],
    pub(crate) count: usize,
    pub(crate) _reserved: [u64; 2],
}

/// A `sembuf`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct SemaphoreOperation {
    pub(crate) index: u16,
    pub(crate) change: i16,
    pub(crate) flags: i16,
}

impl SemaphoreOperation {
    pub(crate) fn has_flag(self, flag: c_int) -> bool {
        c_int::from(self.flags) & flag != 0
    }
}
