//! The calls that describe files and list directories.

use libc::EXT4_SUPER_MAGIC;
use nix::errno::Errno;
use zerocopy::FromZeros as _;

use crate::linux::{
    abi::{AccessFlags, AtFlags, Fd, PathPtr, Stat, Statfs, UserPtr},
    kernel::{
        file::directory::Directory,
        fs::{namespace::Location, status::BLOCK_BYTES},
        operations::{
            call::{OK, Outcome, value},
            paths::LastLink,
        },
        state::Kernel,
    },
};

/// The size that the disk claims to have, in blocks. Some servers stop writing below tens of gigabytes.
const DISK_BLOCKS: u64 = (256 << 30) / BLOCK_BYTES;

pub(crate) fn stat(kernel: &mut Kernel, path: PathPtr, result: UserPtr<Stat>) -> Outcome {
    newfstatat(kernel, Fd::WORKING_DIRECTORY, path, result, AtFlags::empty())
}

pub(crate) fn lstat(kernel: &mut Kernel, path: PathPtr, result: UserPtr<Stat>) -> Outcome {
    newfstatat(kernel, Fd::WORKING_DIRECTORY, path, result, AtFlags::AT_SYMLINK_NOFOLLOW)
}

pub(crate) fn newfstatat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    result: UserPtr<Stat>,
    flags: AtFlags,
) -> Outcome {
    let path = if path.is_null() { String::new() } else { kernel.load_path(path)? };
    if path.is_empty() && flags.contains(AtFlags::AT_EMPTY_PATH) {
        return fstat(kernel, directory, result);
    }

    let keeps_link = flags.contains(AtFlags::AT_SYMLINK_NOFOLLOW);
    let last_link = if keeps_link { LastLink::Keep } else { LastLink::Follow };
    let location = kernel.resolve(directory, &path, last_link)?;
    let status = kernel.status_at(&location)?;
    kernel.store(result, &status.to_stat())
}

pub(crate) fn fstat(kernel: &mut Kernel, fd: Fd, result: UserPtr<Stat>) -> Outcome {
    let status = kernel.description(fd)?.status()?;
    kernel.store(result, &status.to_stat())
}

pub(crate) fn statfs(kernel: &mut Kernel, path: PathPtr, result: UserPtr<Statfs>) -> Outcome {
    access(kernel, path, AccessFlags::F_OK)?;
    kernel.store(result, &disk_status())
}

pub(crate) fn fstatfs(kernel: &mut Kernel, _fd: Fd, result: UserPtr<Statfs>) -> Outcome {
    kernel.store(result, &disk_status())
}

fn disk_status() -> Statfs {
    Statfs {
        magic: EXT4_SUPER_MAGIC,
        block_bytes: BLOCK_BYTES,
        fragment_bytes: BLOCK_BYTES,
        blocks: DISK_BLOCKS,
        free_blocks: DISK_BLOCKS,
        available_blocks: DISK_BLOCKS,
        inodes: DISK_BLOCKS,
        free_inodes: DISK_BLOCKS,
        max_name_bytes: 255,
        ..Statfs::new_zeroed()
    }
}

pub(crate) fn access(kernel: &mut Kernel, path: PathPtr, wanted: AccessFlags) -> Outcome {
    faccessat(kernel, Fd::WORKING_DIRECTORY, path, wanted)
}

pub(crate) fn faccessat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    wanted: AccessFlags,
) -> Outcome {
    let location = kernel.locate(directory, path, LastLink::Follow)?;
    let status = kernel.status_at(&location)?;

    if wanted.contains(AccessFlags::W_OK) && matches!(location, Location::Host(_)) {
        return Err(Errno::EROFS);
    }
    if wanted.contains(AccessFlags::X_OK) && !status.is_executable() {
        return Err(Errno::EACCES);
    }
    OK
}

pub(crate) fn readlink(
    kernel: &mut Kernel,
    path: PathPtr,
    buffer: UserPtr,
    capacity: usize,
) -> Outcome {
    readlinkat(kernel, Fd::WORKING_DIRECTORY, path, buffer, capacity)
}

pub(crate) fn readlinkat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    buffer: UserPtr,
    capacity: usize,
) -> Outcome {
    let location = kernel.locate(directory, path, LastLink::Keep)?;
    kernel.status_at(&location)?;
    let target = kernel.link_target(&location).ok_or(Errno::EINVAL)?;

    let bytes = &target.as_bytes()[..target.len().min(capacity)];
    kernel.store_array(buffer, bytes).and(value(bytes.len()))
}

pub(crate) fn getdents64(kernel: &mut Kernel, fd: Fd, buffer: UserPtr, capacity: u32) -> Outcome {
    let description = kernel.description(fd)?;
    let path = kernel.directory_path(fd)?;
    let offset = description.offset();

    // A listing of `/proc/self/fd` reads this description too, so it must not be borrowed meanwhile.
    let directory = || description.downcast::<Directory>().ok_or(Errno::ENOTDIR);
    if offset == 0 {
        let entries = kernel.entries_of(&kernel.namespace.location_of(&path))?;
        directory()?.set_entries(entries);
    }

    let records = directory()?.records(offset, capacity as usize)?;
    description.set_offset(offset + records.len() as u64);
    let bytes = records.concat();
    kernel.store_array(buffer, &bytes).and(value(bytes.len()))
}
