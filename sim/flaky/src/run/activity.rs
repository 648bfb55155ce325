//! The use of the machine during a part of a run.

use std::time::Duration;

use sim_linux::supervision::{stall::Moments, watch::Usage};

/// A test whose threads all wait for this long has a timer. An fsync takes up to as much.
pub(crate) const MIN_IDLE_TIME: Duration = Duration::from_millis(1);

/// The use that a test has made of the machine, together with its runner and any test beside it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    pub(crate) threads: u64,
    pub(crate) calls: u64,
    pub(crate) waits: u64,
    pub(crate) random_draws: u64,
    /// The time in which all threads have waited for a timer.
    pub(crate) idle: Duration,
    /// Its work, in system calls.
    pub(crate) cost: u64,
}

impl Activity {
    /// Takes the totals of the machine at two times, and the work between them.
    pub(crate) fn between(before: Usage, after: Usage, cost: u64) -> Self {
        Self {
            threads: after.threads - before.threads,
            calls: after.calls - before.calls,
            waits: after.waits - before.waits,
            random_draws: after.random_draws - before.random_draws,
            idle: (after.uptime - before.uptime).saturating_sub(after.busy - before.busy),
            cost,
        }
    }

    pub(crate) fn moments(self) -> Moments {
        Moments {
            after_calls: 0,
            starts: self.threads,
            wake_ups: self.waits,
            calls: self.calls,
            aim: None,
        }
    }
}
