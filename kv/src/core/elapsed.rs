//! Time that moves on while the wall clock is behind it, as it is after the clocks have been set back.
//!
//! A hybrid clock never goes back. If it only counted until the wall clock had caught up, all versions of that period
//! would have the same time: a later write could lose to an earlier one, and nothing would age. So the latest time that
//! is known to have passed is carried forward on the monotonic clock. It runs at seven eighths of real time, so the
//! wall clock catches up, and an age that it measures is never too high.

use crate::core::{
    env::Clock,
    time::{Micros, Timestamp},
};

/// The clock loses one part in this many of the elapsed time. An error of one hour thus lasts for eight.
pub(super) const SLOWDOWN: u64 = 8;

/// A lower bound on the time, which advances with the monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ElapsedClock {
    /// The reading at an uptime of zero, in microseconds since the Unix epoch.
    origin: u64,
}

impl ElapsedClock {
    /// Takes note that `time` had passed at this uptime.
    #[inline]
    pub(super) fn observe(&mut self, time: Timestamp, uptime: Micros) {
        self.origin = self.origin.max(time.micros().saturating_sub(slowed(uptime)));
    }

    /// Returns how far this clock is ahead of the wall clock.
    #[inline]
    pub(super) fn lead(self, env: &impl Clock) -> Micros {
        // A clock that has observed nothing does not run.
        let reading = if self.origin == 0 { 0 } else { self.origin + slowed(env.uptime()) };
        Micros(reading.saturating_sub(env.now().micros()))
    }
}

#[inline]
fn slowed(uptime: Micros) -> u64 {
    uptime.0 - uptime.0 / SLOWDOWN
}
