//! Clocks, sleeps, interval timers and timerfd.

use std::rc::Rc;

use libc::*;
use nix::errno::Errno;

use super::{
    bytes::words,
    memory::{Unit, time_bytes},
    object::{Interval, Object, Timer},
    state::{OK, Outcome, SECOND_NS, SignalInfo, Supervisor, Wait, value},
};

/// The monotonic clock at the start. Some programs take zero for "never".
const BOOT_NS: u64 = 1_000 * SECOND_NS;
/// The frequency of the clock of `times`.
const TICKS_PER_SECOND: u64 = 100;

impl Supervisor {
    /// Returns the reading of a clock in nanoseconds. All but the wall clocks are the monotonic one, even those of CPU
    /// time.
    pub(super) fn clock(&self, clock: clockid_t) -> u64 {
        match clock {
            CLOCK_REALTIME | CLOCK_REALTIME_COARSE | CLOCK_TAI => self.epoch + self.now,
            _ => BOOT_NS + self.now,
        }
    }

    /// Reads a clock for the program. The vDSO must not show an earlier time afterwards.
    fn read_clock(&mut self, clock: clockid_t) -> u64 {
        self.process().published = None;
        self.clock(clock)
    }

    pub(super) fn time_call(
        &mut self,
        number: c_long,
        [a, b, c, d, _, _]: [u64; 6],
    ) -> Option<Outcome> {
        Some(match number {
            SYS_clock_gettime => {
                let now = self.read_clock(a as clockid_t);
                self.store(b, &time_bytes(now, Unit::Nanoseconds))
            }
            SYS_gettimeofday => {
                let now = self.read_clock(CLOCK_REALTIME);
                self.store(b, &[0; 8])
                    .and_then(|_| self.store(a, &time_bytes(now, Unit::Microseconds)))
            }
            SYS_time => {
                let seconds = self.read_clock(CLOCK_REALTIME) / SECOND_NS;
                self.store(a, &words(&[seconds])).and(value(seconds))
            }
            SYS_times => {
                let ticks = self.read_clock(CLOCK_MONOTONIC) / (SECOND_NS / TICKS_PER_SECOND);
                self.store(a, &[0; size_of::<tms>()]).and(value(ticks))
            }
            SYS_clock_getres => self.store(b, &time_bytes(1, Unit::Nanoseconds)),

            SYS_nanosleep => self.sleep(a, 0),
            SYS_clock_nanosleep if b as c_int == TIMER_ABSTIME => {
                self.sleep(c, self.clock(a as clockid_t))
            }
            SYS_clock_nanosleep => self.sleep(c, 0),

            SYS_alarm => {
                let before = self.set_alarm(u64::from(a as u32) * SECOND_NS, 0);
                value(before.map_or(0, |alarm| alarm.remaining(self.now).div_ceil(SECOND_NS)))
            }
            SYS_setitimer => self.set_interval_timer(a as c_int, b, c),
            SYS_getitimer => {
                let alarm = self.process().alarm.filter(|_| a as c_int == ITIMER_REAL);
                self.store_interval(b, alarm, Unit::Microseconds)
            }

            SYS_timerfd_create => self.create_timer(a as clockid_t, b as c_int),
            SYS_timerfd_settime => self.set_timer(a as c_int, b as c_int, c, d),
            SYS_timerfd_gettime => self.get_timer(a as c_int, b),
            _ => return None,
        })
    }

    /// Sleeps for a duration, or until a time if `since` is the reading of its clock.
    fn sleep(&mut self, address: u64, since: u64) -> Outcome {
        let duration = self.load_time(address, Unit::Nanoseconds)?.ok_or(Errno::EFAULT)?;
        self.wait(Wait::Sleep, Some(duration.saturating_sub(since)), OK)
    }

    /// Returns a timer that first fires after `delay`, or none if that is zero.
    fn arm(&mut self, delay: u64, period: u64) -> Option<Interval> {
        let interval = (delay > 0).then_some(Interval { deadline: self.now + delay, period })?;
        self.next_deadline = self.next_deadline.min(interval.deadline);
        Some(interval)
    }

    /// Replaces the process's alarm, and returns the previous one.
    fn set_alarm(&mut self, delay: u64, period: u64) -> Option<Interval> {
        let alarm = self.arm(delay, period);
        std::mem::replace(&mut self.process().alarm, alarm)
    }

    /// Reads the period and the first expiry of an `itimerval` or an `itimerspec`.
    fn load_interval(&mut self, address: u64, unit: Unit) -> Result<(u64, u64), Errno> {
        let period = self.load_time(address, unit)?.ok_or(Errno::EFAULT)?;
        let delay = self.load_time(address + 16, unit)?.unwrap_or(0);
        Ok((period, delay))
    }

    fn store_interval(&mut self, address: u64, interval: Option<Interval>, unit: Unit) -> Outcome {
        let period = interval.map_or(0, |interval| interval.period);
        let remaining = interval.map_or(0, |interval| interval.remaining(self.now));
        self.store(address, &[time_bytes(period, unit), time_bytes(remaining, unit)].concat())
    }

    fn set_interval_timer(&mut self, which: c_int, new: u64, old: u64) -> Outcome {
        let (period, delay) = self.load_interval(new, Unit::Microseconds)?;
        // Computing takes no simulated time, and the real timer on CPU time is the one that finds spins.
        if which != ITIMER_REAL && delay > 0 {
            return self.refuse("an interval timer on CPU time", Errno::EINVAL);
        }

        let before = if which == ITIMER_REAL { self.set_alarm(delay, period) } else { None };
        self.store_interval(old, before, Unit::Microseconds)
    }

    fn create_timer(&mut self, clock: clockid_t, flags: c_int) -> Outcome {
        let description =
            self.describe(Object::Timer(Timer { clock, ..Timer::default() }), O_RDWR | flags);
        self.timers.push(Rc::downgrade(&description));
        value(self.attach(description, flags & O_CLOEXEC != 0, 0)?)
    }

    fn set_timer(&mut self, fd: c_int, flags: c_int, new: u64, old: u64) -> Outcome {
        let description = self.description(fd)?;
        let Object::Timer(timer) = &mut *description.object.borrow_mut() else {
            return Err(Errno::EINVAL);
        };

        let (period, mut delay) = self.load_interval(new, Unit::Nanoseconds)?;
        if flags & TFD_TIMER_ABSTIME != 0 && delay > 0 {
            // A time that has passed must fire, whereas a delay of zero would disarm the timer.
            delay = delay.saturating_sub(self.clock(timer.clock)).max(1);
        }

        timer.expirations = 0;
        let before = std::mem::replace(&mut timer.interval, self.arm(delay, period));
        self.store_interval(old, before, Unit::Nanoseconds)
    }

    fn get_timer(&mut self, fd: c_int, address: u64) -> Outcome {
        let description = self.description(fd)?;
        let Object::Timer(timer) = &*description.object.borrow() else { return Err(Errno::EINVAL) };
        self.store_interval(address, timer.interval, Unit::Nanoseconds)
    }

    /// Fires the alarms and the timers that are due, and returns the time of the next.
    pub(super) fn fire_timers(&mut self) -> u64 {
        let mut next = u64::MAX;

        let mut alarmed = Vec::new();
        for (id, process) in &mut self.processes {
            if Interval::fire(&mut process.alarm, self.now) > 0 {
                alarmed.push(*id);
            }
            next = next.min(process.alarm.map_or(u64::MAX, |alarm| alarm.deadline));
        }
        for id in alarmed {
            self.signal_process(
                id,
                SignalInfo { number: SIGALRM, code: SI_KERNEL, sender: 0, status: 0 },
            );
        }

        // A timerfd only counts its expiries, which a reader or a poll then finds.
        let mut has_fired = false;
        self.timers.retain(|timer| timer.strong_count() > 0);
        for description in self.timers.iter().filter_map(std::rc::Weak::upgrade) {
            let Object::Timer(timer) = &mut *description.object.borrow_mut() else { continue };
            let count = Interval::fire(&mut timer.interval, self.now);
            timer.expirations += count;
            timer.edges += count;
            has_fired |= count > 0;
            next = next.min(timer.interval.map_or(u64::MAX, |interval| interval.deadline));
        }
        if has_fired {
            self.notify();
        }

        next
    }
}
