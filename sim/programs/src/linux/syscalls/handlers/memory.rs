//! Mappings of files, and shared memory.

use std::rc::Rc;

use libc::{IPC_CREAT, IPC_RMID, IPC_STAT, MADV_DONTNEED, c_int};
use nix::errno::Errno;
use syscalls::Sysno;

use super::durability::sync_file;
use crate::linux::{
    abi::{Fd, MAX_DATA_BYTES, MapFlags, MsFlags, PAGE_BYTES, ProtFlags, UserPtr},
    kernel::{
        file::{description::Description, device::Device, regular::HostFile},
        fs::namespace::OwnFile,
        memory::address_space::{Backing, SharedAddress},
        operations::call::{OK, Outcome, Reply, value},
        state::Kernel,
    },
    platform::{MappingSource, REAL_DESCRIPTOR},
};

/// Handles every mapping that is not private and anonymous.
pub(crate) fn mmap(
    kernel: &mut Kernel,
    hint: UserPtr,
    length: u64,
    access: ProtFlags,
    mut flags: MapFlags,
    fd: Fd,
    offset: u64,
) -> Outcome {
    let is_shared = flags.contains(MapFlags::MAP_SHARED);
    flags -= MapFlags::MAP_LOCKED | MapFlags::MAP_POPULATE;

    let backing = if let Some(description) = mapped_description(kernel, flags, fd)? {
        open_for_mapping(kernel, &description, is_shared && access != ProtFlags::PROT_READ)?;
        // The dynamic loader makes most mappings, and needs no further stop for them.
        if !is_shared && fd.0 as u64 == REAL_DESCRIPTOR {
            return Ok(Reply::Pass);
        }
        description.own_file().map(|file| Backing::File(file.key))
    } else if length > MAX_DATA_BYTES || flags.contains(MapFlags::MAP_HUGETLB) {
        return Err(Errno::ENOMEM);
    } else {
        flags |= MapFlags::MAP_ANONYMOUS;
        Some(Backing::Anonymous(kernel.next_number()))
    };

    // An anonymous mapping ignores the descriptor.
    let (thread, process) = kernel.tasks.thread_and_process();
    let [access, flags] = [access.bits(), flags.bits()].map(|bits| bits as u64);
    let arguments = [hint.address(), length, access, flags, REAL_DESCRIPTOR, offset];
    let start = thread.tracee.real_call(Sysno::mmap, &arguments)?.cast_unsigned();

    let shared = backing.filter(|_| is_shared).map(|backing| SharedAddress { backing, offset });
    process.memory.add_mapping(start..start + length, shared);
    value(start)
}

/// Returns the file of a mapping, unless that is anonymous, as one of `/dev/zero` is.
fn mapped_description(
    kernel: &mut Kernel,
    flags: MapFlags,
    fd: Fd,
) -> Result<Option<Rc<Description>>, Errno> {
    if flags.contains(MapFlags::MAP_ANONYMOUS) {
        return Ok(None);
    }

    let description = kernel.description(fd)?;
    let is_zero = description.downcast::<Device>().is_some_and(|device| *device == Device::Zero);
    Ok((!is_zero).then_some(description))
}

/// Makes a file, or the page cache's copy of it, the process's [`REAL_DESCRIPTOR`].
fn open_for_mapping(
    kernel: &mut Kernel,
    description: &Description,
    is_writable: bool,
) -> Result<(), Errno> {
    if !description.is_readable() || is_writable && !description.is_writable() {
        return Err(Errno::EACCES);
    }

    let Kernel { tasks, page_cache, recorder, .. } = kernel;
    let host_file = description.downcast::<HostFile>();
    let source = if let Some(file) = &host_file {
        file.mapping_source()
    } else {
        let file = description.downcast::<OwnFile>().ok_or(Errno::ENODEV)?.clone();
        let memory = page_cache.map(&file, is_writable, || tasks.open_files(), recorder)?;
        MappingSource::Memory { memory, is_writable }
    };

    let (thread, process) = tasks.thread_and_process();
    process.memory.open_for_mapping(&mut thread.tracee, &source)
}

/// Handles only `MADV_FREE`. Its pages would keep their contents until the real machine needs memory.
pub(crate) fn madvise(kernel: &mut Kernel, start: UserPtr, length: u64) -> Outcome {
    let arguments = [start.address(), length, MADV_DONTNEED as u64];
    kernel.tasks.thread().tracee.real_call(Sysno::madvise, &arguments).and(OK)
}

pub(crate) fn msync(kernel: &mut Kernel, start: UserPtr, _length: u64, flags: MsFlags) -> Outcome {
    let shared = kernel.tasks.process().memory.shared_at(start.address());
    let Some(SharedAddress { backing: Backing::File(key), .. }) = shared else { return OK };
    let Some(file) = kernel.page_cache.mapped_file(key) else { return OK };

    if flags.contains(MsFlags::MS_SYNC) {
        sync_file(kernel, &file, 0)
    } else {
        kernel.recorder.check_change(kernel.page_cache.flush(key)).and(OK)
    }
}

pub(crate) fn mincore(
    kernel: &mut Kernel,
    _start: UserPtr,
    length: u64,
    result: UserPtr,
) -> Outcome {
    let pages = length.min(MAX_DATA_BYTES).div_ceil(PAGE_BYTES);
    kernel.store_array(result, &vec![1; pages as usize])
}

pub(crate) fn shmget(kernel: &mut Kernel, _key: c_int, length: u64, flags: c_int) -> Outcome {
    if flags & IPC_CREAT == 0 && length == 0 {
        return Err(Errno::ENOENT);
    }

    let id = kernel.next_number();
    kernel.segments.create(id, length);
    value(id)
}

pub(crate) fn shmat(kernel: &mut Kernel, id: u64) -> Outcome {
    let Some(length) = kernel.segments.attach(id)? else {
        return kernel.recorder.refuse("a second attachment of a System V segment", Errno::EINVAL);
    };

    let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
    let flags = MapFlags::MAP_SHARED | MapFlags::MAP_ANONYMOUS;
    mmap(kernel, UserPtr::NULL, length.get(), access, flags, Fd(-1), 0)
}

pub(crate) fn shmctl(kernel: &mut Kernel, id: u64, command: c_int, result: UserPtr) -> Outcome {
    match command {
        IPC_RMID => kernel.segments.remove(id).and(OK),
        IPC_STAT if kernel.segments.contains(id) => {
            kernel.store_array(result, &[0; size_of::<libc::shmid_ds>()])
        }
        _ => Err(Errno::EINVAL),
    }
}
