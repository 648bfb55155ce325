//! The limits of an exploration. Its threads cannot be stopped, so one that exceeds a limit ends the process.

use std::time::Duration;

use sim::watchdog::{RUNAWAY, resident_bytes};
use sim_engine::{low_level::text, util::watchdog::StallTimer};

/// The time within which some thread must reach another state.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A model may have this many times its expected states, and a million more, so that a changed one is still counted.
const MAX_GROWTH: usize = 10;
const SPARE_STATES: usize = 1_000_000;
/// The memory for each state, and for the rest of the process, in bytes.
const BYTES_PER_STATE: u64 = 8 << 10;
const BASE_BYTES: u64 = 1 << 30;

/// The watchdog of one exploration.
pub(crate) struct Watchdog {
    model: &'static str,
    expected_states: usize,
    initial_memory: u64,
    /// The timer on the number of generated states.
    stall: StallTimer<usize>,
}

impl Watchdog {
    pub(crate) fn new(model: &'static str, expected_states: usize) -> Self {
        let initial_memory = resident_bytes().unwrap_or(0);
        Self { model, expected_states, initial_memory, stall: StallTimer::default() }
    }

    /// Waits for `interval`, and exits with 1 if the exploration has exceeded a limit.
    pub(crate) fn wait(&mut self, interval: Duration, generated: usize, distinct: usize) {
        let growth = resident_bytes().unwrap_or(0).saturating_sub(self.initial_memory);
        if let Some(what) = self.poll(interval, generated, distinct, growth) {
            text::print_stderr(&format!("FAILED {RUNAWAY}: the model {} {what}", self.model));
            std::process::exit(1);
        }
        std::thread::sleep(interval);
    }

    /// Describes the limit that is exceeded, if any. `growth` is the memory taken since the start, in bytes.
    fn poll(
        &mut self,
        interval: Duration,
        generated: usize,
        distinct: usize,
        growth: u64,
    ) -> Option<String> {
        let expected = self.expected_states;
        let max_states = MAX_GROWTH * expected + SPARE_STATES;
        let max_bytes = BASE_BYTES + BYTES_PER_STATE * distinct as u64;

        if self.stall.poll(generated, interval) >= STALL_TIMEOUT {
            Some(format!(
                "has reached no state for {STALL_TIMEOUT:?}; look for an endless loop in a step"
            ))
        } else if expected > 0 && distinct > max_states {
            Some(format!(
                "has over {distinct} states instead of {expected}; look for state that grows without end"
            ))
        } else if growth > max_bytes {
            Some(format!("takes {} MiB for {distinct} states; look for a leak", growth >> 20))
        } else {
            None
        }
    }
}
