//! The long stalls that make a thread late for the timers of others.
//!
//! A test that sleeps for its worker, or allows it a fixed time, fails if the worker is later than that. A *late* thread is held at one
//! drawn moment, for as long as other threads have timers that fire within the limit. That is the worst case for that moment, so one
//! run decides it, and bisection finds the margin afterwards. A *slow* machine instead pauses from a drawn moment on, again and again, as a
//! throttled container does. That also reaches a lone thread that measures its own time, and a runtime whose other threads would take
//! over the timers of a late one.
//!
//! A hold may come too early: before the other thread has begun its sleep, or while the late one has a lock that the other needs for
//! that, such as an interpreter's. So a hold without a timer ends at once, and some seeds end their first holds after a near timer,
//! which may be that of such a lock. The same thread is then held again at its next moment.
//!
//! A hold without a timer still lasts while other threads are busy, and a test may get drawn stalls too. All of those count toward the
//! test's timeouts, so they share one [`Budget`].

use crate::{
    abi::Id,
    kernel::threads::choices::Choices,
    supervision::stall::{Aim, Delay, DelayKind, MAX_DELAY, Moments, Stall},
};

/// All stalls together stay this fraction below the limit. A timeout of exactly that length, which has begun just before, must not fire.
const RESERVE_DIVISOR: u64 = 20;
/// A slow machine uses this fraction of the limit. The test's own duration adds to its delays, and counts toward the same timeouts.
const SLOW_DIVISOR: u64 = 2;
/// Each of its pauses has that total, halved up to this many times. At the default limit they last from 8 ms to 1 s.
const MAX_SLOW_HALVINGS: u64 = 7;
/// The number of holds that may end without effect, because no other thread has a timer. Each is an entry in the list of stalls.
const MAX_IDLE_HOLDS: u64 = 64;
/// Half of the seeds have up to this many short holds before the long one.
const MAX_SHORT_HOLDS: u64 = 3;
/// A timer within this fraction of the limit is near. By default that covers the 5 ms after which CPython's lock changes hands.
const SHORT_DIVISOR: u64 = 250;
/// The number of drawn stalls that a small test gets.
const DRAWN_STALLS: u64 = 8;

/// A kind of moment at which a thread can stall. Each is rarer than the next, and a likelier place for a real delay.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum MomentKind {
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

/// The time for which a test may still be delayed. Stalls that overlap count once. All times are in nanoseconds.
#[derive(Clone, Copy)]
struct Budget {
    left: u64,
    /// The uptime up to which stalls have been charged.
    charged_until: u64,
}

impl Budget {
    /// Returns the greatest length of a stall that begins now.
    fn available(self, now: u64) -> u64 {
        self.left + self.charged_until.saturating_sub(now)
    }

    fn charge(&mut self, start: u64, end: u64) {
        self.left = self.left.saturating_sub(end.saturating_sub(start.max(self.charged_until)));
        self.charged_until = self.charged_until.max(end);
    }
}

pub(crate) struct Delays {
    kind: DelayKind,
    seed: u64,
    budget: Budget,
    /// Only the moments of this kind count, and those of the rarer kinds.
    moment: MomentKind,
    /// The number of those that pass before the first stall.
    skipped: u64,
    length_us: u64,
    stalls_left: u64,
    short_holds_left: u64,
    /// The uptime at which the latest pause of a slow machine ends, in nanoseconds.
    paused_until: u64,
    /// The late thread, once it has been held.
    thread: Option<Id>,
    pub(crate) hold: Option<Hold>,
}

impl Delays {
    /// Draws the moment of a delay. `has_instructions` is whether threads also get drawn stalls.
    pub(crate) fn new(delay: Delay, has_instructions: bool) -> Self {
        let mut choices = Choices::new(delay.seed);
        let Moments { starts, wake_ups, calls, aim, .. } = delay.moments;
        let aim = aim.filter(|aim| *aim != Aim::Start || starts > 0);
        let (moment, count) = match (aim, choices.draw_below(8)) {
            _ if has_instructions => (MomentKind::Instruction, DRAWN_STALLS),
            (Some(Aim::Start), _) | (None, 0..3) if starts > 0 => (MomentKind::Start, starts),
            (Some(Aim::WakeUp(_)), _) | (None, 0..6) if wake_ups > 0 => {
                (MomentKind::WakeUp, starts.saturating_add(wake_ups))
            }
            _ => (MomentKind::Call, calls),
        };

        // The count is only an estimate, so half of the seeds give each order of magnitude below it the same chance.
        let count = count.max(1);
        let magnitude = choices.draw_below(u64::from(count.ilog2()) + 1);
        let bound = if choices.draw_below(2) == 0 { count } else { 1 << magnitude };
        let skipped = match aim {
            Some(Aim::WakeUp(position)) => position,
            Some(Aim::Start) | None => choices.draw_below(bound),
        };
        let short_holds_left = if aim.is_some() {
            MAX_SHORT_HOLDS
        } else {
            choices.draw_below(2 * MAX_SHORT_HOLDS).saturating_sub(MAX_SHORT_HOLDS - 1)
        };

        let max_us = delay.max.min(MAX_DELAY).as_micros() as u64;
        let total_us = (max_us - max_us / RESERVE_DIVISOR).max(1);
        let (length_us, stalls_left) = match delay.kind {
            DelayKind::Late => (total_us, MAX_IDLE_HOLDS),
            DelayKind::Slow => {
                let halvings = choices.draw_below(MAX_SLOW_HALVINGS + 1);
                ((max_us / SLOW_DIVISOR) >> halvings, 1 << halvings)
            }
        };
        Self {
            kind: delay.kind,
            seed: delay.seed,
            budget: Budget { left: total_us * 1_000, charged_until: 0 },
            moment,
            skipped,
            length_us: length_us.max(1),
            stalls_left,
            short_holds_left,
            paused_until: 0,
            thread: None,
            hold: None,
        }
    }

    /// Takes over the budget of the previous delay, if that was for the same test.
    pub(crate) fn after(mut self, previous: Option<&Self>) -> Self {
        if let Some(previous) = previous.filter(|previous| previous.seed == self.seed) {
            self.budget = previous.budget;
        }
        self
    }

    /// Charges a stall that begins now, and returns the part of its length that fits. That is at least a microsecond.
    pub(crate) fn admit(&mut self, length_us: u64, now: u64) -> u64 {
        if let Some(hold) = &self.hold {
            self.budget.charge(hold.start, now);
        }

        let length_us = length_us.min(self.budget.available(now) / 1_000).max(1);
        self.budget.charge(now, now + length_us * 1_000);
        length_us
    }

    pub(crate) fn is_late(&self) -> bool {
        self.kind == DelayKind::Late
    }

    /// Counts a moment of a thread. Returns the length of its stall in microseconds, if it gets one. For a hold that is the greatest.
    pub(crate) fn pass(&mut self, thread: Id, moment: MomentKind, now: u64) -> Option<u64> {
        if now < self.paused_until {
            return Some((self.paused_until - now).div_ceil(1_000));
        }

        let counts = match self.thread {
            Some(late) => late == thread,
            None => {
                moment == self.moment
                    || moment < self.moment && self.moment != MomentKind::Instruction
            }
        };
        let length_us = self.length_us.min(self.budget.available(now) / 1_000);
        if !counts || self.hold.is_some() || self.stalls_left == 0 || length_us == 0 {
            return None;
        }
        if self.skipped > 0 {
            self.skipped -= 1;
            return None;
        }

        self.stalls_left -= 1;
        match self.kind {
            DelayKind::Late => self.thread = Some(thread),
            DelayKind::Slow => self.paused_until = now + self.admit(length_us, now) * 1_000,
        }
        Some(length_us)
    }

    /// Returns whether the hold is a short one, given the nanoseconds from its start to the first timer of another thread.
    pub(crate) fn takes_short_hold(&mut self, until_timer: u64) -> bool {
        let is_short =
            self.short_holds_left > 0 && until_timer <= self.length_us * 1_000 / SHORT_DIVISOR;
        self.short_holds_left -= u64::from(is_short);
        is_short
    }

    /// Takes the hold, which ends by this uptime. No other follows one that has had an effect.
    pub(crate) fn end_hold(&mut self, end: u64) -> Option<Hold> {
        let hold = self.hold.take()?;
        self.budget.charge(hold.start, end.min(hold.latest_end()));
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
            let delay = Delay {
                kind: DelayKind::Slow,
                max: Duration::from_millis(2_048),
                seed,
                moments: Moments::UNKNOWN,
            };
            let mut delays = Delays::new(delay, false);
            let total_us: u64 = (0..10_000)
                .filter_map(|minute| delays.pass(1, MomentKind::Start, minute * 60_000_000_000))
                .sum();
            assert_eq!(total_us, 1_024_000);
        }
    }
}
