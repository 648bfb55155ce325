//! The code that runs while no test does: that of imports, of shared fixtures, and of the runner itself.
//!
//! Most of its calls are the runner's, so a delay at any of them would rarely meet the user's code. But a delay needs a timer to have
//! an effect. So it goes to the calls just before one of the places at which the first run has waited.

use std::time::Duration;

use harness::Random;
use sim_linux::supervision::stall::Moments;

use super::activity::{Activity, MIN_IDLE_TIME};

/// The number of waits that are noted.
const MAX_WAITS: usize = 16;
/// A delay begins up to 2 to the power of these calls before a wait. The runtime of Go makes dozens of calls at the start of a sleep.
const LEAD_EXPONENTS: std::ops::RangeInclusive<u32> = 3..=7;
/// A wait within this many calls of the previous one is the same.
const MIN_CALLS_BETWEEN_WAITS: u64 = 256;

/// One period without a test.
#[derive(Clone, Debug, Default)]
pub(crate) struct SetUp {
    activity: Activity,
    /// For each time that all threads have waited for a timer, the number of calls before.
    waits: Vec<u64>,
    /// The idle time at the latest of those.
    noted_idle: Duration,
}

impl SetUp {
    /// Takes its activity up to the end of a step, and the number of its calls before that step.
    pub(crate) fn follow(&mut self, calls: u64, activity: Activity) {
        self.activity = activity;
        if activity.idle <= self.noted_idle + MIN_IDLE_TIME {
            return;
        }

        self.noted_idle = activity.idle;
        let is_new = self.waits.last().is_none_or(|last| calls > last + MIN_CALLS_BETWEEN_WAITS);
        if is_new && self.waits.len() < MAX_WAITS {
            self.waits.push(calls);
        }
    }

    /// Returns whether it starts a thread, or waits for a timer.
    pub(crate) fn is_concurrent(&self) -> bool {
        self.activity.threads > 0 || !self.waits.is_empty()
    }

    /// Draws the moments among which its delay begins.
    pub(crate) fn moments(&self, seed: u64) -> Moments {
        let all = self.activity.moments();
        if self.waits.is_empty() {
            return all;
        }

        let mut random = Random::new(seed, "set-up");
        let wait = self.waits[random.random_range(0..self.waits.len() as u64) as usize];
        let calls = 1 << random.random_range(LEAD_EXPONENTS);
        let after_calls = wait.saturating_sub(calls);
        Moments {
            after_calls,
            starts: all.starts.min(1),
            wake_ups: all.wake_ups.min(4),
            calls,
            aim: None,
        }
    }
}
