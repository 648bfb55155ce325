//! The structures of clocks and timers.

use libc::c_int;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::argument::Argument;

pub(crate) const SECOND_NS: u64 = 1_000_000_000;

/// A time or a duration, whose fraction counts units of `UNIT_NS` nanoseconds.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C, packed)]
pub(crate) struct Time<const UNIT_NS: u64> {
    pub(crate) seconds: u64,
    pub(crate) fraction: u64,
}

pub(crate) type Timespec = Time<1>;
pub(crate) type Timeval = Time<1_000>;

impl<const UNIT_NS: u64> Time<UNIT_NS> {
    pub(crate) fn from_nanos(nanos: u64) -> Self {
        Self { seconds: nanos / SECOND_NS, fraction: nanos % SECOND_NS / UNIT_NS }
    }

    pub(crate) fn is_negative(self) -> bool {
        self.seconds.cast_signed() < 0 || self.fraction.cast_signed() < 0
    }

    /// Returns its nanoseconds, up to a cap. That is never reached, and sums of such times do not overflow.
    pub(crate) fn as_nanos(self) -> u64 {
        let fraction = self.fraction.saturating_mul(UNIT_NS);
        self.seconds.saturating_mul(SECOND_NS).saturating_add(fraction).min(u64::MAX / 4)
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
