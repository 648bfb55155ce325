//! The calls that lock files.

use std::{mem::offset_of, ops::Range, rc::Rc};

use libc::{
    F_GETLK, F_OFD_GETLK, F_OFD_SETLKW, F_RDLCK, F_SETLK, F_SETLKW, F_UNLCK, F_WRLCK, LOCK_EX,
    LOCK_NB, LOCK_SH, LOCK_UN, SEEK_CUR, SEEK_END, SEEK_SET, c_int,
};
use nix::errno::Errno;
use zerocopy::FromZeros as _;

use crate::{
    abi::{Fd, Flock, Id, LockRequest, UserPtr},
    kernel::{
        file::description::{Description, check_offset},
        fs::{
            claims::ClaimKind,
            locks::{AwaitedRange, Lock, LockOwner},
        },
        routines::call::{OK, Outcome},
        state::Kernel,
        threads::thread::Wait,
    },
};

pub(crate) fn flock(kernel: &mut Kernel, fd: Fd, operation: c_int) -> Outcome {
    let description = kernel.description(fd)?;
    claim_lock(kernel, &description)?;
    let file = description.status()?.id();
    let owner = LockOwner::Description(Rc::<Description>::downgrade(&description));
    let wanted = Lock { file, owner, range: None, is_exclusive: operation & LOCK_EX != 0 };

    match operation & !LOCK_NB {
        LOCK_UN => unlock(kernel, &wanted),
        LOCK_SH | LOCK_EX => lock(kernel, wanted, operation & LOCK_NB == 0),
        _ => Err(Errno::EINVAL),
    }
}

/// Handles the commands of `fcntl` on locks.
pub(super) fn lock_range(
    kernel: &mut Kernel,
    description: &Rc<Description>,
    command: c_int,
    argument: UserPtr<Flock>,
) -> Outcome {
    let request: LockRequest = kernel.load(argument.cast())?;
    let kind = c_int::from(request.kind);
    let is_query = matches!(command, F_GETLK | F_OFD_GETLK);
    let file = description.status()?.id();

    match kind {
        F_RDLCK | F_WRLCK if is_query => {}
        F_RDLCK if !description.is_readable() => return Err(Errno::EBADF),
        F_WRLCK if !description.is_writable() => return Err(Errno::EBADF),
        F_RDLCK | F_WRLCK | F_UNLCK if !is_query => {}
        _ => return Err(Errno::EINVAL),
    }

    claim_lock(kernel, description)?;
    let owner = match command {
        F_GETLK | F_SETLK | F_SETLKW => LockOwner::Process(kernel.threads.process_id()),
        _ => LockOwner::Description(Rc::<Description>::downgrade(description)),
    };
    let range = Some(range_of(request, description)?);
    let wanted = Lock { file, owner, range, is_exclusive: kind == F_WRLCK };

    if is_query {
        let conflict = kernel.locks.conflict_with(&wanted).cloned();
        store_conflict(kernel, argument, conflict)
    } else if kind == F_UNLCK {
        unlock(kernel, &wanted)
    } else {
        lock(kernel, wanted, matches!(command, F_SETLKW | F_OFD_SETLKW))
    }
}

fn claim_lock(kernel: &mut Kernel, description: &Description) -> Result<(), Errno> {
    let Some(file) = description.own_file() else { return Ok(()) };
    kernel.claim_while_open(description, &file, ClaimKind::Lock)
}

fn range_of(request: LockRequest, description: &Description) -> Result<Range<u64>, Errno> {
    let origin = match c_int::from(request.whence) {
        SEEK_CUR => description.offset(),
        SEEK_END => description.status()?.length(),
        SEEK_SET => 0,
        _ => return Err(Errno::EINVAL),
    };
    let start = origin.checked_add_signed(request.start).ok_or(Errno::EINVAL)?;

    // A length of zero covers the rest of the file, however it grows. A negative one ends at the start.
    Ok(match request.length {
        0 => start..u64::MAX,
        length @ ..0 => start.checked_add_signed(length).ok_or(Errno::EINVAL)?..start,
        length => {
            start
                ..check_offset(start.saturating_add_signed(length - 1))
                    .map_err(|_| Errno::EOVERFLOW)?
                    + 1
        }
    })
}

fn store_conflict(kernel: &mut Kernel, result: UserPtr<Flock>, conflict: Option<Lock>) -> Outcome {
    let Some(lock) = conflict else {
        return kernel.store(result.at(offset_of!(Flock, request.kind)), &(F_UNLCK as i16));
    };

    let range = lock.range.unwrap_or_default();
    let request = LockRequest {
        kind: if lock.is_exclusive { F_WRLCK } else { F_RDLCK } as i16,
        start: range.start.cast_signed(),
        length: if range.end == u64::MAX { 0 } else { (range.end - range.start).cast_signed() },
        ..LockRequest::new_zeroed()
    };
    let owner = if let LockOwner::Process(id) = lock.owner { id } else { Id::MAX };
    kernel.store(result, &Flock { request, owner, _padding: 0 })
}

fn lock(kernel: &mut Kernel, wanted: Lock, waits: bool) -> Outcome {
    let range = AwaitedRange::of(&wanted).filter(|_| waits);
    if !kernel.locks.try_lock(wanted) {
        if range.is_some_and(|range| would_deadlock(kernel, range)) {
            return Err(Errno::EDEADLK);
        }
        kernel.progress().awaited_range = range;

        // The first attempt may have released a shared lock, for which another thread waits.
        if kernel.progress().parked.is_none() {
            kernel.threads.notify();
        }
        return kernel.wait(Wait::Change, (!waits).then_some(0), Err(Errno::EAGAIN));
    }

    // It may have replaced an exclusive lock with a shared one.
    kernel.threads.notify();
    OK
}

fn would_deadlock(kernel: &mut Kernel, range: AwaitedRange) -> bool {
    let threads = &kernel.threads;
    let awaited_by = |process| {
        let mut members = threads.threads_of(process).into_iter();
        members.find_map(|id| threads.find_thread(id)?.progress.awaited_range)
    };
    kernel.locks.would_deadlock(threads.process_id(), range, awaited_by)
}

fn unlock(kernel: &mut Kernel, wanted: &Lock) -> Outcome {
    kernel.locks.unlock(wanted);
    kernel.threads.notify();
    OK
}
