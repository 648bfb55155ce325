//! System V's shared memory and semaphores.

use libc::{
    CLOCK_REALTIME, GETALL, GETPID, GETVAL, IPC_RMID, IPC_STAT, SETALL, SETVAL, SHM_EXEC,
    SHM_HUGETLB, SHM_RDONLY, SHM_REMAP, SHM_RND, c_int,
};
use nix::errno::Errno;
use zerocopy::FromZeros as _;

use super::memory::{map_real_descriptor, munmap};
use crate::{
    abi::{
        MapFlags, PAGE_BYTES, ProtFlags, SECOND_NS, SegmentStatus, SemaphoreOperation,
        SemaphoreStatus, Timespec, UserPtr, Variadic,
    },
    kernel::{
        ipc::{MAX_OBJECTS, MAX_SEMAPHORES, Segment, Semaphore, SemaphoreSet},
        memory::address_space::{Backing, SharedAddress},
        routines::call::{OK, Outcome, value},
        state::Kernel,
        threads::thread::Wait,
    },
    platform::MappingSource,
};

/// The maximum number of operations in one call, as on Linux.
const MAX_OPERATIONS: u32 = 500;

fn purge_segments(kernel: &mut Kernel) {
    let backings = kernel.threads.backings();
    kernel.machine.segments.purge(|id| backings.contains(&Backing::Segment(id)));
}

/// Reports a full table, which is smaller than that of Linux.
fn check_space(kernel: &mut Kernel, id: Result<c_int, Errno>) -> Result<c_int, Errno> {
    if id == Err(Errno::ENOSPC) {
        let what = format_args!("more than {MAX_OBJECTS} System V objects of one kind");
        return kernel.refuse_at_limit(what, Errno::ENOSPC);
    }
    id
}

pub(crate) fn shmget(kernel: &mut Kernel, key: c_int, length: u64, flags: c_int) -> Outcome {
    // The machine has no huge pages.
    if flags & SHM_HUGETLB != 0 {
        return Err(Errno::ENOMEM);
    }

    purge_segments(kernel);
    let owner = kernel.credentials().owner();
    let id = kernel
        .machine
        .segments
        .open(key, flags, owner, || Segment::new(length, kernel.threads.process_id()));

    let id = check_space(kernel, id)?;
    if length > kernel.machine.segments.get(id)?.length { Err(Errno::EINVAL) } else { value(id) }
}

pub(crate) fn shmat(kernel: &mut Kernel, id: c_int, address: UserPtr, flags: c_int) -> Outcome {
    if flags & SHM_REMAP != 0 {
        return kernel
            .recorder
            .refuse("a segment in place of a mapping (SHM_REMAP)", Errno::EINVAL);
    }

    purge_segments(kernel);
    let Segment { ref memory, length, .. } = *kernel.machine.segments.get(id)?;
    kernel.session.watch_segment(memory);

    let is_writable = flags & SHM_RDONLY == 0;
    let (thread, process) = kernel.threads.thread_and_process();
    process
        .memory
        .open_for_mapping(&mut thread.tracee, &MappingSource::Segment { memory, is_writable })?;

    let mut access = ProtFlags::PROT_READ;
    access.set(ProtFlags::PROT_WRITE, is_writable);
    access.set(ProtFlags::PROT_EXEC, flags & SHM_EXEC != 0);

    let excess = if flags & SHM_RND == 0 { 0 } else { address.address() % PAGE_BYTES };
    let address = UserPtr::new(address.address() - excess);
    let mut placement = MapFlags::MAP_SHARED;
    placement.set(MapFlags::MAP_FIXED_NOREPLACE, !address.is_null());
    map_real_descriptor(kernel, address, length, access, placement, 0, Some(Backing::Segment(id)))
}

pub(crate) fn shmdt(kernel: &mut Kernel, start: UserPtr) -> Outcome {
    let shared = kernel.threads.process().memory.shared_at(start.address());
    let Some(SharedAddress { backing: Backing::Segment(id), offset: 0 }) = shared else {
        return Err(Errno::EINVAL);
    };

    let length = kernel.machine.segments.get(id)?.length;
    munmap(kernel, start, length)
}

pub(crate) fn shmctl(
    kernel: &mut Kernel,
    id: c_int,
    command: c_int,
    result: UserPtr<SegmentStatus>,
) -> Outcome {
    purge_segments(kernel);
    let segments = &mut kernel.machine.segments;

    match command {
        IPC_RMID => segments.remove(id).and(OK),
        IPC_STAT => {
            let Segment { length, creator, .. } = *segments.get(id)?;
            let attachments =
                kernel.threads.backings().iter().filter(|it| **it == Backing::Segment(id)).count()
                    as u64;
            let status = SegmentStatus {
                owner: segments.owner(id)?,
                length,
                creator,
                attachments,
                ..SegmentStatus::new_zeroed()
            };
            kernel.store(result, &status)
        }
        _ => kernel.recorder.refuse(format_args!("the shmctl command {command}"), Errno::EINVAL),
    }
}

pub(crate) fn semget(kernel: &mut Kernel, key: c_int, count: u32, flags: c_int) -> Outcome {
    let count = count as usize;
    let owner = kernel.credentials().owner();
    let id = kernel.machine.semaphores.open(key, flags, owner, || match count {
        1..=MAX_SEMAPHORES => {
            Ok(SemaphoreSet { semaphores: vec![Semaphore::default(); count], operation_time: 0 })
        }
        _ => Err(Errno::EINVAL),
    });

    let id = check_space(kernel, id)?;
    if count > kernel.machine.semaphores.get(id)?.semaphores.len() {
        Err(Errno::EINVAL)
    } else {
        value(id)
    }
}

pub(crate) fn semop(
    kernel: &mut Kernel,
    id: c_int,
    operations: UserPtr<SemaphoreOperation>,
    count: u32,
) -> Outcome {
    semtimedop(kernel, id, operations, count, UserPtr::NULL)
}

pub(crate) fn semtimedop(
    kernel: &mut Kernel,
    id: c_int,
    operations: UserPtr<SemaphoreOperation>,
    count: u32,
    timeout: UserPtr<Timespec>,
) -> Outcome {
    let operations = match count {
        0 => return Err(Errno::EINVAL),
        1..=MAX_OPERATIONS => kernel.load_array(operations, count as usize)?,
        _ => return Err(Errno::E2BIG),
    };
    let timeout = kernel.load_time(timeout)?;

    let missing = if kernel.progress().parked.is_some() { Errno::EIDRM } else { Errno::EINVAL };
    let set = kernel.machine.semaphores.get(id).map_err(|_| missing)?;
    if !set.apply(&operations, kernel.threads.process_id())? {
        return kernel.wait(Wait::Change, timeout, Err(Errno::EAGAIN));
    }

    set.operation_time = kernel.clock.read(CLOCK_REALTIME) / SECOND_NS;
    kernel.threads.notify();
    OK
}

pub(crate) fn semctl(
    kernel: &mut Kernel,
    id: c_int,
    index: u32,
    command: c_int,
    argument: Variadic,
) -> Outcome {
    let process = kernel.threads.process_id();
    let owner = kernel.machine.semaphores.owner(id)?;
    let set = kernel.machine.semaphores.get(id)?;
    let count = set.semaphores.len();
    let semaphore = set.semaphores.get_mut(index as usize).ok_or(Errno::EINVAL);

    match command {
        GETVAL => return value(semaphore?.value()),
        GETPID => return value(semaphore?.last_user()),
        GETALL => {
            let values = Vec::from_iter(set.semaphores.iter().map(|it| it.value() as u16));
            return kernel.store_array(argument.get(), &values);
        }
        IPC_STAT => {
            let status = SemaphoreStatus {
                owner,
                operation_time: set.operation_time,
                count,
                ..SemaphoreStatus::new_zeroed()
            };
            return kernel.store(argument.get(), &status);
        }

        SETVAL => *semaphore? = Semaphore::new(argument.get(), process)?,
        SETALL => {
            let values = kernel.load_array::<u16>(argument.get(), count)?;
            let semaphores = values.into_iter().map(|value| Semaphore::new(value.into(), process));
            kernel.machine.semaphores.get(id)?.semaphores = semaphores.collect::<Result<_, _>>()?;
        }
        IPC_RMID => kernel.machine.semaphores.remove(id),
        _ => {
            return kernel
                .recorder
                .refuse(format_args!("the semctl command {command}"), Errno::EINVAL);
        }
    }

    kernel.threads.notify();
    OK
}
