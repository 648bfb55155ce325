//! The random choices of drawn stalls.
//!
//! A race needs a stall within its window, which may come early or late in a thread's life. So the nth new point that a thread passes
//! in a module stalls it with a chance in proportion to 1/n. A point that has been passed k times before counts as 1/(k + 1) of a new
//! one. That spreads the stalls over places and not over time, and a hundred equal threads get few more than one.
//!
//! The counts start again in each *epoch*, which begins with a new thread or after many calls. Spent breakpoints are then replaced.

use std::collections::BTreeMap;

use crate::linux::{abi::Call, kernel::threads::choices::Choices};

/// The chance of a stall after a call is one in this many at the first passes of its instruction, and never below one in the second number.
const MIN_CALL_ODDS: u64 = 24;
const MAX_CALL_ODDS: u64 = 200;
const MAX_CALL_INSTRUCTIONS: usize = 4_096;
/// The shortest stall after a call, and the number of times that it may double.
const MIN_CALL_STALL_US: u64 = 250;
const CALL_DOUBLINGS: u64 = 9;

/// The shortest stall at an instruction outlasts the slack of a timer, and the longest several of Go's time slices.
const MIN_STALL_US: u64 = 125;
const DOUBLINGS: u64 = 9;
/// The total of a thread's stalls at instructions in one epoch, beyond which they are the shortest. Tests have timeouts.
const STALLED_US_PER_EPOCH: u64 = 150_000;

/// The fewest points that a seed arms in one group of a module. It may double that three times.
const MIN_POINTS: u64 = 256;
/// The maximum number of doublings of the passes after which a breakpoint is spent.
const MAX_LIMIT_DOUBLINGS: u32 = 6;

/// A new thread begins an epoch while the passes of breakpoints are below this number, plus one for every few calls.
const FREE_PASSES: u64 = 4_000;
const CALLS_PER_PASS: u64 = 4;
/// An epoch ends after this many calls, but not before it has had several for each pass of a breakpoint. That bounds their cost.
const CALLS_PER_EPOCH: u64 = 2_000;
const EPOCH_CALLS_PER_PASS: u64 = 10;

/// What one thread has had in the present epoch.
#[derive(Default)]
pub(crate) struct Share {
    epoch: u64,
    /// The number of new points that it has passed, by the key of their code.
    novelty: BTreeMap<u64, f64>,
    stalled_us: u64,
}

pub(crate) struct Odds {
    choices: Choices,
    /// The factor of the chance of a stall.
    rate: f64,
    /// The number of points that it arms in one group of a module.
    pub(crate) points: usize,
    /// Whether it arms the runtime's code too.
    pub(crate) has_runtime: bool,
    /// Whether a point that has stalled one thread stalls all that follow, so that several are in one window.
    pub(crate) has_queues: bool,
    /// Whether a command's threads also stall after calls. A server's always do.
    pub(crate) has_call_stalls: bool,

    /// The passes of each call, by its instruction and its stack pointer.
    call_passes: BTreeMap<[u64; 2], u64>,
    pub(crate) epoch: u64,
    total: Cost,
    before_epoch: Cost,
}

#[derive(Clone, Copy, Default)]
struct Cost {
    calls: u64,
    passes: u64,
}

impl Odds {
    pub(crate) fn new(seed: u64) -> Self {
        let mut choices = Choices::new(!seed);
        Self {
            rate: 0.5 * f64::from(1 << choices.draw_below(4)),
            points: (MIN_POINTS << choices.draw_below(4)) as usize,
            has_runtime: choices.draw_below(4) == 0,
            has_queues: choices.draw_below(4) == 0,
            has_call_stalls: choices.draw_below(2) == 0,
            choices,
            call_passes: BTreeMap::new(),
            epoch: 1,
            total: Cost::default(),
            before_epoch: Cost::default(),
        }
    }

    pub(crate) fn draw_index(&mut self, count: usize) -> usize {
        self.choices.draw_below(count as u64) as usize
    }

    fn begin_epoch(&mut self) {
        self.epoch += 1;
        self.before_epoch = self.total;
    }

    pub(crate) fn count_thread(&mut self) {
        if self.total.passes <= FREE_PASSES + self.total.calls / CALLS_PER_PASS {
            self.begin_epoch();
        }
    }

    pub(crate) fn count_call(&mut self) {
        self.total.calls += 1;
        let passes = self.total.passes - self.before_epoch.passes;
        if self.total.calls - self.before_epoch.calls >= CALLS_PER_EPOCH.max(passes * EPOCH_CALLS_PER_PASS) {
            self.begin_epoch();
        }
    }

    /// Counts the pass of a breakpoint, or a single step, which costs about as much.
    pub(crate) fn count_passes(&mut self, passes: u64) {
        self.total.passes += passes;
    }

    /// Draws the length of a stall after a call, if there is one. Short ones are the most common.
    pub(crate) fn draw_after_call(&mut self, call: &Call) -> Option<u64> {
        if self.call_passes.len() == MAX_CALL_INSTRUCTIONS {
            self.call_passes.clear();
        }
        let passes = self.call_passes.entry([call.instruction, call.stack]).or_default();
        *passes += 1;

        if self.choices.draw_below((*passes).clamp(MIN_CALL_ODDS, MAX_CALL_ODDS)) != 0 {
            return None;
        }
        let [first, second] = [(); 2].map(|()| self.choices.draw_below(CALL_DOUBLINGS + 1));
        Some(MIN_CALL_STALL_US << first.min(second))
    }

    /// Draws the number of passes after which a breakpoint is spent. Each doubling of it has half the chance.
    pub(crate) fn draw_pass_limit(&mut self) -> u64 {
        1 << self.choices.draw_below(u64::MAX).trailing_zeros().min(MAX_LIMIT_DOUBLINGS)
    }

    /// Draws the length of a stall at an instruction, if there is one. `code` is the key of its module, and `weight` is one for a new point.
    pub(crate) fn draw_at_instruction(&mut self, share: &mut Share, code: u64, weight: f64) -> Option<u64> {
        const RESOLUTION: u64 = 1 << 32;

        if share.epoch != self.epoch {
            *share = Share { epoch: self.epoch, ..Share::default() };
        }
        let novelty = share.novelty.entry(code).or_default();
        let chance = self.rate * weight / (*novelty + 2.0 * self.rate);
        *novelty += weight;

        let is_drawn = (self.choices.draw_below(RESOLUTION) as f64) < chance * RESOLUTION as f64;
        is_drawn.then(|| share.take(MIN_STALL_US << self.choices.draw_below(DOUBLINGS + 1)))
    }
}

impl Share {
    /// Returns the part of a stall that the thread can still have.
    pub(crate) fn take(&mut self, length_us: u64) -> u64 {
        let length_us = length_us.min(STALLED_US_PER_EPOCH.saturating_sub(self.stalled_us)).max(MIN_STALL_US);
        self.stalled_us += length_us;
        length_us
    }
}
