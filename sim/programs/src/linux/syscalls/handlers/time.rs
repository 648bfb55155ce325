//! Clocks, sleeps, interval timers and timerfd.

use std::mem::offset_of;

use libc::{
    CLOCK_MONOTONIC, CLOCK_REALTIME, ITIMER_REAL, TFD_TIMER_ABSTIME, TIMER_ABSTIME, c_int,
    clockid_t,
};
use nix::errno::Errno;
use zerocopy::FromZeros as _;

use crate::linux::{
    abi::{
        Fd, Itimerspec, Itimerval, OFlag, Rusage, SECOND_NS, TimerSetting, Timespec, Timeval,
        Timezone, Tms, UserPtr,
    },
    kernel::{
        clock::Timer,
        file::timerfd::TimerFd,
        operations::call::{OK, Outcome, value},
        state::Kernel,
        task::thread::Wait,
    },
};

/// The period of the clock of `times`.
const TICK_NS: u64 = SECOND_NS / 100;

/// Reads a clock for the program. The vDSO must not show an earlier time afterwards.
fn read_clock(kernel: &mut Kernel, clock: clockid_t) -> u64 {
    kernel.tasks.process().memory.expire_time();
    kernel.clock.read(clock)
}

pub(crate) fn clock_gettime(
    kernel: &mut Kernel,
    clock: clockid_t,
    result: UserPtr<Timespec>,
) -> Outcome {
    let now = read_clock(kernel, clock);
    kernel.store(result, &Timespec::from_nanos(now))
}

pub(crate) fn clock_getres(
    kernel: &mut Kernel,
    _clock: clockid_t,
    result: UserPtr<Timespec>,
) -> Outcome {
    kernel.store(result, &Timespec::from_nanos(1))
}

pub(crate) fn gettimeofday(
    kernel: &mut Kernel,
    result: UserPtr<Timeval>,
    zone: UserPtr<Timezone>,
) -> Outcome {
    let now = read_clock(kernel, CLOCK_REALTIME);
    kernel.store(zone, &Timezone::new_zeroed())?;
    kernel.store(result, &Timeval::from_nanos(now))
}

pub(crate) fn time(kernel: &mut Kernel, result: UserPtr<u64>) -> Outcome {
    let seconds = read_clock(kernel, CLOCK_REALTIME) / SECOND_NS;
    kernel.store(result, &seconds).and(value(seconds))
}

pub(crate) fn times(kernel: &mut Kernel, result: UserPtr<Tms>) -> Outcome {
    let ticks = read_clock(kernel, CLOCK_MONOTONIC) / TICK_NS;
    kernel.store(result, &Tms::new_zeroed()).and(value(ticks))
}

pub(crate) fn getrusage(kernel: &mut Kernel, _who: c_int, result: UserPtr<Rusage>) -> Outcome {
    kernel.store(result, &Rusage::new_zeroed())
}

pub(crate) fn nanosleep(
    kernel: &mut Kernel,
    duration: UserPtr<Timespec>,
    remaining: UserPtr<Timespec>,
) -> Outcome {
    clock_nanosleep(kernel, CLOCK_MONOTONIC, 0, duration, remaining)
}

pub(crate) fn clock_nanosleep(
    kernel: &mut Kernel,
    clock: clockid_t,
    flags: c_int,
    time: UserPtr<Timespec>,
    remaining: UserPtr<Timespec>,
) -> Outcome {
    let mut duration = kernel.load_time(time)?.ok_or(Errno::EFAULT)?;
    if flags == TIMER_ABSTIME {
        duration = duration.saturating_sub(kernel.clock.read(clock));
    } else {
        kernel.progress().remaining = remaining;
    }

    kernel.wait(Wait::Sleep, Some(duration), OK)
}

pub(crate) fn alarm(kernel: &mut Kernel, seconds: u32) -> Outcome {
    let delay = u64::from(seconds) * SECOND_NS;
    let before = kernel.tasks.process().alarm.arm(&mut kernel.clock, delay, 0);
    value(before.remaining(&kernel.clock).div_ceil(SECOND_NS))
}

/// Reads the period and the first expiry of a timer, in nanoseconds.
fn load_setting<const UNIT_NS: u64>(
    kernel: &mut Kernel,
    setting: UserPtr<TimerSetting<UNIT_NS>>,
) -> Result<(u64, u64), Errno> {
    let mut load = |offset| kernel.load_time::<UNIT_NS>(setting.at(offset))?.ok_or(Errno::EFAULT);
    let period = load(offset_of!(TimerSetting<UNIT_NS>, period))?;
    let delay = load(offset_of!(TimerSetting<UNIT_NS>, delay))?;
    Ok((period, delay))
}

pub(crate) fn setitimer(
    kernel: &mut Kernel,
    which: c_int,
    new: UserPtr<Itimerval>,
    old: UserPtr<Itimerval>,
) -> Outcome {
    let (period, delay) = load_setting(kernel, new)?;
    let before = match which {
        ITIMER_REAL => kernel.tasks.process().alarm.arm(&mut kernel.clock, delay, period),
        _ if delay == 0 => Timer::default(),
        // Computing takes no simulated time, and the real timer on CPU time is the one that finds spins.
        _ => return kernel.recorder.refuse("an interval timer on CPU time", Errno::EINVAL),
    };
    kernel.store(old, &before.setting(&kernel.clock))
}

pub(crate) fn getitimer(kernel: &mut Kernel, which: c_int, result: UserPtr<Itimerval>) -> Outcome {
    let timer = if which == ITIMER_REAL { kernel.tasks.process().alarm } else { Timer::default() };
    kernel.store(result, &timer.setting(&kernel.clock))
}

pub(crate) fn timerfd_create(kernel: &mut Kernel, clock: clockid_t, flags: OFlag) -> Outcome {
    let file = TimerFd::new(&mut kernel.clock, clock);
    value(kernel.install(file, flags | OFlag::O_RDWR)?)
}

pub(crate) fn timerfd_settime(
    kernel: &mut Kernel,
    fd: Fd,
    flags: c_int,
    new: UserPtr<Itimerspec>,
    old: UserPtr<Itimerspec>,
) -> Outcome {
    let description = kernel.description(fd)?;
    let mut file = description.downcast::<TimerFd>().ok_or(Errno::EINVAL)?;

    let (period, mut delay) = load_setting(kernel, new)?;
    if flags & TFD_TIMER_ABSTIME != 0 && delay > 0 {
        // A time that has passed must fire, whereas a delay of zero would disarm the timer.
        delay = delay.saturating_sub(kernel.clock.read(file.clock_id())).max(1);
    }

    let before = file.arm(&mut kernel.clock, delay, period);
    kernel.store(old, &before.setting(&kernel.clock))
}

pub(crate) fn timerfd_gettime(kernel: &mut Kernel, fd: Fd, result: UserPtr<Itimerspec>) -> Outcome {
    let timer = kernel.description(fd)?.downcast::<TimerFd>().ok_or(Errno::EINVAL)?.timer();
    kernel.store(result, &timer.setting(&kernel.clock))
}
