//! The simulated duration of a thread's calls.
//!
//! A loop that waits by polling would need a million calls for each second, so its calls take ever longer.

/// The simulated duration of a call, in nanoseconds.
pub(super) const CALL_NS: u64 = 1_000;
/// After this many calls in a row that only poll, or this many retries, each call takes twice as long.
const POLLS_PER_DOUBLING: u32 = 64;
/// The most doublings for retries, between which a thread may do real work. A call then takes as long as in a slow interpreter.
const MAX_RETRY_DOUBLINGS: u32 = 6;
/// The number of calls without a retry that ends a series of them.
const MAX_CALLS_PER_RETRY: u32 = 32;

/// The signs that a thread polls. A *retry* is a call that fails or finds nothing after a read of the clock, as in a loop that opens
/// a file, tries its lock and closes it until a timeout.
#[derive(Default)]
pub(super) struct Pace {
    /// The number of calls in a row that have only polled, or read a clock.
    idle_calls: u32,
    retries: u32,
    calls_since_retry: u32,
    has_read_clock: bool,
}

impl Pace {
    pub(super) fn note_clock_read(&mut self) {
        self.has_read_clock = true;
    }

    pub(super) fn count_idle_call(&mut self) {
        self.idle_calls = self.idle_calls.saturating_add(1);
    }

    /// Counts a call that has not waited.
    pub(super) fn count_call(&mut self, result: i64, is_poll: bool) {
        if is_poll {
            self.count_idle_call();
        } else {
            self.idle_calls = 0;
        }

        if (is_poll || result < 0) && std::mem::take(&mut self.has_read_clock) {
            self.retries = self.retries.saturating_add(1);
            self.calls_since_retry = 0;
        } else if self.calls_since_retry < MAX_CALLS_PER_RETRY {
            self.calls_since_retry += 1;
        } else {
            self.retries = 0;
        }
    }

    /// Returns how often the duration of its next call is doubled.
    pub(super) fn doublings(&self) -> u32 {
        let for_retries = (self.retries / POLLS_PER_DOUBLING).min(MAX_RETRY_DOUBLINGS);
        for_retries.max(self.idle_calls / POLLS_PER_DOUBLING)
    }

    /// Returns whether it has just polled in a long series, so that others should go first.
    pub(super) fn is_polling(&self) -> bool {
        self.idle_calls >= POLLS_PER_DOUBLING
            || self.retries >= POLLS_PER_DOUBLING && self.calls_since_retry == 0
    }
}
