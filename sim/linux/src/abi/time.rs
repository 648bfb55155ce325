//! The structures of clocks and timers.

use libc::{
    CLOCK_BOOTTIME, CLOCK_MONOTONIC, CLOCK_MONOTONIC_COARSE, CLOCK_MONOTONIC_RAW,
    CLOCK_PROCESS_CPUTIME_ID, CLOCK_REALTIME, CLOCK_REALTIME_COARSE, CLOCK_TAI,
    CLOCK_THREAD_CPUTIME_ID, c_int, clockid_t,
};
use nix::errno::Errno;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::{argument::Argument, machine::Id};

pub(crate) const SECOND_NS: u64 = 1_000_000_000;
/// The unit of `times`, and of the times in `/proc`.
pub(crate) const CLOCK_TICK_NS: u64 = SECOND_NS / 100;

/// A time or a duration, whose fraction counts units of `UNIT_NS` nanoseconds.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C, packed)]
pub(crate) struct Time<const UNIT_NS: u64> {
    pub(crate) seconds: i64,
    pub(crate) fraction: i64,
}

pub(crate) type Timespec = Time<1>;
pub(crate) type Timeval = Time<1_000>;

impl<const UNIT_NS: u64> Time<UNIT_NS> {
    const SECOND: i64 = SECOND_NS.cast_signed();
    const UNIT: i64 = UNIT_NS.cast_signed();

    pub(crate) fn from_nanos(nanos: u64) -> Self {
        Self::from_signed_nanos(nanos.try_into().unwrap_or(i64::MAX))
    }

    pub(crate) fn from_signed_nanos(nanos: i64) -> Self {
        Self {
            seconds: nanos.div_euclid(Self::SECOND),
            fraction: nanos.rem_euclid(Self::SECOND) / Self::UNIT,
        }
    }

    pub(crate) fn is_negative(self) -> bool {
        self.seconds < 0 || self.fraction < 0
    }

    /// Returns whether its fraction is within a second.
    pub(crate) fn is_normalized(self) -> bool {
        (0..Self::SECOND / Self::UNIT).contains(&{ self.fraction })
    }

    pub(crate) fn as_signed_nanos(self) -> i64 {
        self.seconds
            .saturating_mul(Self::SECOND)
            .saturating_add(self.fraction.saturating_mul(Self::UNIT))
    }

    /// Returns its nanoseconds, up to a cap. That is never reached, and sums of such times do not overflow.
    pub(crate) fn as_nanos(self) -> u64 {
        self.as_signed_nanos().cast_unsigned().min(u64::MAX / 4)
    }
}

/// The period of a timer, and the time until it expires.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C, packed)]
pub(crate) struct TimerSetting<const UNIT_NS: u64> {
    pub(crate) period: Time<UNIT_NS>,
    pub(crate) delay: Time<UNIT_NS>,
}

pub(crate) type Itimerspec = TimerSetting<1>;
pub(crate) type Itimerval = TimerSetting<1_000>;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Timezone {
    pub(crate) minutes_west: i32,
    pub(crate) daylight_saving: i32,
}

/// The timeout of `poll` and `epoll_wait`, in nanoseconds. Its register has milliseconds, or is negative for none.
pub(crate) struct PollTimeout(pub(crate) Option<u64>);

impl Argument for PollTimeout {
    fn from_register(register: u64) -> Self {
        Self(u64::try_from(register as c_int).ok().map(|millis| millis * 1_000_000))
    }
}

/// The clock that a `clockid_t` names. An id of zero stands for the caller.
#[derive(Clone, Copy)]
pub(crate) enum ClockKind {
    Wall,
    Monotonic,
    ProcessTime(Id),
    ThreadTime(Id),
}

impl ClockKind {
    pub(crate) fn of(clock: clockid_t) -> Result<Self, Errno> {
        /// A negative clock has the complement of an id, followed by this bit and two more.
        const PER_THREAD: clockid_t = 0b100;
        let id = (!clock >> 3).cast_unsigned();

        match clock {
            CLOCK_REALTIME | CLOCK_REALTIME_COARSE | CLOCK_TAI => Ok(Self::Wall),
            CLOCK_MONOTONIC | CLOCK_MONOTONIC_RAW | CLOCK_MONOTONIC_COARSE | CLOCK_BOOTTIME => {
                Ok(Self::Monotonic)
            }
            CLOCK_PROCESS_CPUTIME_ID => Ok(Self::ProcessTime(0)),
            CLOCK_THREAD_CPUTIME_ID => Ok(Self::ThreadTime(0)),
            ..0 if clock & PER_THREAD != 0 => Ok(Self::ThreadTime(id)),
            ..0 => Ok(Self::ProcessTime(id)),
            _ => Err(Errno::EINVAL),
        }
    }
}
