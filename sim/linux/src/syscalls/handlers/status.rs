//! The calls that describe files and list directories.

use harness::guest::Volume;
use libc::{DEVPTS_SUPER_MAGIC, EXT4_SUPER_MAGIC, PROC_SUPER_MAGIC, c_int};
use nix::errno::Errno;
use zerocopy::FromZeros as _;

use crate::{
    abi::{
        AccessFlags, AtFlags, DISK_BYTES, Fd, InotifyMask, PathPtr, Stat, Statfs, UserPtr,
        path_bytes,
    },
    kernel::{
        file::directory::Directory,
        fs::{
            location::{Location, within},
            status::BLOCK_BYTES,
        },
        routines::{
            call::{OK, Outcome, value},
            files::paths::LastLink,
        },
        state::Kernel,
    },
};

/// The space that an empty file system uses.
const METADATA_BYTES: u64 = 1 << 30;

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
    let mut path = if path.is_null() { String::new() } else { kernel.load_path(path)? };
    if path.is_empty() && flags.contains(AtFlags::AT_EMPTY_PATH) {
        if directory != Fd::WORKING_DIRECTORY {
            return fstat(kernel, directory, result);
        }
        path.push('.');
    }

    let location = kernel.resolve(directory, &path, flags.into())?;
    let status = kernel.status_at(&location)?;
    kernel.store(result, &status.to_stat())
}

pub(crate) fn fstat(kernel: &mut Kernel, fd: Fd, result: UserPtr<Stat>) -> Outcome {
    let description = kernel.description(fd)?;
    let status = kernel.status_of(&description)?;
    kernel.store(result, &status.to_stat())
}

pub(crate) fn statfs(kernel: &mut Kernel, path: PathPtr, result: UserPtr<Statfs>) -> Outcome {
    let location = kernel.locate(Fd::WORKING_DIRECTORY, path, LastLink::Follow)?;
    kernel.status_at(&location)?;
    let volume = if let Location::Own(own) = &location { Some(&own.volume) } else { None };
    let status = disk_status(volume);
    store_file_system(kernel, result, status, Some(&location.absolute()))
}

pub(crate) fn fstatfs(kernel: &mut Kernel, fd: Fd, result: UserPtr<Statfs>) -> Outcome {
    let description = kernel.description(fd)?;
    let status = disk_status(description.own_file().as_ref().map(|file| file.inode.volume()));
    store_file_system(kernel, result, status, description.path().ok().flatten().as_deref())
}

/// Stores the status of a path's file system. The tools that drop a container's privileges trust only a `/proc` of that type.
fn store_file_system(
    kernel: &mut Kernel,
    result: UserPtr<Statfs>,
    mut status: Statfs,
    path: Option<&str>,
) -> Outcome {
    if kernel.namespace.mounts().is_some() && path.and_then(|it| within(it, "/proc")).is_some() {
        status.magic = PROC_SUPER_MAGIC;
    }

    // An older glibc opens no terminal without this.
    if path.and_then(|path| within(path, "/dev/pts")).is_some() {
        status.magic = DEVPTS_SUPER_MAGIC;
    }
    kernel.store(result, &status)
}

/// Describes a disk. A full one keeps its size, as if another program had taken the space.
fn disk_status(volume: Option<&Volume>) -> Statfs {
    let capacity = volume.and_then(Volume::capacity_bytes).unwrap_or(DISK_BYTES - METADATA_BYTES);
    let free_blocks = capacity.saturating_sub(volume.map_or(0, Volume::used_bytes)) / BLOCK_BYTES;
    let blocks = DISK_BYTES / BLOCK_BYTES;

    Statfs {
        magic: EXT4_SUPER_MAGIC,
        block_bytes: BLOCK_BYTES,
        fragment_bytes: BLOCK_BYTES,
        blocks,
        free_blocks,
        available_blocks: free_blocks,
        inodes: blocks,
        free_inodes: blocks,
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
    faccessat2(kernel, directory, path, wanted, AtFlags::empty())
}

pub(crate) fn faccessat2(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    wanted: AccessFlags,
    flags: AtFlags,
) -> Outcome {
    let known = AtFlags::AT_EACCESS | AtFlags::AT_SYMLINK_NOFOLLOW | AtFlags::AT_EMPTY_PATH;
    if !AccessFlags::all().contains(wanted) || !known.contains(flags) {
        return Err(Errno::EINVAL);
    }
    let location = kernel.locate(directory, path, flags.into())?;
    let status = kernel.status_at(&location)?;

    let is_read_only = match &location {
        Location::Own(own) => kernel.namespace.is_read_only(&own.absolute()),
        Location::Host(path) => !kernel.namespace.is_overlaid(path),
        Location::System(_) => false,
    };
    if is_read_only && wanted.contains(AccessFlags::W_OK) {
        return Err(Errno::EROFS);
    }

    let mut credentials = kernel.credentials();
    if !flags.contains(AtFlags::AT_EACCESS) {
        credentials = credentials.of_real_ids();
    }
    status.check_access(wanted, &credentials).and(OK)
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
    if capacity as c_int <= 0 {
        return Err(Errno::EINVAL);
    }
    let location = kernel.locate(directory, path, LastLink::Keep)?;
    kernel.status_at(&location)?;
    let target = path_bytes(&kernel.link_text(&location).ok_or(Errno::EINVAL)?);

    let bytes = &target[..target.len().min(capacity)];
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
    description.report(InotifyMask::ACCESS);

    let bytes = records.concat();
    kernel.store_array(buffer, &bytes).and(value(bytes.len()))
}
