//! Clocks and sleeps.

use libc::{
    CLOCK_MONOTONIC, CLOCK_MONOTONIC_COARSE, CLOCK_MONOTONIC_RAW, CLOCK_REALTIME,
    CLOCK_REALTIME_COARSE, RUSAGE_CHILDREN, RUSAGE_SELF, RUSAGE_THREAD, TIMER_ABSTIME, c_int,
    clockid_t,
};
use nix::errno::Errno;
use zerocopy::FromZeros as _;

use crate::{
    abi::{CLOCK_TICK_NS, ClockKind, Rusage, SECOND_NS, Timespec, Timeval, Timezone, Tms, UserPtr},
    kernel::{
        notice::Notice,
        routines::call::{OK, Outcome, value},
        state::Kernel,
        threads::thread::Wait,
    },
};

/// Reads a clock for the program. The vDSO must not show an earlier time afterwards.
fn read_clock(kernel: &mut Kernel, clock: clockid_t) -> Result<u64, Errno> {
    kernel.threads.process().memory.expire_time();

    if matches!(ClockKind::of(clock), Ok(ClockKind::Wall)) {
        kernel.announce(&Notice::ReadsWallClock);
    }

    let time = match ClockKind::of(clock)? {
        ClockKind::Wall | ClockKind::Monotonic => Ok(kernel.clock.read(clock)),
        ClockKind::ProcessTime(id) => kernel.threads.named_process(id).map(|(_, it)| it.cpu_time()),
        ClockKind::ThreadTime(id) => kernel.threads.named_thread(id).map(|it| it.cpu_time()),
    };
    time.map_err(|_| Errno::EINVAL)
}

/// Requires a clock that moves while all threads wait.
pub(super) fn check_timer_clock(kernel: &mut Kernel, clock: clockid_t) -> Result<(), Errno> {
    // On Linux these can only be read.
    if matches!(clock, CLOCK_MONOTONIC_RAW | CLOCK_MONOTONIC_COARSE | CLOCK_REALTIME_COARSE) {
        return Err(Errno::EOPNOTSUPP);
    }

    match ClockKind::of(clock)? {
        ClockKind::Wall | ClockKind::Monotonic => Ok(()),
        ClockKind::ProcessTime(_) | ClockKind::ThreadTime(_) => {
            kernel.recorder.refuse("a timer on CPU time", Errno::EINVAL)
        }
    }
}

pub(crate) fn clock_gettime(
    kernel: &mut Kernel,
    clock: clockid_t,
    result: UserPtr<Timespec>,
) -> Outcome {
    let now = read_clock(kernel, clock)?;
    kernel.store(result, &Timespec::from_nanos(now))
}

pub(crate) fn clock_getres(
    kernel: &mut Kernel,
    clock: clockid_t,
    result: UserPtr<Timespec>,
) -> Outcome {
    read_clock(kernel, clock)?;
    kernel.store_optional(result, &Timespec::from_nanos(1))
}

pub(crate) fn gettimeofday(
    kernel: &mut Kernel,
    result: UserPtr<Timeval>,
    zone: UserPtr<Timezone>,
) -> Outcome {
    let now = read_clock(kernel, CLOCK_REALTIME)?;
    kernel.store_optional(zone, &Timezone::new_zeroed())?;
    kernel.store_optional(result, &Timeval::from_nanos(now))
}

pub(crate) fn time(kernel: &mut Kernel, result: UserPtr<u64>) -> Outcome {
    let seconds = read_clock(kernel, CLOCK_REALTIME)? / SECOND_NS;
    kernel.store_optional(result, &seconds).and(value(seconds))
}

pub(crate) fn times(kernel: &mut Kernel, result: UserPtr<Tms>) -> Outcome {
    let process = kernel.threads.process();
    let used = Tms {
        user: process.cpu_time() / CLOCK_TICK_NS,
        children_user: process.children_cpu_time() / CLOCK_TICK_NS,
        ..Tms::new_zeroed()
    };

    kernel.store_optional(result, &used)?;
    value(read_clock(kernel, CLOCK_MONOTONIC)? / CLOCK_TICK_NS)
}

pub(crate) fn getrusage(kernel: &mut Kernel, who: c_int, result: UserPtr<Rusage>) -> Outcome {
    let cpu_time = match who {
        RUSAGE_SELF => kernel.threads.process().cpu_time(),
        RUSAGE_CHILDREN => kernel.threads.process().children_cpu_time(),
        RUSAGE_THREAD => kernel.threads.thread().cpu_time(),
        _ => return Err(Errno::EINVAL),
    };
    kernel.store(result, &Rusage::of(cpu_time))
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
    check_timer_clock(kernel, clock)?;
    let time = kernel.load_time(time)?.ok_or(Errno::EFAULT)?;
    if flags & TIMER_ABSTIME != 0 {
        let duration = kernel.clock.timeout_until(clock, time);
        return kernel.wait(Wait::Sleep, Some(duration), OK);
    }

    // A coarse timer makes a short sleep late, but does not add to the time that is left of it.
    let extension = if time > 0 { kernel.min_sleep.saturating_sub(time) } else { 0 };
    let is_first_attempt = kernel.progress().deadline.is_none();
    let outcome = kernel.wait(Wait::Sleep, Some(time + extension), OK);
    if is_first_attempt {
        kernel.progress().latency += extension;
    }
    kernel.progress().remaining = remaining;
    outcome
}
