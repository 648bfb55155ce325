//! The calls on the scheduling of threads. Their settings only read back, because the seed decides the order.

use std::ops::RangeInclusive;

use libc::{
    PRIO_PGRP, PRIO_PROCESS, PRIO_USER, RLIMIT_NICE, RLIMIT_RTPRIO, SCHED_BATCH, SCHED_FIFO,
    SCHED_IDLE, SCHED_OTHER, SCHED_RESET_ON_FORK, SCHED_RR, c_int, pid_t,
};
use nix::errno::Errno;

use crate::{
    abi::{Id, Timespec, UserPtr},
    kernel::{
        routines::call::{OK, Outcome, value},
        state::Kernel,
        threads::{scheduler::QUANTUM_NS, thread::ThreadAttributes},
    },
};

const NICENESS: RangeInclusive<c_int> = -20..=19;
const MAX_REALTIME_PRIORITY: c_int = 99;

/// A priority for I/O has its class above this bit, and its level in that class below.
const IO_CLASS_SHIFT: c_int = 13;
const IO_LEVELS: c_int = 8;
const IO_CLASS_NONE: c_int = 0;
const IO_CLASS_REALTIME: c_int = 1;
const IO_CLASS_BEST_EFFORT: c_int = 2;
const IO_CLASS_IDLE: c_int = 3;

/// Returns the id that an argument names, where zero stands for the current thread.
fn id_of(kernel: &Kernel, thread: pid_t) -> Result<Id, Errno> {
    let id = Id::try_from(thread).map_err(|_| Errno::EINVAL)?;
    Ok(if id == 0 { kernel.threads.thread_id() } else { id })
}

fn attributes_of(kernel: &Kernel, thread: pid_t) -> Result<&ThreadAttributes, Errno> {
    kernel.threads.attributes_of(id_of(kernel, thread)?).ok_or(Errno::ESRCH)
}

/// Changes the attributes of a thread, if the caller may. Those of a zombie no longer matter.
fn adjust(kernel: &mut Kernel, id: Id, change: impl FnOnce(&mut ThreadAttributes)) -> Outcome {
    kernel.check_adjustment(id)?;
    if let Ok(thread) = kernel.threads.named_thread(id) {
        change(&mut thread.attributes);
    }
    OK
}

fn priorities_of(policy: c_int) -> Result<RangeInclusive<c_int>, Errno> {
    match policy {
        SCHED_OTHER | SCHED_BATCH | SCHED_IDLE => Ok(0..=0),
        SCHED_FIFO | SCHED_RR => Ok(1..=MAX_REALTIME_PRIORITY),
        _ => Err(Errno::EINVAL),
    }
}

pub(crate) fn sched_yield(kernel: &mut Kernel) -> Outcome {
    kernel.threads.yield_to_others();
    OK
}

pub(crate) fn sched_getaffinity(
    kernel: &mut Kernel,
    thread: pid_t,
    capacity: u32,
    result: UserPtr<u64>,
) -> Outcome {
    if (capacity as usize) < size_of::<u64>() {
        return Err(Errno::EINVAL);
    }
    let cores = attributes_of(kernel, thread).map_err(|_| Errno::ESRCH)?.cores;
    kernel.store(result, &cores).and(value(size_of::<u64>()))
}

pub(crate) fn sched_setaffinity(
    kernel: &mut Kernel,
    thread: pid_t,
    _length: u32,
    first_byte: UserPtr,
) -> Outcome {
    let cores = u64::from(kernel.load(first_byte)?) & kernel.threads.all_cores();
    if cores == 0 {
        return Err(Errno::EINVAL);
    }
    let id = id_of(kernel, thread).map_err(|_| Errno::ESRCH)?;
    adjust(kernel, id, |attributes| attributes.cores = cores)
}

pub(crate) fn getcpu(kernel: &mut Kernel, core: UserPtr<u32>, numa_node: UserPtr<u32>) -> Outcome {
    let first = kernel.threads.thread().attributes.cores.trailing_zeros();
    kernel.store_optional(core, &first)?;
    kernel.store_optional(numa_node, &0)
}

pub(crate) fn sched_getscheduler(kernel: &mut Kernel, thread: pid_t) -> Outcome {
    value(attributes_of(kernel, thread)?.policy)
}

pub(crate) fn sched_setscheduler(
    kernel: &mut Kernel,
    thread: pid_t,
    policy: c_int,
    priority: UserPtr<c_int>,
) -> Outcome {
    let priority = kernel.load(priority)?;
    attributes_of(kernel, thread)?;
    if !priorities_of(policy & !SCHED_RESET_ON_FORK)?.contains(&priority) {
        return Err(Errno::EINVAL);
    }
    if priority > 0 && priority as u64 <= kernel.threads.process().limits.soft(RLIMIT_RTPRIO) {
        return kernel.recorder.refuse("a real-time priority", Errno::EPERM);
    }
    if priority > 0 {
        return Err(Errno::EPERM);
    }

    adjust(kernel, id_of(kernel, thread)?, |attributes| attributes.policy = policy)
}

pub(crate) fn sched_getparam(
    kernel: &mut Kernel,
    thread: pid_t,
    priority: UserPtr<c_int>,
) -> Outcome {
    attributes_of(kernel, thread)?;
    kernel.store(priority, &0)
}

pub(crate) fn sched_setparam(
    kernel: &mut Kernel,
    thread: pid_t,
    priority: UserPtr<c_int>,
) -> Outcome {
    let policy = attributes_of(kernel, thread)?.policy;
    sched_setscheduler(kernel, thread, policy, priority)
}

pub(crate) fn sched_get_priority_min(_: &mut Kernel, policy: c_int) -> Outcome {
    value(*priorities_of(policy)?.start())
}

pub(crate) fn sched_get_priority_max(_: &mut Kernel, policy: c_int) -> Outcome {
    value(*priorities_of(policy)?.end())
}

pub(crate) fn sched_rr_get_interval(
    kernel: &mut Kernel,
    thread: pid_t,
    result: UserPtr<Timespec>,
) -> Outcome {
    attributes_of(kernel, thread)?;
    kernel.store(result, &Timespec::from_nanos(QUANTUM_NS))
}

/// Returns the ids that the first arguments of `getpriority` select: one thread, or those of a group or a user. There is at least one.
fn select(kernel: &mut Kernel, which: u32, id: Id) -> Result<Vec<Id>, Errno> {
    let or_own = |own| if id == 0 { own } else { id };
    let group = or_own(kernel.threads.process().group);
    let user = or_own(kernel.credentials_mut().user.real);

    let threads = &kernel.threads;
    let mut ids = match which {
        PRIO_PROCESS => vec![or_own(threads.thread_id())],
        PRIO_PGRP => threads.threads_where(|thread| {
            threads.find_process(thread.process()).is_some_and(|process| process.group == group)
        }),
        PRIO_USER => {
            threads.threads_where(|thread| thread.attributes.credentials.user.real == user)
        }
        _ => return Err(Errno::EINVAL),
    };
    ids.retain(|id| threads.attributes_of(*id).is_some());
    if ids.is_empty() { Err(Errno::ESRCH) } else { Ok(ids) }
}

/// Returns the least value among the selected threads, which is the highest priority.
fn least_of(
    kernel: &mut Kernel,
    which: u32,
    id: Id,
    field: fn(&ThreadAttributes) -> c_int,
) -> Result<c_int, Errno> {
    let ids = select(kernel, which, id)?.into_iter();
    ids.filter_map(|id| kernel.threads.attributes_of(id).map(field)).min().ok_or(Errno::ESRCH)
}

/// Returns a niceness as `getpriority` and `RLIMIT_NICE` have it. That is positive, so that it does not look like an error.
fn rank_of(niceness: c_int) -> u64 {
    (NICENESS.end() + 1 - niceness) as u64
}

pub(crate) fn getpriority(kernel: &mut Kernel, which: u32, id: Id) -> Outcome {
    value(rank_of(least_of(kernel, which, id, |attributes| attributes.niceness)?))
}

pub(crate) fn setpriority(kernel: &mut Kernel, which: u32, id: Id, new: c_int) -> Outcome {
    let new = new.clamp(*NICENESS.start(), *NICENESS.end());

    // One thread that refuses does not keep the others from changing.
    let mut outcome = OK;
    for id in select(kernel, which, id)? {
        if let Err(error) = set_niceness(kernel, id, new) {
            outcome = Err(error);
        }
    }
    outcome
}

fn set_niceness(kernel: &mut Kernel, id: Id, new: c_int) -> Outcome {
    kernel.check_adjustment(id)?;
    if let Some(thread) = kernel.threads.find_thread(id)
        && let Some(process) = kernel.threads.find_process(thread.process())
        && new < thread.attributes.niceness
        && rank_of(new) > process.limits.soft(RLIMIT_NICE)
    {
        return Err(Errno::EACCES);
    }
    adjust(kernel, id, |attributes| attributes.niceness = new)
}

/// The calls on I/O number the kinds of selection from one.
pub(crate) fn ioprio_get(kernel: &mut Kernel, which: u32, id: Id) -> Outcome {
    value(least_of(kernel, which.wrapping_sub(1), id, |attributes| attributes.io_priority)?)
}

pub(crate) fn ioprio_set(kernel: &mut Kernel, which: u32, id: Id, priority: c_int) -> Outcome {
    match (priority >> IO_CLASS_SHIFT, priority & ((1 << IO_CLASS_SHIFT) - 1)) {
        (IO_CLASS_REALTIME, _) => return Err(Errno::EPERM),
        (IO_CLASS_NONE, 0) | (IO_CLASS_BEST_EFFORT, 0..IO_LEVELS) | (IO_CLASS_IDLE, _) => {}
        _ => return Err(Errno::EINVAL),
    }

    for id in select(kernel, which.wrapping_sub(1), id)? {
        adjust(kernel, id, |attributes| attributes.io_priority = priority)?;
    }
    OK
}
