//! The stalls of single threads, as on a busy machine.
//!
//! Computing takes no simulated time, so the window between two statements has no width. A stall gives it one. The nth pass
//! of a call site stalls with a chance in proportion to 1/n, down to a floor, so a hot loop does not take them all.

use std::collections::BTreeMap;

use super::choices::Choices;
use crate::linux::abi::Call;

/// The chance of a stall is one in this many at the first passes of a site, and never below one in the second number.
const MIN_ODDS: u64 = 24;
const MAX_ODDS: u64 = 200;

/// The shortest stall, and the number of times that it may double: up to about 130 ms.
const MIN_STALL_NS: u64 = 250_000;
const MAX_DOUBLINGS: u64 = 9;

/// The maximum number of atomic instructions that a search passes before it stops at one.
const MAX_SKIPPED_ATOMICS: u64 = 6;

/// The number of instructions that one start of a program may single-step, each in about 25 µs, and that of one search.
const STEPS_PER_START: u32 = 30_000;
const STEPS_PER_SEARCH: u32 = 10_000;

const MAX_SITES: usize = 4_096;

/// The place at which a thread stalls.
#[derive(Clone, Copy)]
pub(crate) enum Stall {
    AfterCall,
    /// Before an atomic instruction, if there is one soon.
    AtAtomic {
        skipped: u64,
    },
}

pub(crate) struct Stalls {
    pub(crate) is_on: bool,
    choices: Choices,
    /// The number of passes of each call site, by its instruction and its stack pointer.
    passes: BTreeMap<[u64; 2], u64>,
    steps_left: u32,
}

impl Stalls {
    pub(super) fn new(seed: u64, replicas: u64) -> Self {
        // Stepping is slow, so only some starts do it, and replicas take turns.
        let mut choices = Choices::new(!seed);
        let steps_left = if choices.draw_below(2 * replicas) == 0 { STEPS_PER_START } else { 0 };
        Self { is_on: false, choices, passes: BTreeMap::new(), steps_left }
    }

    /// Draws whether a thread stalls after a call.
    pub(crate) fn draw(&mut self, call: &Call) -> Option<Stall> {
        if self.passes.len() == MAX_SITES {
            self.passes.clear();
        }
        let passes = self.passes.entry([call.instruction, call.stack]).or_default();
        *passes += 1;

        match self.choices.draw_below((*passes).clamp(MIN_ODDS, MAX_ODDS)) {
            0 => Some(Stall::AfterCall),
            // The steps are saved for code that runs repeatedly, and so not at the start.
            1 if self.steps_left > 0 && *passes > 2 => {
                Some(Stall::AtAtomic { skipped: self.choices.draw_below(MAX_SKIPPED_ATOMICS) })
            }
            _ => None,
        }
    }

    /// Draws the length of a stall, in nanoseconds. Short ones are the most common.
    pub(crate) fn draw_length(&mut self) -> u64 {
        let [first, second] = [(); 2].map(|()| self.choices.draw_below(MAX_DOUBLINGS + 1));
        MIN_STALL_NS << first.min(second)
    }

    /// Returns the number of steps that a search may take.
    pub(crate) fn step_limit(&self) -> u32 {
        self.steps_left.min(STEPS_PER_SEARCH)
    }

    pub(crate) fn spend_steps(&mut self, steps: u32) {
        self.steps_left -= steps;
    }
}
