//! The long stalls that make a thread late for the timers of others.
//!
//! A test that sleeps for its worker, or allows it a fixed time, fails if the worker is later than that. A *late* thread is held at one
//! drawn moment, for as long as other threads have timers that fire within the limit. That is the worst case for that moment, so one
//! run decides it, and bisection finds the margin afterwards. A *slow* machine instead delays each turn from a drawn moment on. It also
//! reaches a lone thread that measures its own time.

use crate::{
    linux::{abi::Id, kernel::threads::choices::Choices},
    supervision::stall::{Delay, DelayKind, MAX_DELAY, Stall},
};

/// A hold ends this fraction before the limit. A timeout of exactly that length, which has begun just before, must not fire.
const RESERVE_DIVISOR: u64 = 20;
/// A slow machine uses this fraction of the limit. The test's own duration adds to its delays, and counts toward the same timeouts.
const SLOW_DIVISOR: u64 = 2;
/// Each of its stalls has that total, halved up to this many times. At the default limit they last from 8 ms to 1 s.
const MAX_SLOW_HALVINGS: u64 = 7;
/// The number of holds that may end without effect, because no other thread has a timer. Each is an entry in the list of stalls.
const MAX_IDLE_HOLDS: u64 = 64;

/// A kind of moment at which a thread can stall. Each is rarer than the next, and a likelier place for a real delay.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Moment {
    Start,
    WakeUp,
    Call,
    /// A drawn stall at an instruction. A goroutine can do all its work without a call.
    Instruction,
}

/// A late thread whose stall has no length yet.
pub(crate) struct Hold {
    pub(crate) thread: Id,
    /// The uptime at its start, in nanoseconds.
    pub(crate) start: u64,
    /// Its stall, with the greatest length that it can have.
    pub(crate) stall: Stall,
    /// Whether a timer of another thread fires within it.
    pub(crate) has_effect: bool,
}

impl Hold {
    pub(crate) fn latest_end(&self) -> u64 {
        self.start + self.stall.length_us * 1_000
    }
}

pub(crate) struct Delays {
    kind: DelayKind,
    /// Only the moments of this kind count, and those of the rarer kinds.
    moment: Moment,
    /// The number of those that pass before the first stall.
    skipped: u64,
    length_us: u64,
    stalls_left: u64,
    pub(crate) hold: Option<Hold>,
}

impl Delays {
    /// Draws the moment of a delay. `has_instructions` is whether threads also get drawn stalls.
    pub(crate) fn new(delay: Delay, has_instructions: bool) -> Self {
        let mut choices = Choices::new(delay.seed);
        let moment = if has_instructions {
            Moment::Instruction
        } else {
            [Moment::Start, Moment::WakeUp, Moment::WakeUp, Moment::Call]
                [choices.draw_below(4) as usize]
        };

        // The number of moments is unknown, so each order of magnitude gets the same chance, up to that of a large test.
        let magnitudes = match moment {
            Moment::Start => 4,
            Moment::WakeUp | Moment::Instruction => 8,
            Moment::Call => 12,
        };
        let bound = 1 << choices.draw_below(magnitudes);
        let skipped = choices.draw_below(bound);

        let max_us = delay.max.min(MAX_DELAY).as_micros() as u64;
        let (length_us, stalls_left) = match delay.kind {
            DelayKind::Late => (max_us - max_us / RESERVE_DIVISOR, MAX_IDLE_HOLDS),
            DelayKind::Slow => {
                let halvings = choices.draw_below(MAX_SLOW_HALVINGS + 1);
                ((max_us / SLOW_DIVISOR) >> halvings, 1 << halvings)
            }
        };
        Self {
            kind: delay.kind,
            moment,
            skipped,
            length_us: length_us.max(1),
            stalls_left,
            hold: None,
        }
    }

    pub(crate) fn is_late(&self) -> bool {
        self.kind == DelayKind::Late
    }

    /// Counts a moment of some thread. Returns the length of its stall in microseconds, if it gets one. For a hold that is the greatest.
    pub(crate) fn pass(&mut self, moment: Moment) -> Option<u64> {
        let counts =
            moment == self.moment || moment < self.moment && self.moment != Moment::Instruction;
        if !counts || self.hold.is_some() || self.stalls_left == 0 {
            return None;
        }
        if self.skipped > 0 {
            self.skipped -= 1;
            return None;
        }

        self.stalls_left -= 1;
        Some(self.length_us)
    }

    /// Takes the hold. No other follows one that has had an effect, so that a thread is never later than the limit.
    pub(crate) fn end_hold(&mut self) -> Option<Hold> {
        let hold = self.hold.take()?;
        if hold.has_effect {
            self.stalls_left = 0;
        }
        Some(hold)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn slow_machine_delays_by_half_the_limit_in_all() {
        for seed in 0..50 {
            let delay = Delay { kind: DelayKind::Slow, max: Duration::from_millis(2_048), seed };
            let mut delays = Delays::new(delay, false);
            let total_us: u64 = (0..10_000).filter_map(|_| delays.pass(Moment::Start)).sum();
            assert_eq!(total_us, 1_024_000);
        }
    }
}
