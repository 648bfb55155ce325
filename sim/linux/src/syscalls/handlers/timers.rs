//! Alarms, POSIX timers and timerfd.

use libc::{
    CLOCK_BOOTTIME, CLOCK_MONOTONIC, CLOCK_PROCESS_CPUTIME_ID, CLOCK_REALTIME, ITIMER_PROF,
    ITIMER_REAL, ITIMER_VIRTUAL, SIGALRM, SIGEV_NONE, SIGEV_SIGNAL, SIGEV_THREAD, SIGEV_THREAD_ID,
    TFD_TIMER_ABSTIME, TFD_TIMER_CANCEL_ON_SET, TIMER_ABSTIME, c_int, clockid_t,
};
use nix::errno::Errno;

use super::time::check_timer_clock;
use crate::{
    abi::{
        Fd, Itimerspec, Itimerval, MAX_PENDING_SIGNALS, MAX_SIGNAL, OFlag, SECOND_NS, SignalEvent,
        TimerSetting, UserPtr,
    },
    kernel::{
        clock::{Schedule, Timer},
        file::timerfd::TimerFd,
        routines::call::{OK, Outcome, value},
        state::Kernel,
        threads::{table::Threads, timers::PosixTimer},
    },
};

/// Reads the setting of a timer. With `TIMER_ABSTIME` its first expiry is a time on `clock`.
fn load_setting<const UNIT_NS: u64>(
    kernel: &mut Kernel,
    setting: UserPtr<TimerSetting<UNIT_NS>>,
    clock: clockid_t,
    flags: c_int,
) -> Result<Schedule, Errno> {
    let TimerSetting { period, delay } = kernel.load(setting)?;
    if [period, delay].iter().any(|time| time.is_negative() || !time.is_normalized()) {
        return Err(Errno::EINVAL);
    }

    let first = delay.as_nanos();
    let period = period.as_nanos();
    if flags & TIMER_ABSTIME == 0 || first == 0 {
        return Ok(Schedule { delay: first, period, lateness: 0 });
    }

    // A time that has passed must fire, whereas a delay of zero would disarm the timer.
    let now = kernel.clock.read(clock);
    let delay = first.saturating_sub(now).max(1);

    kernel.clock.note_absolute_wait(clock, if period > 0 { u64::MAX } else { delay });
    Ok(Schedule { delay, period, lateness: now + delay - first })
}

pub(crate) fn alarm(kernel: &mut Kernel, seconds: u32) -> Outcome {
    let delay = u64::from(seconds) * SECOND_NS;
    let before = kernel
        .threads
        .process()
        .alarm
        .arm(&mut kernel.clock, Schedule { delay, ..Schedule::default() });

    let rounded = (before.remaining(&kernel.clock) + SECOND_NS / 2) / SECOND_NS;
    value(rounded.max(before.is_armed().into()))
}

pub(crate) fn setitimer(
    kernel: &mut Kernel,
    which: c_int,
    new: UserPtr<Itimerval>,
    old: UserPtr<Itimerval>,
) -> Outcome {
    let schedule = load_setting(kernel, new, CLOCK_MONOTONIC, 0)?;
    let before = interval_timer(kernel, which)?;

    if which == ITIMER_REAL {
        kernel.threads.process().alarm.arm(&mut kernel.clock, schedule);
    } else if schedule.delay > 0 {
        check_timer_clock(kernel, CLOCK_PROCESS_CPUTIME_ID)?;
    }
    kernel.store_optional(old, &before.setting(&kernel.clock))
}

pub(crate) fn getitimer(kernel: &mut Kernel, which: c_int, result: UserPtr<Itimerval>) -> Outcome {
    let timer = interval_timer(kernel, which)?;
    kernel.store(result, &timer.setting(&kernel.clock))
}

fn interval_timer(kernel: &mut Kernel, which: c_int) -> Result<Timer, Errno> {
    match which {
        ITIMER_REAL => Ok(kernel.threads.process().alarm),
        ITIMER_VIRTUAL | ITIMER_PROF => Ok(Timer::default()),
        _ => Err(Errno::EINVAL),
    }
}

pub(crate) fn timer_create(
    kernel: &mut Kernel,
    clock: clockid_t,
    event: UserPtr<SignalEvent>,
    result: UserPtr<c_int>,
) -> Outcome {
    check_timer_clock(kernel, clock)?;
    let timers = &kernel.threads.process().timers;
    let Some(id) = (0..MAX_PENDING_SIGNALS as c_int).find(|id| !timers.contains_key(id)) else {
        let what = format_args!("more than {MAX_PENDING_SIGNALS} timers");
        return kernel.refuse_at_limit(what, Errno::EAGAIN);
    };

    let default =
        SignalEvent { value: id as u64, number: SIGALRM, notification: SIGEV_SIGNAL, thread: 0 };
    let event = kernel.load_optional(event)?.unwrap_or(default);
    let SignalEvent { number, notification, thread, .. } = event;
    let is_valid = match notification {
        SIGEV_NONE => true,
        _ if !(1..=MAX_SIGNAL).contains(&number) => false,
        SIGEV_THREAD_ID => kernel.threads.threads_of(kernel.threads.process_id()).contains(&thread),
        // The C library starts the thread of SIGEV_THREAD. The kernel only sends the signal.
        _ => matches!(notification, SIGEV_SIGNAL | SIGEV_THREAD),
    };
    if !is_valid {
        return Err(Errno::EINVAL);
    }

    kernel.store(result, &id)?;
    kernel.threads.process().timers.insert(id, PosixTimer::new(clock, event));
    OK
}

fn posix_timer(threads: &mut Threads, id: c_int) -> Result<&mut PosixTimer, Errno> {
    threads.process().timers.get_mut(&id).ok_or(Errno::EINVAL)
}

pub(crate) fn timer_settime(
    kernel: &mut Kernel,
    id: c_int,
    flags: c_int,
    new: UserPtr<Itimerspec>,
    old: UserPtr<Itimerspec>,
) -> Outcome {
    if new.is_null() {
        return Err(Errno::EINVAL);
    }

    let clock = posix_timer(&mut kernel.threads, id)?.clock_id;
    let schedule = load_setting(kernel, new, clock, flags)?;

    let before = posix_timer(&mut kernel.threads, id)?.timer.arm(&mut kernel.clock, schedule);
    kernel.store_optional(old, &before.setting(&kernel.clock))
}

pub(crate) fn timer_gettime(
    kernel: &mut Kernel,
    id: c_int,
    result: UserPtr<Itimerspec>,
) -> Outcome {
    let timer = posix_timer(&mut kernel.threads, id)?.timer;
    kernel.store(result, &timer.setting(&kernel.clock))
}

pub(crate) fn timer_getoverrun(kernel: &mut Kernel, id: c_int) -> Outcome {
    value(posix_timer(&mut kernel.threads, id)?.overruns())
}

pub(crate) fn timer_delete(kernel: &mut Kernel, id: c_int) -> Outcome {
    kernel.threads.process().timers.remove(&id).ok_or(Errno::EINVAL).and(OK)
}

pub(crate) fn timerfd_create(kernel: &mut Kernel, clock: clockid_t, flags: OFlag) -> Outcome {
    let is_known = [CLOCK_REALTIME, CLOCK_MONOTONIC, CLOCK_BOOTTIME].contains(&clock);
    if !is_known || !(OFlag::O_NONBLOCK | OFlag::O_CLOEXEC).contains(flags) {
        return Err(Errno::EINVAL);
    }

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
    const ALL_FLAGS: c_int = TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET;
    if flags & !ALL_FLAGS != 0 {
        return Err(Errno::EINVAL);
    }

    let description = kernel.description(fd)?;
    let mut file = description.downcast::<TimerFd>().ok_or(Errno::EINVAL)?;
    let schedule = load_setting(kernel, new, file.clock_id(), flags)?;

    // Linux cancels only an absolute timer on the wall clock, and a command's clock never jumps. The report cannot wait for a
    // jump, because an idle node sleeps through one that is reverted.
    if flags == ALL_FLAGS && file.clock_id() == CLOCK_REALTIME && !kernel.recorder.is_command() {
        kernel.recorder.report("has a timerfd that a jump of the clock does not cancel");
    }

    let before = file.arm(&mut kernel.clock, schedule);
    kernel.store_optional(old, &before.setting(&kernel.clock))
}

pub(crate) fn timerfd_gettime(kernel: &mut Kernel, fd: Fd, result: UserPtr<Itimerspec>) -> Outcome {
    let timer = kernel.description(fd)?.downcast::<TimerFd>().ok_or(Errno::EINVAL)?.timer();
    kernel.store(result, &timer.setting(&kernel.clock))
}
