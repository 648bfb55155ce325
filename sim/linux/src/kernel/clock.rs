//! The node's clocks and timers. All times are in nanoseconds, and deadlines are uptimes.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
    time::Duration,
};

use libc::clockid_t;

use crate::abi::{ClockKind, Time, TimerSetting};

/// How late a short timeout fires, as on Linux.
pub(crate) const TIMER_SLACK_NS: u64 = 50_000;
/// A longer one is later by a part of its length, as Linux's `poll` is, up to a limit. That also stands for the computing around it.
const LENGTH_PER_LATENCY: u64 = 200;
const MAX_FURTHER_LATENCY_NS: u64 = 1_000_000;
/// How stale the time in the vDSO may be. It is below the slack, so no timeout seems early.
const MAX_LAG_NS: u64 = 16_000;

/// Returns how late a timeout or a timer of some length fires.
pub(crate) fn latency_of(length: u64) -> u64 {
    TIMER_SLACK_NS + (length / LENGTH_PER_LATENCY).min(MAX_FURTHER_LATENCY_NS)
}

/// Returns the wall clock at uptime zero. Both clocks drift alike, so only a jump changes it.
fn epoch_of(uptime: Duration, wall: Duration) -> u64 {
    wall.saturating_sub(uptime).as_nanos() as u64
}

/// The state of the clocks at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    uptime: u64,
    /// The wall clock at uptime zero.
    epoch: u64,
}

impl Reading {
    /// Moves it to an uptime, and returns whether that is later.
    pub(crate) fn advance_to(&mut self, uptime: u64) -> bool {
        let is_later = uptime > self.uptime;
        self.uptime = self.uptime.max(uptime);
        is_later
    }
}

/// The expiries of a timer that is being armed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Schedule {
    /// The time until the first, or zero for none.
    pub(crate) delay: u64,
    pub(crate) period: u64,
    /// How long before that the first was due. The later ones count from then.
    pub(crate) lateness: u64,
}

/// A timer, which counts its expiries.
#[derive(Clone, Copy, Default)]
pub(crate) struct Timer {
    /// Its next expiry, unless it is disarmed.
    deadline: Option<u64>,
    period: u64,
    lateness: u64,
    /// The time from an expiry until it takes effect.
    latency: u64,
    expiries: u64,
}

impl Timer {
    pub(crate) fn is_armed(self) -> bool {
        self.deadline.is_some()
    }

    pub(crate) fn expiries(self) -> u64 {
        self.expiries
    }

    /// Returns the time until its next expiry. One that is overdue must not look disarmed, even in microseconds.
    pub(crate) fn remaining(self, clock: &Clock) -> u64 {
        self.deadline.map_or(0, |deadline| deadline.saturating_sub(clock.now()).max(1_000))
    }

    pub(crate) fn setting<const UNIT_NS: u64>(self, clock: &Clock) -> TimerSetting<UNIT_NS> {
        TimerSetting {
            period: Time::from_nanos(self.period),
            delay: Time::from_nanos(self.remaining(clock)),
        }
    }

    /// Replaces its schedule, and returns its previous state.
    pub(crate) fn arm(&mut self, clock: &mut Clock, schedule: Schedule) -> Self {
        let Schedule { delay, period, lateness } = schedule;
        let before = *self;
        self.deadline = (delay > 0).then(|| clock.now() + delay);
        self.latency = if lateness > 0 { 0 } else { latency_of(delay) };
        self.period = if delay > 0 { period } else { 0 };
        self.lateness = lateness;
        self.note_deadline(clock);
        before
    }

    fn note_deadline(&self, clock: &mut Clock) {
        if let Some(deadline) = self.deadline {
            clock.wake_at(deadline + self.latency);
        }
    }

    /// Moves it past the present, and returns whether it has expired.
    pub(crate) fn fire(&mut self, clock: &mut Clock) -> bool {
        let due = self.deadline.filter(|deadline| deadline + self.latency <= clock.now());
        if let Some(deadline) = due {
            // A timer without a period expires once.
            let lateness = std::mem::take(&mut self.lateness);
            let overruns = (clock.now() - deadline + lateness).checked_div(self.period);
            self.deadline =
                overruns.map(|overruns| deadline + (overruns + 1) * self.period - lateness);
            self.expiries += overruns.unwrap_or(0) + 1;
            self.latency = latency_of(self.period);
        }

        self.note_deadline(clock);
        due.is_some()
    }
}

pub(crate) struct Clock {
    reading: Reading,
    /// The monotonic clock at uptime zero.
    monotonic_start: u64,
    /// No deadline is earlier than this.
    next_deadline: u64,
    /// The latest uptime at which a wait for a time on the wall clock ends. That wait may have been cut short.
    wall_waits_end: u64,
    /// The timers of the timerfds.
    timers: Vec<Weak<RefCell<Timer>>>,
}

impl Clock {
    pub(crate) fn new(uptime: u64, monotonic_start: u64) -> Self {
        Self {
            reading: Reading { uptime, epoch: 0 },
            monotonic_start,
            next_deadline: 0,
            wall_waits_end: 0,
            timers: Vec::new(),
        }
    }

    /// Returns the uptime.
    pub(crate) fn now(&self) -> u64 {
        self.reading.uptime
    }

    /// Returns the time on a clock that is not one of CPU time.
    pub(crate) fn read(&self, clock: clockid_t) -> u64 {
        match ClockKind::of(clock) {
            Ok(ClockKind::Wall) => self.reading.epoch + self.now(),
            _ => self.monotonic_start + self.now(),
        }
    }

    /// Returns the timeout that ends at a time on a clock. If that has passed by less than the slack, a thread still waits, as on Linux.
    pub(crate) fn timeout_until(&mut self, clock: clockid_t, time: u64) -> u64 {
        let now = self.read(clock);
        let timeout = time.saturating_sub(now);

        self.note_absolute_wait(clock, timeout);
        timeout.max((time.saturating_add(TIMER_SLACK_NS) > now).into())
    }

    /// Notes that a wait or a timer depends on the time of a clock for some duration.
    pub(crate) fn note_absolute_wait(&mut self, clock: clockid_t, duration: u64) {
        if matches!(ClockKind::of(clock), Ok(ClockKind::Wall)) {
            self.wall_waits_end = self.wall_waits_end.max(self.now().saturating_add(duration));
        }
    }

    /// Returns whether these readings show a jump of the wall clock that a wait should follow. None does, as deadlines are uptimes.
    pub(crate) fn misses_jump(&self, uptime: Duration, wall: Duration) -> bool {
        self.now() < self.wall_waits_end && epoch_of(uptime, wall) != self.reading.epoch
    }

    pub(crate) fn reading(&self) -> Reading {
        self.reading
    }

    /// Returns whether a program may still be shown an earlier reading.
    pub(crate) fn is_fresh(&self, reading: Reading) -> bool {
        self.now() < reading.uptime + MAX_LAG_NS && self.reading.epoch == reading.epoch
    }

    /// Follows the simulation's clocks. The uptime may be ahead by the calls of the last step, and never goes back.
    pub(crate) fn synchronize(&mut self, uptime: Duration, wall: Duration) {
        self.reading = Reading {
            uptime: self.now().max(uptime.as_nanos() as u64),
            epoch: epoch_of(uptime, wall),
        };
    }

    pub(crate) fn advance(&mut self, duration: u64) {
        self.reading.uptime += duration;
    }

    /// Notes a deadline, and returns it.
    pub(crate) fn wake_at(&mut self, deadline: u64) -> u64 {
        self.next_deadline = self.next_deadline.min(deadline);
        deadline
    }

    /// Returns the earliest deadline that has been noted. Its wait may have ended since.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        Some(self.next_deadline).filter(|deadline| *deadline != u64::MAX)
    }

    pub(crate) fn is_deadline_due(&self) -> bool {
        self.now() >= self.next_deadline
    }

    /// Drops all deadlines. The caller must note those again that still apply.
    pub(crate) fn clear_deadlines(&mut self) {
        self.next_deadline = u64::MAX;
    }

    /// Creates a timer that [`fire_timers`](Self::fire_timers) moves for as long as it exists.
    pub(crate) fn create_timer(&mut self) -> Rc<RefCell<Timer>> {
        let timer = Rc::default();
        self.timers.push(Rc::downgrade(&timer));
        timer
    }

    /// Returns whether any has expired.
    pub(crate) fn fire_timers(&mut self) -> bool {
        self.timers.retain(|timer| timer.strong_count() > 0);

        let mut has_fired = false;
        for timer in Vec::from_iter(self.timers.iter().filter_map(Weak::upgrade)) {
            has_fired |= timer.borrow_mut().fire(self);
        }
        has_fired
    }
}
