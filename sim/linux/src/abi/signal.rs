//! The structures of signals.

use std::mem::offset_of;

use libc::{
    CLD_CONTINUED, CLD_EXITED, CLD_KILLED, CLD_STOPPED, SI_QUEUE, SI_TIMER, SIG_DFL, SIG_IGN,
    SIGCHLD, SIGCONT, SIGKILL, SIGSTOP, WEXITSTATUS, WIFEXITED, WIFSTOPPED, WSTOPSIG, WTERMSIG,
    c_int, sighandler_t,
};
use zerocopy::{FromBytes, FromZeros as _, Immutable, IntoBytes};

use super::{
    argument::Fd,
    flags::{CloneFlags, SaFlags},
    machine::{Id, USER_ID},
};

/// The first real-time signal, as the kernel counts them, and the last.
pub(crate) const FIRST_REALTIME_SIGNAL: c_int = 32;
pub(crate) const MAX_SIGNAL: c_int = 64;
/// The flag that `libc` hides, because only the C library sets it.
pub(crate) const SA_RESTORER: c_int = 0x0400_0000;
/// The offset of the mask in the context that a handler gets.
pub(crate) const SAVED_MASK_OFFSET: u64 = offset_of!(libc::ucontext_t, uc_sigmask) as u64;
/// The wait status of a process that SIGCONT has continued.
pub(crate) const CONTINUED_STATUS: c_int = 0xffff;

/// A set of signals, in which signal n has bit n - 1.
#[derive(Clone, Copy, Default, FromBytes, IntoBytes, Immutable)]
#[repr(transparent)]
pub(crate) struct SignalSet(pub(crate) u64);

impl SignalSet {
    pub(crate) fn with(self, number: c_int) -> Self {
        Self(self.0 | 1 << (number - 1))
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Returns it without the signals that cannot be blocked.
    pub(crate) fn blockable(self) -> Self {
        self.without(Self::default().with(SIGKILL).with(SIGSTOP))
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

/// The kernel's `sigaction`. All zeros are the default action.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct SignalAction {
    pub(crate) handler: sighandler_t,
    pub(crate) flags: c_int,
    pub(crate) _padding: u32,
    pub(crate) restorer: u64,
    pub(crate) mask: SignalSet,
}

impl SignalAction {
    pub(crate) fn has_handler(&self) -> bool {
        ![SIG_DFL, SIG_IGN].contains(&self.handler)
    }

    pub(crate) fn has_flag(&self, flag: SaFlags) -> bool {
        SaFlags::from_bits_retain(self.flags).contains(flag)
    }
}

/// The start of a `sigevent`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C, packed)]
pub(crate) struct SignalEvent {
    pub(crate) value: u64,
    pub(crate) number: c_int,
    pub(crate) notification: c_int,
    pub(crate) thread: Id,
}

/// A `siginfo_t`. Its value is the one that the sender has passed, or the exit code or the signal of a child.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct SignalInfo {
    pub(crate) number: c_int,
    pub(crate) error: c_int,
    pub(crate) code: c_int,
    pub(crate) _padding: u32,
    pub(crate) sender: Id,
    pub(crate) user: u32,
    pub(crate) value: u64,
    pub(crate) _reserved: [u64; 12],
}

impl SignalInfo {
    pub(crate) fn new(number: c_int, code: c_int, sender: Id) -> Self {
        Self { number, code, sender, user: USER_ID, ..Self::new_zeroed() }
    }

    /// Returns the signal of a POSIX timer, whose id and overruns take the places of the sender and its user.
    pub(crate) fn of_timer(id: c_int, event: &SignalEvent, overruns: u32) -> Self {
        Self {
            user: overruns,
            value: event.value,
            ..Self::new(event.number, SI_TIMER, id.cast_unsigned())
        }
    }

    /// Returns the signal with which a parent learns that a child has ended, stopped or continued, given its wait status.
    pub(crate) fn of_child(child: Id, status: c_int) -> Self {
        let (code, value) = match status {
            CONTINUED_STATUS => (CLD_CONTINUED, SIGCONT),
            _ if WIFSTOPPED(status) => (CLD_STOPPED, WSTOPSIG(status)),
            _ if WIFEXITED(status) => (CLD_EXITED, WEXITSTATUS(status)),
            _ => (CLD_KILLED, WTERMSIG(status)),
        };
        Self { value: value as u64, ..Self::new(SIGCHLD, code, child) }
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
    pub(crate) integer: c_int,
    pub(crate) pointer: u64,
    pub(crate) _reserved: [u64; 9],
}

impl From<SignalInfo> for SignalfdInfo {
    fn from(info: SignalInfo) -> Self {
        let SignalInfo { number, code, sender, user, value, .. } = info;
        let common = Self { number, code, ..Self::new_zeroed() };
        let queued = Self { integer: value as c_int, pointer: value, ..common };

        match code {
            SI_TIMER => Self { timer: sender, overruns: user, ..queued },
            SI_QUEUE => Self { sender, user, ..queued },
            _ => Self { sender, user, status: value as c_int, ..common },
        }
    }
}

impl CloneFlags {
    /// Returns the signal that the parent gets when the child ends. A number beyond the signals stands for none.
    pub(crate) fn exit_signal(self) -> Option<c_int> {
        Some(self.bits() & libc::CSIGNAL).filter(|number| (1..=MAX_SIGNAL).contains(number))
    }
}
