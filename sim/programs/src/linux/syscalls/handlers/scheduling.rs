//! The calls on the scheduling of threads. Their settings only read back, because the seed decides the order.

use std::ops::RangeInclusive;

use libc::{
    PRIO_PROCESS, SCHED_BATCH, SCHED_FIFO, SCHED_IDLE, SCHED_OTHER, SCHED_RESET_ON_FORK, SCHED_RR,
    c_int, pid_t,
};
use nix::errno::Errno;

use crate::linux::{
    abi::{Id, Timespec, UserPtr},
    kernel::{
        routines::call::{OK, Outcome, value},
        state::Kernel,
        threads::{process::INIT_ID, scheduler::QUANTUM_NS, thread::ThreadAttributes},
    },
};

const NICENESS: RangeInclusive<c_int> = -20..=19;
const MAX_REALTIME_PRIORITY: c_int = 99;

fn attributes_of(kernel: &mut Kernel, thread: pid_t) -> Result<&mut ThreadAttributes, Errno> {
    let id = Id::try_from(thread).map_err(|_| Errno::EINVAL)?;
    Ok(&mut kernel.threads.named_thread(id)?.attributes)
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
    thread: Id,
    capacity: u32,
    result: UserPtr<u64>,
) -> Outcome {
    if (capacity as usize) < size_of::<u64>() {
        return Err(Errno::EINVAL);
    }
    let cores = kernel.threads.named_thread(thread)?.attributes.cores;
    kernel.store(result, &cores).and(value(size_of::<u64>()))
}

pub(crate) fn sched_setaffinity(
    kernel: &mut Kernel,
    thread: Id,
    _length: u32,
    first_byte: UserPtr,
) -> Outcome {
    let cores = u64::from(kernel.load(first_byte)?) & kernel.threads.all_cores();
    if cores == 0 {
        return Err(Errno::EINVAL);
    }
    kernel.threads.named_thread(thread)?.attributes.cores = cores;
    OK
}

pub(crate) fn getcpu(kernel: &mut Kernel, core: UserPtr<u32>, numa_node: UserPtr<u32>) -> Outcome {
    let first = kernel.threads.thread().attributes.cores.trailing_zeros();
    kernel.store_optional(core, &first)?;
    kernel.store_optional(numa_node, &0)
}

pub(crate) fn sched_getscheduler(kernel: &mut Kernel, thread: pid_t) -> Outcome {
    if thread.cast_unsigned() == INIT_ID {
        return value(SCHED_OTHER);
    }
    value(attributes_of(kernel, thread)?.policy)
}

pub(crate) fn sched_setscheduler(
    kernel: &mut Kernel,
    thread: pid_t,
    policy: c_int,
    priority: UserPtr<c_int>,
) -> Outcome {
    let priority = kernel.load(priority)?;
    let attributes = attributes_of(kernel, thread)?;
    if !priorities_of(policy & !SCHED_RESET_ON_FORK)?.contains(&priority) {
        return Err(Errno::EINVAL);
    }
    if priority > 0 {
        return Err(Errno::EPERM);
    }

    attributes.policy = policy;
    OK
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

fn niceness_of(kernel: &mut Kernel, which: u32, id: Id) -> Result<&mut c_int, Errno> {
    if which != PRIO_PROCESS {
        return kernel.recorder.refuse("the priority of a group or a user", Errno::EINVAL);
    }
    Ok(&mut kernel.threads.named_thread(id)?.attributes.niceness)
}

/// The result is positive, so that it does not look like an error.
pub(crate) fn getpriority(kernel: &mut Kernel, which: u32, id: Id) -> Outcome {
    value(NICENESS.end() + 1 - *niceness_of(kernel, which, id)?)
}

pub(crate) fn setpriority(kernel: &mut Kernel, which: u32, id: Id, new: c_int) -> Outcome {
    let niceness = niceness_of(kernel, which, id)?;
    if new < *niceness {
        return Err(Errno::EACCES);
    }
    *niceness = new.min(*NICENESS.end());
    OK
}
