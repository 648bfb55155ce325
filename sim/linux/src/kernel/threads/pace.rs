//! The simulated duration of a thread's calls.
//!
//! A loop that waits by polling would need a million calls for each second, so its calls take ever longer. Those of a loop that works
//! until some time take [somewhat longer](Repetition).

use crate::abi::Call;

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

/// The calls of a [`Repetition`] that keep their duration. They cost about 0.2 s of CPU time, and most finite loops end within them.
const FREE_CALLS: u64 = 8_192;
/// After each this many further calls, they take twice as long. So a loop that is just too long loses little.
const BUSY_CALLS_PER_DOUBLING: u64 = 2_048;
/// A call then takes 8 µs, as on a slow machine. Timeouts usually allow ten times what the work needs.
const MAX_BUSY_DOUBLINGS: u32 = 3;
/// The most time that one repetition gains. Tests seldom work for longer on purpose, and a later deadline is more likely a timeout.
const MAX_GAIN_NS: u64 = 2_000_000_000;
/// The gain from which a run reports it, because a timeout may then have been missed.
const NOTABLE_GAIN_NS: u64 = 100_000_000;
/// The number of different calls in a loop. It allows for some threads, each with a few descriptors or futexes.
const MAX_LOOP_CALLS: usize = 48;
/// The number of calls within which a loop that waits for a time reads the clock. A test that only measures its duration does not.
const MAX_CALLS_PER_CLOCK_READ: u64 = 1_024;

/// The latest calls of a busy node, as long as they repeat those of one loop.
///
/// Work that lasts until a timer fires needs a million calls for each second, and looks the same as a finite loop with a timeout. So calls take
/// longer only where that brings a near deadline closer, or a clock that the loop reads, and only by a bounded factor and total.
#[derive(Default)]
pub(super) struct Repetition {
    /// The number, the instruction and the first argument of each different call.
    distinct: Vec<[u64; 3]>,
    calls: u64,
    /// The number of calls at the latest read of the clock.
    clock_read: Option<u64>,
    /// The nanoseconds by which the calls have taken longer.
    gain: u64,
}

impl Repetition {
    pub(super) fn restart(&mut self) {
        self.distinct.clear();
        self.calls = 0;
        self.clock_read = None;
        self.gain = 0;
    }

    pub(super) fn note_clock_read(&mut self) {
        self.clock_read = Some(self.calls);
    }

    pub(super) fn count_call(&mut self, call: &Call) {
        let key = [call.number, call.instruction, call.arguments[0]];
        if !self.distinct.contains(&key) {
            if self.distinct.len() == MAX_LOOP_CALLS {
                self.restart();
            }
            self.distinct.push(key);
        }
        self.calls += 1;
    }

    /// Returns the duration of a call that would otherwise take `duration`, given the time until the node's next deadline.
    pub(super) fn prolong(&mut self, duration: u64, until_deadline: Option<u64>) -> u64 {
        let allowance = MAX_GAIN_NS - self.gain;
        let awaits_time = until_deadline.is_some_and(|rest| rest <= allowance)
            || self.clock_read.is_some_and(|read| self.calls - read <= MAX_CALLS_PER_CLOCK_READ);
        if !awaits_time {
            return duration;
        }

        let steps = self.calls.saturating_sub(FREE_CALLS).div_ceil(BUSY_CALLS_PER_DOUBLING);
        let busy = CALL_NS << steps.min(MAX_BUSY_DOUBLINGS.into());
        let gain = busy.saturating_sub(duration).min(allowance);
        self.gain += gain;
        duration + gain
    }

    pub(super) fn is_notable(&self) -> bool {
        self.gain >= NOTABLE_GAIN_NS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetition_gains_a_bounded_time() {
        let mut repetition = Repetition::default();
        let calls = 1_000_000;
        let mut total = 0;
        for _ in 0..calls {
            repetition.count_call(&Call::default());
            repetition.note_clock_read();
            total += repetition.prolong(CALL_NS, Some(0));
        }
        assert_eq!(total, calls * CALL_NS + MAX_GAIN_NS);
    }
}
