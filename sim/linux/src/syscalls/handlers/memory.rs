//! Mappings of files, and shared memory.

use std::{ops::Range, rc::Rc};

use libc::MADV_DONTNEED;
use nix::errno::Errno;
use syscalls::Sysno;

use super::durability::sync_files;
use crate::{
    abi::{Fd, MAX_COMMITTED_BYTES, MapFlags, MsFlags, PAGE_BYTES, ProtFlags, UserPtr},
    kernel::{
        file::{description::Description, device::Device, regular::HostFile},
        fs::{claims::ClaimKind, location::OwnFile},
        memory::address_space::{Backing, SharedAddress},
        notice::Notice,
        routines::call::{OK, Outcome, Reply, value},
        state::Kernel,
    },
    platform::{MappingSource, REAL_DESCRIPTOR},
    supervision::resources::{MAX_SIZE_BYTES, format_size},
};

/// The length from which the filter traps every mapping. A host might refuse to promise that much memory.
const MIN_LONG_BYTES: u64 = 4 << 30;

/// Returns the addresses of the pages from `start` on that hold `length` bytes.
fn pages(start: u64, length: u64) -> Range<u64> {
    start..start.saturating_add(length.div_ceil(PAGE_BYTES).saturating_mul(PAGE_BYTES))
}

/// Handles every mapping that is not private and anonymous, that is long, or that may replace another.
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
    let mut is_unchanged = flags.contains(MapFlags::MAP_ANONYMOUS);
    flags -= MapFlags::MAP_LOCKED | MapFlags::MAP_POPULATE;

    let mut path = None;
    let backing = if let Some(description) = mapped_description(kernel, flags, fd)? {
        open_for_mapping(kernel, &description, is_shared, access)?;

        // `maps` must name a file that has a copy in the page cache, so the address of that mapping is needed.
        let copied =
            description.own_file().filter(|file| kernel.page_cache.mapped_file(file.key).is_some());
        path = copied.and_then(|file| file.absolute().ok());
        is_unchanged = fd.0 as u64 == REAL_DESCRIPTOR && path.is_none();
        description.own_file().map(|file| Backing::File(file.key))
    } else {
        check_anonymous(kernel, length, access, flags)?;
        flags |= MapFlags::MAP_ANONYMOUS;
        is_shared.then(|| Backing::Anonymous(kernel.next_number()))
    };

    // The machine overcommits, whatever memory the host has.
    if length >= MIN_LONG_BYTES {
        flags |= MapFlags::MAP_NORESERVE;
        is_unchanged = false;
    }

    if flags.contains(MapFlags::MAP_FIXED) {
        kernel.announce(&Notice::Unmaps(pages(hint.address(), length)));
    }
    if access.contains(ProtFlags::PROT_EXEC) {
        kernel.announce(&Notice::MapsCode);
    }

    // The dynamic loader makes most mappings, and needs no further stop for them.
    let memory = &kernel.threads.process().memory;
    let hides_shared = memory.shared_within(pages(hint.address(), length)).next().is_some();
    if is_unchanged && !is_shared && !hides_shared {
        return Ok(Reply::Pass);
    }

    let backing = backing.filter(|_| is_shared);
    let reply = map_real_descriptor(kernel, hint, length, access, flags, offset, backing)?;
    if let Reply::Value(start) = reply {
        let addresses = pages(start.cast_unsigned(), length);
        kernel.threads.process().memory.set_path(addresses, path.as_deref());
    }
    Ok(reply)
}

/// Refuses the anonymous memory that a common Linux does. An absurd length must fail at once, and not when it is touched.
fn check_anonymous(
    kernel: &mut Kernel,
    length: u64,
    access: ProtFlags,
    flags: MapFlags,
) -> Result<(), Errno> {
    if flags.contains(MapFlags::MAP_HUGETLB) {
        return Err(Errno::ENOMEM);
    }

    let needs_pages =
        access.contains(ProtFlags::PROT_WRITE) || flags.contains(MapFlags::MAP_SHARED);
    if needs_pages && !flags.contains(MapFlags::MAP_NORESERVE) && length >= MAX_COMMITTED_BYTES {
        let what = format!("{} or more of memory at once", format_size(MAX_COMMITTED_BYTES));
        return kernel.recorder.refuse(what, Errno::ENOMEM);
    }
    Ok(())
}

/// Handles memory that becomes both writable and executable. In a process with a shared mapping that may become writable, it
/// handles all memory that does.
pub(crate) fn mprotect(
    kernel: &mut Kernel,
    start: UserPtr,
    length: u64,
    access: ProtFlags,
) -> Outcome {
    let addresses = pages(start.address(), length);
    if access.contains(ProtFlags::PROT_EXEC) {
        kernel.announce(&Notice::MayChangeCode(addresses.clone()));
    }

    for range in kernel.threads.process().memory.shared_within(addresses) {
        if let Backing::File(key) = range.backing() {
            kernel.page_cache.allow_writes(key);
        }
    }
    Ok(Reply::Pass)
}

/// Makes a real mapping, and notes the shared memory behind it. An anonymous one ignores the descriptor.
pub(super) fn map_real_descriptor(
    kernel: &mut Kernel,
    hint: UserPtr,
    length: u64,
    access: ProtFlags,
    flags: MapFlags,
    offset: u64,
    backing: Option<Backing>,
) -> Outcome {
    let (thread, process) = kernel.threads.thread_and_process();
    let [access, flags] = [access.bits(), flags.bits()].map(|bits| bits as u64);
    let arguments = [hint.address(), length, access, flags, REAL_DESCRIPTOR, offset];
    let start = thread.tracee.real_call(Sysno::mmap, &arguments)?.cast_unsigned();

    let shared = backing.map(|backing| SharedAddress { backing, offset });
    process.memory.set_mapping(pages(start, length), shared);
    value(start)
}

pub(crate) fn munmap(kernel: &mut Kernel, start: UserPtr, length: u64) -> Outcome {
    kernel.announce(&Notice::Unmaps(pages(start.address(), length)));
    let (thread, process) = kernel.threads.thread_and_process();
    let addresses = pages(start.address(), length);
    process.memory.set_path(addresses.clone(), None);
    if process.memory.shared_within(addresses.clone()).next().is_none() {
        return Ok(Reply::Pass);
    }

    thread.tracee.real_call(Sysno::munmap, &[start.address(), length])?;
    process.memory.set_mapping(addresses, None);
    OK
}

pub(crate) fn mremap(
    kernel: &mut Kernel,
    old: UserPtr,
    old_length: u64,
    new_length: u64,
) -> Outcome {
    kernel.announce(&Notice::Unmaps(pages(old.address(), old_length)));
    let (thread, process) = kernel.threads.thread_and_process();
    let Some(shared) = process.memory.shared_at(old.address()) else { return Ok(Reply::Pass) };

    let arguments = thread.tracee.call().arguments;
    let new = thread.tracee.real_call(Sysno::mremap, &arguments)?.cast_unsigned();
    process.memory.set_mapping(pages(old.address(), old_length), None);
    process.memory.set_mapping(pages(new, new_length), Some(shared));
    value(new)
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
    is_shared: bool,
    access: ProtFlags,
) -> Result<(), Errno> {
    let may_write = is_shared && description.is_writable();
    let writes = is_shared && access.contains(ProtFlags::PROT_WRITE);
    if !description.is_readable() || writes && !may_write {
        return Err(Errno::EACCES);
    }

    if let Some(file) = description.downcast::<HostFile>() {
        let (thread, process) = kernel.threads.thread_and_process();
        return process.memory.open_for_mapping(&mut thread.tracee, &file.mapping_source());
    }

    let file = description.downcast::<OwnFile>().ok_or(Errno::ENODEV)?.clone();

    // As on overlayfs, a mapping of an image's file does not follow a later change. Nor does a private one of a shared volume's.
    let is_fixed = file.inode.base_file().is_some() && !may_write;
    if is_fixed || file.key.mount.is_shared() && !is_shared {
        return kernel.open_contents(&file, &[]);
    }
    kernel.claim_until_stop(&file, ClaimKind::Mapping)?;

    let Kernel { threads, page_cache, recorder, .. } = kernel;
    if page_cache.mapped_file(file.key).is_none() {
        page_cache.evict(&threads.open_files(), &threads.backings());
    }
    let (thread, process) = threads.thread_and_process();
    let memory = page_cache.map(&file, recorder)?;
    let source = MappingSource::File { memory, is_writable: may_write };
    process.memory.open_for_mapping(&mut thread.tracee, &source)?;

    // A writable file costs a comparison at each fsync, and many databases only read through their mappings. So a file becomes
    // writable at the `mprotect`. A mapping without any access is meant for one.
    if writes || may_write && access.is_empty() {
        page_cache.allow_writes(file.key);
    } else if may_write && !page_cache.allows_writes(file.key) {
        process.memory.trap_write_access(&mut thread.tracee)?;
    }
    Ok(())
}

/// Handles only `MADV_FREE`. Its pages would keep their contents until the real machine needs memory.
pub(crate) fn madvise(kernel: &mut Kernel, start: UserPtr, length: u64) -> Outcome {
    let arguments = [start.address(), length, MADV_DONTNEED as u64];
    kernel.threads.thread().tracee.real_call(Sysno::madvise, &arguments).and(OK)
}

pub(crate) fn msync(kernel: &mut Kernel, start: UserPtr, length: u64, flags: MsFlags) -> Outcome {
    // The real kernel checks the arguments. Without `MS_SYNC` that is all that Linux does.
    let (thread, process) = kernel.threads.thread_and_process();
    if thread.progress.parked.is_none() {
        thread.tracee.real_call(Sysno::msync, &[start.address(), length, flags.bits() as u64])?;
    }
    if !flags.contains(MsFlags::MS_SYNC) {
        return OK;
    }

    let mut parts = Vec::new();
    for range in process.memory.shared_within(pages(start.address(), length)) {
        if let Backing::File(key) = range.backing()
            && let Some(file) = kernel.page_cache.mapped_file(key)
        {
            parts.push((file, Some(range.offsets())));
        }
    }
    sync_files(kernel, &parts, 0)
}

pub(crate) fn mincore(
    kernel: &mut Kernel,
    _start: UserPtr,
    length: u64,
    result: UserPtr,
) -> Outcome {
    let pages = length.min(MAX_SIZE_BYTES).div_ceil(PAGE_BYTES);
    kernel.store_array(result, &vec![1; pages as usize])
}
