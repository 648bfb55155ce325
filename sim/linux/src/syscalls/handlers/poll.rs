//! epoll, `poll` and `select`.

use std::rc::Rc;

use libc::{EPOLL_CTL_ADD, EPOLL_CTL_DEL, EPOLL_CTL_MOD, POLLNVAL, c_int};
use nix::errno::Errno;

use crate::{
    abi::{
        Buffer, EpollEvent, EpollFlags, Fd, MAX_DESCRIPTORS, OFlag, PollFd, PollTimeout, SignalSet,
        Time, Timespec, Timeval, UserPtr,
    },
    kernel::{
        file::epoll::{Epoll, nest},
        notice::Notice,
        readiness::ALWAYS_REPORTED,
        routines::call::{OK, Outcome, Reply, value},
        state::Kernel,
        threads::thread::Wait,
    },
};

/// The events that make a descriptor ready in each of the sets of `select`.
const SELECTED: [EpollFlags; 3] = [
    EpollFlags::EPOLLIN.union(ALWAYS_REPORTED),
    EpollFlags::EPOLLOUT.union(EpollFlags::EPOLLERR),
    EpollFlags::EPOLLPRI,
];
/// The number of descriptors in each word of such a set.
const WORD_BITS: usize = u64::BITS as usize;

/// The events that may go with `EPOLLEXCLUSIVE`. That flag needs no effect, because Linux wakes "one or more" waiters.
const EXCLUSIVE_EVENTS: EpollFlags = ALWAYS_REPORTED
    .union(EpollFlags::EPOLLIN)
    .union(EpollFlags::EPOLLOUT)
    .union(EpollFlags::EPOLLET)
    .union(EpollFlags::EPOLLWAKEUP)
    .union(EpollFlags::EPOLLEXCLUSIVE);
const MAX_EVENTS: c_int = c_int::MAX / size_of::<EpollEvent>() as c_int;

type FdSetPtr = UserPtr<u64>;

pub(crate) fn epoll_create(kernel: &mut Kernel, size: c_int) -> Outcome {
    if size > 0 { epoll_create1(kernel, OFlag::empty()) } else { Err(Errno::EINVAL) }
}

pub(crate) fn epoll_create1(kernel: &mut Kernel, flags: OFlag) -> Outcome {
    if !OFlag::O_CLOEXEC.contains(flags) {
        return Err(Errno::EINVAL);
    }
    value(kernel.install(Epoll::default(), flags | OFlag::O_RDWR)?)
}

pub(crate) fn epoll_ctl(
    kernel: &mut Kernel,
    epoll: Fd,
    operation: c_int,
    fd: Fd,
    event: UserPtr<EpollEvent>,
) -> Outcome {
    let description = kernel.description(epoll)?;
    let member = kernel.description(fd)?;
    if member.file().is_seekable() {
        return Err(Errno::EPERM);
    }
    if Rc::ptr_eq(&description, &member) {
        return Err(Errno::EINVAL);
    }

    let epoll = || description.downcast::<Epoll>().ok_or(Errno::EINVAL);
    let is_member = epoll()?.contains(fd, &member);
    if operation == EPOLL_CTL_DEL {
        epoll()?.remove(fd, &member);
        return if is_member { OK } else { Err(Errno::ENOENT) };
    }

    let event = kernel.load(event)?;
    let events = EpollFlags::from_bits_retain(event.events);
    let may_be_exclusive = operation == EPOLL_CTL_ADD
        && EXCLUSIVE_EVENTS.contains(events)
        && member.downcast::<Epoll>().is_none();
    match operation {
        _ if events.contains(EpollFlags::EPOLLEXCLUSIVE) && !may_be_exclusive => {
            return Err(Errno::EINVAL);
        }
        EPOLL_CTL_ADD if is_member => return Err(Errno::EEXIST),
        EPOLL_CTL_ADD => nest(&description, &member)?,
        EPOLL_CTL_MOD if !is_member => return Err(Errno::ENOENT),
        EPOLL_CTL_MOD if !epoll()?.is_exclusive(fd, &member) => {}
        _ => return Err(Errno::EINVAL),
    }

    // Another thread may already wait on this epoll.
    epoll()?.insert(fd, &member, event);
    kernel.threads.notify();
    OK
}

pub(crate) fn epoll_wait(
    kernel: &mut Kernel,
    fd: Fd,
    result: UserPtr<EpollEvent>,
    capacity: c_int,
    timeout: PollTimeout,
) -> Outcome {
    let description = kernel.description(fd)?;
    kernel.announce(&Notice::WaitsOnEpoll { epoll: &description, timeout: timeout.0 });
    let mut epoll = description.downcast::<Epoll>().ok_or(Errno::EINVAL)?;
    if !(1..=MAX_EVENTS).contains(&capacity) {
        return Err(Errno::EINVAL);
    }

    let pending = kernel.threads.pending().set();
    let events =
        epoll.take_events(pending, capacity as usize, |count| kernel.threads.draw_index(count));
    if events.is_empty() {
        return kernel.wait(Wait::Change, timeout.0, OK);
    }
    kernel.store_array(result, &events).and(value(events.len()))
}

pub(crate) fn epoll_pwait(
    kernel: &mut Kernel,
    fd: Fd,
    result: UserPtr<EpollEvent>,
    capacity: c_int,
    timeout: PollTimeout,
    mask: UserPtr<SignalSet>,
    mask_bytes: usize,
) -> Outcome {
    set_mask(kernel, mask, mask_bytes)?;
    epoll_wait(kernel, fd, result, capacity, timeout)
}

fn set_mask(kernel: &mut Kernel, mask: UserPtr<SignalSet>, bytes: usize) -> Result<(), Errno> {
    if !mask.is_null() && bytes != size_of::<SignalSet>() {
        return Err(Errno::EINVAL);
    }
    kernel.set_wait_mask(mask)
}

/// Replaces a timeout with the time that is left, as Linux does. A constant timeout may be in read-only memory.
fn store_time_left<const UNIT_NS: u64>(kernel: &mut Kernel, timeout: UserPtr<Time<UNIT_NS>>) {
    let now = kernel.clock.now();
    if let Some(left) = kernel.progress().time_left(now) {
        let _ = kernel.store(timeout, &Time::from_nanos(left));
    }
}

fn events_of(kernel: &mut Kernel, fd: Fd) -> Result<EpollFlags, Errno> {
    Ok(kernel.description(fd)?.readiness(kernel.threads.pending().set()).events)
}

pub(crate) fn poll(
    kernel: &mut Kernel,
    list: UserPtr<PollFd>,
    count: usize,
    timeout: PollTimeout,
) -> Outcome {
    if count > MAX_DESCRIPTORS as usize {
        return Err(Errno::EINVAL);
    }

    let mut entries = kernel.load_array(list, count)?;
    for entry in &mut entries {
        let wanted = EpollFlags::from_bits_retain(entry.wanted.into()) | ALWAYS_REPORTED;
        entry.returned = match events_of(kernel, entry.fd) {
            Ok(events) => (events & wanted).bits() as u16,
            Err(_) if entry.fd < Fd(0) => 0,
            Err(_) => POLLNVAL.cast_unsigned(),
        };
    }

    // After a timeout the call goes on, because it must still clear the results.
    let ready = entries.iter().filter(|entry| entry.returned != 0).count();
    if ready == 0
        && let Reply::Park(wait) = kernel.wait(Wait::Change, timeout.0, OK)?
    {
        return Ok(Reply::Park(wait));
    }
    kernel.store_array(list, &entries).and(value(ready))
}

pub(crate) fn ppoll(
    kernel: &mut Kernel,
    list: UserPtr<PollFd>,
    count: usize,
    timeout: UserPtr<Timespec>,
    mask: UserPtr<SignalSet>,
    mask_bytes: usize,
) -> Outcome {
    set_mask(kernel, mask, mask_bytes)?;
    let duration = kernel.load_time(timeout)?;
    kernel.progress().remaining = timeout;

    let reply = poll(kernel, list, count, PollTimeout(duration))?;
    if matches!(reply, Reply::Value(_)) {
        store_time_left(kernel, timeout);
    }
    Ok(reply)
}

pub(crate) fn select(
    kernel: &mut Kernel,
    count: c_int,
    readable: FdSetPtr,
    writable: FdSetPtr,
    exceptional: FdSetPtr,
    timeout: UserPtr<Timeval>,
) -> Outcome {
    select_sets(kernel, count, [readable, writable, exceptional], timeout)
}

/// The last argument points to the address and the size of the mask, because a call has no seventh.
pub(crate) fn pselect6(
    kernel: &mut Kernel,
    count: c_int,
    readable: FdSetPtr,
    writable: FdSetPtr,
    exceptional: FdSetPtr,
    timeout: UserPtr<Timespec>,
    mask: UserPtr<Buffer>,
) -> Outcome {
    if let Some(mask) = kernel.load_optional(mask)? {
        set_mask(kernel, mask.start.cast(), mask.length)?;
    }
    kernel.progress().remaining = timeout;
    select_sets(kernel, count, [readable, writable, exceptional], timeout)
}

fn select_sets<const UNIT_NS: u64>(
    kernel: &mut Kernel,
    count: c_int,
    sets: [FdSetPtr; 3],
    timeout: UserPtr<Time<UNIT_NS>>,
) -> Outcome {
    let count = usize::try_from(count.min(MAX_DESCRIPTORS)).map_err(|_| Errno::EINVAL)?;
    let duration = kernel.load_time(timeout)?;

    // The results replace the sets, which a later attempt reads again. So they are stored only when the call ends.
    let mut results = Vec::new();
    let mut ready = 0;
    for (set, wanted) in sets.into_iter().zip(SELECTED).filter(|(set, _)| !set.is_null()) {
        let words = kernel.load_array(set, count.div_ceil(WORD_BITS))?;
        let mut result = vec![0; words.len()];
        for fd in (0..count).filter(|fd| words[fd / WORD_BITS] >> (fd % WORD_BITS) & 1 == 1) {
            if events_of(kernel, Fd(fd as c_int))?.intersects(wanted) {
                result[fd / WORD_BITS] |= 1 << (fd % WORD_BITS);
                ready += 1;
            }
        }
        results.push((set, result));
    }

    if ready == 0
        && let Reply::Park(wait) = kernel.wait(Wait::Change, duration, OK)?
    {
        return Ok(Reply::Park(wait));
    }

    store_time_left(kernel, timeout);
    for (set, result) in results {
        kernel.store_array(set, &result)?;
    }
    value(ready)
}
