//! A node's clocks.
//!
//! The wall clock has an initial offset, drifts, and can jump in either direction. The monotonic clock only drifts.

use serde::{Deserialize, Serialize};

/// True time at the start of a run without a date, in microseconds since the Unix epoch. It is large enough for clocks that
/// are years behind.
pub const START_US: u64 = 1_700_000_000_000_000;

/// How a node's clocks differ from true time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockSpec {
    /// The wall clock's initial offset from true time, in microseconds. Positive is ahead.
    pub offset_us: i64,
    /// The drift rate, in parts per million. Positive is fast.
    pub drift_ppm: i64,
    /// The wall clock's resolution, in microseconds.
    pub tick_us: u64,
}

impl Default for ClockSpec {
    /// Returns a perfect clock.
    fn default() -> Self {
        Self { offset_us: 0, drift_ppm: 0, tick_us: 1 }
    }
}

/// A node's wall clock and monotonic clock. Every `at` is true time, in microseconds since the run began.
#[derive(Clone, Copy, Debug)]
pub struct NodeClock {
    spec: ClockSpec,
    /// True time at the start of the run, since the Unix epoch.
    start_us: u64,
    jumped_us: i64,
    /// The drifted time of the last boot, from which uptime counts.
    booted: u64,
}

impl NodeClock {
    /// Creates the clocks of a node that boots at the start of the run.
    pub fn new(spec: ClockSpec) -> Self {
        Self::starting_at(START_US, spec)
    }

    pub(crate) fn starting_at(start_us: u64, spec: ClockSpec) -> Self {
        Self { spec, start_us, jumped_us: 0, booted: 0 }
    }

    /// Resets the monotonic clock, as at a start or restart.
    pub fn boot(&mut self, at: u64) {
        self.booted = self.drifted(at);
    }

    /// Steps the wall clock by `by_us` microseconds.
    pub fn jump(&mut self, by_us: i64) {
        self.jumped_us += by_us;
    }

    /// Returns the wall clock's reading at the time `at`, in microseconds since the Unix epoch.
    #[inline]
    pub fn wall_us(&self, at: u64) -> u64 {
        let reading =
            signed(self.start_us + self.drifted(at)) + self.spec.offset_us + self.jumped_us;
        let reading = reading.max(1).unsigned_abs();
        // Every step reads the clock, so avoid the division in the common case.
        match self.spec.tick_us {
            1 => reading,
            tick => reading - reading % tick,
        }
    }

    /// Returns the monotonic clock's reading, in microseconds since the node started.
    #[inline]
    pub fn uptime_us(&self, at: u64) -> u64 {
        self.drifted(at) - self.booted
    }

    #[inline]
    fn drifted(&self, at: u64) -> u64 {
        match self.spec.drift_ppm {
            0 => at,
            ppm => at.saturating_add_signed(signed(at) * ppm / 1_000_000),
        }
    }
}

#[inline]
fn signed(us: u64) -> i64 {
    i64::try_from(us).expect("a run is shorter than the age of the universe")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jump_moves_the_wall_clock_but_not_the_monotonic_clock() {
        let mut clock = NodeClock::new(ClockSpec { offset_us: 5, drift_ppm: 100, tick_us: 1 });
        assert_eq!(clock.wall_us(1_000_000), START_US + 1_000_105);

        clock.jump(-2_000_000);
        assert!(clock.wall_us(1_000_000) < clock.wall_us(0) + 2_000_000);
        assert_eq!(clock.uptime_us(1_000_000), 1_000_100);

        clock.boot(1_000_000);
        assert_eq!(clock.uptime_us(1_000_000), 0);
    }

    #[test]
    fn coarse_clock_reads_multiples_of_its_tick() {
        let clock = NodeClock::new(ClockSpec { tick_us: 10_000, ..ClockSpec::default() });
        assert_eq!(clock.wall_us(19_999), START_US + 10_000);
        assert_eq!(clock.wall_us(20_000), START_US + 20_000);
    }
}
