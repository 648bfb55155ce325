//! The sets of flags that calls take. Each keeps the bits that it has no name for.

use libc::{
    CLONE_CHILD_CLEARTID, CLONE_CHILD_SETTID, CLONE_FILES, CLONE_FS, CLONE_NEWCGROUP, CLONE_NEWIPC,
    CLONE_NEWNET, CLONE_NEWNS, CLONE_NEWPID, CLONE_NEWUSER, CLONE_NEWUTS, CLONE_PARENT,
    CLONE_PARENT_SETTID, CLONE_PIDFD, CLONE_SIGHAND, CLONE_THREAD, CLONE_UNTRACED, CLONE_VFORK,
    CLONE_VM, SIGCHLD, c_int,
};
pub(crate) use nix::{
    fcntl::{AtFlags, FallocateFlags, OFlag, RenameFlags},
    sys::{
        epoll::EpollFlags,
        eventfd::EfdFlags,
        memfd::MFdFlags,
        mman::{MapFlags, MsFlags, ProtFlags},
        signal::SaFlags,
        socket::MsgFlags,
        wait::WaitPidFlag,
    },
    unistd::AccessFlags,
};

use super::argument::Argument;

bitflags::bitflags! {
    /// The flags of `clone`. Those of `nix` omit the ones on thread ids.
    #[derive(Clone, Copy, Hash)]
    pub(crate) struct CloneFlags: c_int {
        /// The lowest byte is the signal that the parent gets when the child ends.
        const SIGNALS_PARENT = SIGCHLD;
        const VM = CLONE_VM;
        const THREAD = CLONE_THREAD;
        /// The descriptors, the working directory and the actions of signals.
        const SHARED_STATE = CLONE_FILES | CLONE_FS | CLONE_SIGHAND;
        const PARENT = CLONE_PARENT;
        const VFORK = CLONE_VFORK;
        const PARENT_SETTID = CLONE_PARENT_SETTID;
        const CHILD_SETTID = CLONE_CHILD_SETTID;
        const CHILD_CLEARTID = CLONE_CHILD_CLEARTID;
        const PIDFD = CLONE_PIDFD;
        const UNTRACED = CLONE_UNTRACED;
        const NAMESPACES = CLONE_NEWNS | CLONE_NEWUSER | CLONE_NEWPID | CLONE_NEWNET
            | CLONE_NEWIPC | CLONE_NEWUTS | CLONE_NEWCGROUP;
    }
}

macro_rules! flag_arguments {
    ($($flags:ty),+) => {$(
        impl Argument for $flags {
            fn from_register(register: u64) -> Self {
                Self::from_bits_retain(Argument::from_register(register))
            }
        }
    )+};
}
flag_arguments!(AccessFlags, AtFlags, FallocateFlags, MFdFlags, OFlag, RenameFlags);
flag_arguments!(CloneFlags, EfdFlags, MapFlags, MsFlags, MsgFlags, ProtFlags, WaitPidFlag);

/// Returns whether the access mode of `open` allows writes.
pub(crate) fn allows_writes(flags: OFlag) -> bool {
    flags & OFlag::O_ACCMODE != OFlag::O_RDONLY
}
