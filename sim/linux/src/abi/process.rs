//! The structures that describe processes and the machine.

use libc::pid_t;
use zerocopy::{FromBytes, FromZeros as _, Immutable, IntoBytes};

use super::{argument::Argument, machine::Id, time::Timeval};

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Rlimit {
    pub(crate) soft: u64,
    pub(crate) hard: u64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Rusage {
    pub(crate) user_time: Timeval,
    pub(crate) system_time: Timeval,
    pub(crate) counters: [u64; 14],
}

/// The CPU times of `times`, in ticks.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Tms {
    pub(crate) user: u64,
    pub(crate) system: u64,
    pub(crate) children_user: u64,
    pub(crate) children_system: u64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Sysinfo {
    pub(crate) uptime_seconds: u64,
    pub(crate) loads: [u64; 3],
    pub(crate) memory: u64,
    pub(crate) free_memory: u64,
    pub(crate) shared_memory: u64,
    pub(crate) buffer_memory: u64,
    pub(crate) swap: u64,
    pub(crate) free_swap: u64,
    pub(crate) processes: u16,
    pub(crate) _padding: [u16; 3],
    pub(crate) high_memory: u64,
    pub(crate) free_high_memory: u64,
    pub(crate) unit_bytes: u32,
    pub(crate) _reserved: u32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Utsname {
    pub(crate) system: [u8; 65],
    pub(crate) node: [u8; 65],
    pub(crate) release: [u8; 65],
    pub(crate) version: [u8; 65],
    pub(crate) machine: [u8; 65],
    pub(crate) domain: [u8; 65],
}

/// The set of the capabilities that the simulated kernel knows. The last is `CAP_CHECKPOINT_RESTORE`.
pub(crate) const ALL_CAPABILITIES: u64 = (1 << 41) - 1;

/// The first argument of `capget` and `capset`.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct CapabilityHeader {
    pub(crate) version: u32,
    pub(crate) thread: pid_t,
}

/// 32 of the capabilities of a thread.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Capabilities {
    pub(crate) effective: u32,
    pub(crate) permitted: u32,
    pub(crate) inheritable: u32,
}

/// An entry of the auxiliary vector.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct AuxiliaryEntry {
    pub(crate) kind: u64,
    pub(crate) value: u64,
}

/// The processes that the first argument of `kill` or `wait4` names.
#[derive(Clone, Copy)]
pub(crate) enum Selection {
    /// All but the caller.
    Others,
    OwnGroup,
    Group(Id),
    Process(Id),
}

impl From<pid_t> for Selection {
    fn from(id: pid_t) -> Self {
        match id {
            -1 => Self::Others,
            0 => Self::OwnGroup,
            ..-1 => Self::Group(id.unsigned_abs()),
            1.. => Self::Process(id.unsigned_abs()),
        }
    }
}

impl Argument for Selection {
    fn from_register(register: u64) -> Self {
        pid_t::from_register(register).into()
    }
}

impl Rusage {
    /// Returns the usage of a process or a thread with this CPU time, in nanoseconds.
    pub(crate) fn of(cpu_time: u64) -> Self {
        Self { user_time: Timeval::from_nanos(cpu_time), ..Self::new_zeroed() }
    }
}

/// The list of the robust mutexes that a thread holds. Each entry points to the next, and the last one back here.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct RobustList {
    pub(crate) first: u64,
    pub(crate) futex_offset: i64,
    pub(crate) pending: u64,
}
