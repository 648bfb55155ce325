//! The random choices of drawn stalls.
//!
//! A race needs a stall within its window, which may come early or late in a thread's life. So the nth new point that a thread passes
//! in a module stalls it with a chance in proportion to 1/n. A point that has been passed k times before counts as 1/(k + 1) of a new
//! one. That spreads the stalls over places and not over time, and a hundred equal threads get few more than one.
//!
//! Half of the seeds are *dense* instead: each pass has about the same chance, of a short stall. The threads then interleave finely and to their
//! ends, as a race needs that takes several switches, or a late round of a loop.
//!
//! In some seeds the threads march in *formation*: each stalls where the first to get there has. Equal threads then stay abreast, so that
//! they are in a window together. In those seeds and some others, a thread that starts others does not stall.
//!
//! The counts start again in each *epoch*, which begins with a new thread or after many calls. Spent breakpoints are then replaced.

use std::collections::BTreeMap;

use crate::linux::{abi::Call, code::PointKind, kernel::threads::choices::Choices};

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
const MIN_QUIET_STALL_US: u64 = 16_000;
/// The total of a thread's stalls at instructions in one epoch, beyond which they are the shortest. Tests have timeouts.
const STALLED_US_PER_EPOCH: u64 = 150_000;

/// A group with at most this many points is armed entirely.
pub(super) const SMALL_GROUP: usize = 512;
/// A seed arms a sixteenth of a larger group, and may double that three times. The cost is in the pages, of which a huge one has many.
const MIN_SHARE_DIVISOR: usize = 16;
const MAX_DENSITY: u64 = 3;
const MAX_LARGE_GROUP: usize = 50_000;
const MIN_POINTS_OF_HUGE_GROUP: usize = 384;
/// The runtime's code gets this fraction of that.
const RUNTIME_DIVISOR: usize = 8;
/// The maximum number of doublings of the passes after which a breakpoint is spent.
const MAX_LIMIT_DOUBLINGS: u32 = 5;

/// A new thread begins an epoch while the passes of breakpoints are below this number, plus one for every few calls.
const FREE_PASSES: u64 = 10_000;
const CALLS_PER_PASS: u64 = 4;
/// An epoch ends after this many calls, but not before it has had several for each pass of a breakpoint. That bounds their cost.
const CALLS_PER_EPOCH: u64 = 2_000;
const EPOCH_CALLS_PER_PASS: u64 = 10;

/// An interpreter's lock changes hands once a waiter has timed out, in CPython after 5 ms.
const DISPATCH_STALL_US: u64 = 8_000;
const HANDOVER_DOUBLINGS: u64 = 4;
/// The first operations of an interpreted thread are its library's, and must not take all the stalls.
const DISPATCH_HEAD_START: f64 = 40.0;
/// The number of steps after a return to generated code is below a power of two, from 16 to 256.
const MIN_STEP_DOUBLINGS: u64 = 4;
const STEP_DOUBLINGS: u64 = 4;

/// The shortest stall of a dense seed, and its doublings.
const MIN_DENSE_STALL_US: u64 = 16;
const DENSE_DOUBLINGS: u64 = 7;
/// The number of new points after which the chance of a dense seed has halved.
const DENSE_NOVELTY: f64 = 100.0;
/// An interpreter has several operations for each place at which its lock can change hands.
const DENSE_DISPATCH_DIVISOR: f64 = 8.0;

const MAX_FORMATION_ENTRIES: usize = 1 << 16;

/// Returns the longest stall at a point of this kind, in nanoseconds. One in which no other thread could run has no effect.
pub(crate) fn max_stall_ns(kind: PointKind) -> u64 {
    match kind {
        PointKind::Dispatch => DISPATCH_STALL_US * 1_000,
        PointKind::Plain | PointKind::Atomic => (MIN_STALL_US << DOUBLINGS) * 1_000,
    }
}

/// A thread's pass of a breakpoint.
pub(crate) struct Pass {
    pub(crate) address: u64,
    /// The number of the pass for this thread.
    pub(crate) number: u64,
    /// How much it counts, which is one for a new place.
    pub(crate) weight: f64,
    /// The key of its group and its module, and its kind. A return to generated code has none.
    pub(crate) code: u64,
    pub(crate) kind: Option<PointKind>,
    /// The task that the thread runs, which counts as a thread of its own.
    pub(crate) goroutine: Option<u64>,
}

#[derive(Clone, Copy)]
pub(crate) struct Draw {
    pub(crate) length_us: u64,
    /// In generated code, the number of instructions that come first.
    pub(crate) steps: u64,
}

/// What one thread has had in the present epoch.
#[derive(Default)]
pub(crate) struct Share {
    epoch: u64,
    /// The number of new points that it has passed, by the key of their code and by goroutine.
    novelty: BTreeMap<(u64, Option<u64>), f64>,
    stalled_us: u64,
    /// The latest epoch in which it has started a thread.
    pub(crate) parent_epoch: u64,
}

pub(crate) struct Odds {
    choices: Choices,
    /// The factor of the chance of a stall.
    rate: f64,
    /// In a dense seed, the chance of a stall at each pass.
    dense_chance: Option<f64>,
    /// The number of doublings of the points that it arms.
    density: u64,
    /// Whether it arms the runtime's code too.
    pub(crate) has_runtime: bool,
    /// Whether a process with an interpreter or with generated code stalls only there. Its other code is a runtime's.
    pub(crate) prefers_managed_code: bool,
    spares_parents: bool,
    /// Whether no other thread stalls during a long stall, so that any number of them overtake that one.
    has_quiet_stalls: bool,
    /// The uptime until which no thread stalls.
    quiet_until: u64,
    /// In a formation, what the first thread has drawn, by the address and the number of its pass.
    formation: Option<BTreeMap<[u64; 2], Option<Draw>>>,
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
        let is_dense = choices.draw_below(2) == 0;
        let order = choices.draw_below(4);
        Self {
            rate: 0.5 * f64::from(1 << choices.draw_below(4)),
            dense_chance: is_dense.then(|| 0.5 / f64::from(1 << choices.draw_below(3))),
            density: choices.draw_below(MAX_DENSITY + 1),
            has_runtime: choices.draw_below(3) == 0 && !is_dense,
            prefers_managed_code: choices.draw_below(4) != 0,
            spares_parents: order == 0 || order == 1 && !is_dense,
            has_quiet_stalls: order % 2 == 1,
            quiet_until: 0,
            formation: (order == 0).then(BTreeMap::new),
            has_call_stalls: choices.draw_below(2) == 0 && !is_dense,
            choices,
            call_passes: BTreeMap::new(),
            epoch: 1,
            total: Cost::default(),
            before_epoch: Cost::default(),
        }
    }

    /// Creates the odds of a sample from which one instruction is chosen: a large one, of a program's own compiled code.
    pub(crate) fn of_choice(seed: u32) -> Self {
        Self {
            density: MAX_DENSITY,
            dense_chance: None,
            has_runtime: false,
            prefers_managed_code: false,
            ..Self::new(seed.into())
        }
    }

    pub(crate) fn draw_index(&mut self, count: usize) -> usize {
        self.choices.draw_below(count as u64) as usize
    }

    /// Returns the number of points that it arms in a group of this size.
    pub(super) fn sample_size(&self, points: usize, is_runtime: bool) -> usize {
        let least = if points > MAX_LARGE_GROUP {
            MIN_POINTS_OF_HUGE_GROUP
        } else {
            points / MIN_SHARE_DIVISOR
        };
        let size = (least << self.density).max(SMALL_GROUP).min(points);
        if !is_runtime {
            return size;
        }
        if self.has_runtime { (size / RUNTIME_DIVISOR).max(points.min(SMALL_GROUP / 2)) } else { 0 }
    }

    pub(crate) fn begin_epoch(&mut self) {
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
        if self.total.calls - self.before_epoch.calls
            >= CALLS_PER_EPOCH.max(passes * EPOCH_CALLS_PER_PASS)
        {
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

    /// Draws the length of a stall that keeps a thread behind the others, which it has let take an interpreter's lock.
    pub(crate) fn draw_after_handover(&mut self, now: u64) -> u64 {
        let length_us = DISPATCH_STALL_US << (1 + self.choices.draw_below(HANDOVER_DOUBLINGS));
        if !self.is_dense() && self.choices.draw_below(3) > 0 {
            self.quiet_until = now + length_us * 1_000;
        }
        length_us
    }

    /// Returns whether a thread gets no stall at an instruction in this epoch.
    pub(crate) fn spares(&self, share: &Share) -> bool {
        self.spares_parents && share.parent_epoch == self.epoch
    }

    pub(crate) fn is_dense(&self) -> bool {
        self.dense_chance.is_some()
    }

    pub(crate) fn is_quiet(&self, now: u64) -> bool {
        now < self.quiet_until
    }

    /// Notes that a thread stalls at an instruction.
    pub(crate) fn note_stall(&mut self, length_us: u64, now: u64) {
        if self.has_quiet_stalls && length_us >= MIN_QUIET_STALL_US {
            self.quiet_until = now + length_us * 1_000;
        }
    }

    /// Draws a stall at an instruction, if there is one.
    pub(crate) fn draw_at_instruction(&mut self, share: &mut Share, pass: &Pass) -> Option<Draw> {
        if share.epoch != self.epoch {
            *share =
                Share { epoch: self.epoch, parent_epoch: share.parent_epoch, ..Share::default() };
        }
        let is_thread = pass.goroutine.is_none();
        if is_thread && self.spares(share) {
            return None;
        }

        let key = [pass.address, pass.number];
        let own = self.draw_for_pass(share, pass);
        let draw = match &mut self.formation {
            Some(formation) if is_thread && formation.len() < MAX_FORMATION_ENTRIES => {
                *formation.entry(key).or_insert(own)
            }
            _ => own,
        }?;

        let length_us = draw
            .length_us
            .min(STALLED_US_PER_EPOCH.saturating_sub(share.stalled_us))
            .max(MIN_DENSE_STALL_US);
        share.stalled_us += length_us;
        Some(Draw { length_us, ..draw })
    }

    fn draw_for_pass(&mut self, share: &mut Share, pass: &Pass) -> Option<Draw> {
        const RESOLUTION: u64 = 1 << 32;

        let is_dispatch = pass.kind == Some(PointKind::Dispatch);
        let novelty = share.novelty.entry((pass.code, pass.goroutine)).or_insert(if is_dispatch {
            DISPATCH_HEAD_START
        } else {
            0.0
        });
        let chance = match self.dense_chance {
            Some(chance) if is_dispatch => chance / DENSE_DISPATCH_DIVISOR,
            Some(chance) if pass.kind == Some(PointKind::Atomic) => chance,
            // The chance still falls in a long thread, and in a hot loop.
            Some(chance) => {
                chance * pass.weight.sqrt() * DENSE_NOVELTY / (DENSE_NOVELTY + *novelty)
            }
            None => self.rate * pass.weight / (*novelty + 2.0 * self.rate),
        };
        *novelty += pass.weight;
        if self.choices.draw_below(RESOLUTION) as f64 >= chance * RESOLUTION as f64 {
            return None;
        }

        let length_us = match self.dense_chance {
            _ if is_dispatch => DISPATCH_STALL_US,
            Some(_) => MIN_DENSE_STALL_US << self.choices.draw_below(DENSE_DOUBLINGS + 1),
            None => MIN_STALL_US << self.choices.draw_below(DOUBLINGS + 1),
        };
        let step_bound = 1 << (MIN_STEP_DOUBLINGS + self.choices.draw_below(STEP_DOUBLINGS + 1));
        Some(Draw { length_us, steps: self.choices.draw_below(step_bound) })
    }
}
