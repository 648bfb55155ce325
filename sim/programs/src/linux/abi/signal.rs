//! The structures of signals.

use libc::{
    CLD_EXITED, CLD_KILLED, SIGCHLD, WEXITSTATUS, WIFEXITED, WTERMSIG, c_int, sighandler_t,
};
use zerocopy::{FromBytes, FromZeros as _, Immutable, IntoBytes};

use super::{
    argument::Fd,
    machine::{Id, USER_ID},
};

pub(crate) const MAX_SIGNAL: c_int = 64;

/// A set of signals, in which signal n has bit n - 1.
#[derive(Clone, Copy, Default, FromBytes, IntoBytes, Immutable)]
#[repr(transparent)]
pub(crate) struct SignalSet(pub(crate) u64);

impl SignalSet {
    pub(crate) fn with(self, number: c_int) -> Self {
        Self(self.0 | 1 << (number - 1))
    }

    pub(crate) fn complement(self) -> Self {
        Self(!self.0)
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn contains(self, number: c_int) -> bool {
        self.intersects(Self::default().with(number))
    }

    pub(crate) fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// The start of the kernel's `sigaction`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct SignalAction {
    pub(crate) handler: sighandler_t,
    pub(crate) flags: c_int,
    pub(crate) _padding: u32,
}

/// A `siginfo_t`. Its status is the exit code or the signal of a child.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct SignalInfo {
    pub(crate) number: c_int,
    pub(crate) error: c_int,
    pub(crate) code: c_int,
    pub(crate) _padding: u32,
    pub(crate) sender: Id,
    pub(crate) user: u32,
    pub(crate) status: c_int,
    pub(crate) _reserved: [u32; 25],
}

impl SignalInfo {
    pub(crate) fn new(number: c_int, code: c_int, sender: Id) -> Self {
        Self { number, code, sender, user: USER_ID, ..Self::new_zeroed() }
    }

    /// Returns the signal with which a parent learns of a child's end, given its wait status.
    pub(crate) fn of_child(child: Id, status: c_int) -> Self {
        if WIFEXITED(status) {
            Self { status: WEXITSTATUS(status), ..Self::new(SIGCHLD, CLD_EXITED, child) }
        } else {
            Self { status: WTERMSIG(status), ..Self::new(SIGCHLD, CLD_KILLED, child) }
        }
    }
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct SignalfdInfo {
    pub(crate) number: c_int,
    pub(crate) error: c_int,
    pub(crate) code: c_int,
    pub(crate) sender: Id,
    pub(crate) user: u32,
    pub(crate) fd: Fd,
    pub(crate) timer: u32,
    pub(crate) band: u32,
    pub(crate) overruns: u32,
    pub(crate) trap: u32,
    pub(crate) status: c_int,
    pub(crate) _reserved: [u32; 21],
}
