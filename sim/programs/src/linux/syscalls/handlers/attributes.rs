//! The calls that change the mode, the owner, the times and the length of a file.

use harness::guest::InodeTimes;
use libc::{S_IFDIR, S_IFIFO, S_IFREG, UTIME_NOW, UTIME_OMIT, mode_t};
use nix::errno::Errno;

use super::identity::setreuid;
use crate::linux::{
    abi::{
        AccessFlags, AtFlags, DISK_BYTES, FallocateFlags, Fd, PathPtr, Time, Timespec, Timeval,
        UserPtr, errno_of,
    },
    kernel::{
        file::{description::check_offset, sdk_output::SdkOutput},
        fs::{namespace::OwnFile, status::Status},
        routines::call::{OK, Outcome},
        state::Kernel,
    },
};

/// Returns the file of a call that takes a directory, a path and flags. Without a path, that is the descriptor's own.
fn target(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    flags: AtFlags,
) -> Result<OwnFile, Errno> {
    let name = if path.is_null() { String::new() } else { kernel.load_path(path)? };
    let is_empty = name.is_empty() && flags.contains(AtFlags::AT_EMPTY_PATH);
    if !path.is_null() && !is_empty {
        let location = kernel.resolve(directory, &name, flags.into())?;
        return kernel.open_own(location);
    }

    let description = kernel.description(directory)?;
    if let Some(file) = description.own_file() {
        return Ok(file);
    }
    match description.path()? {
        Some(path) => kernel.open_own(kernel.namespace.location_of(&path)),
        None => kernel.recorder.refuse("a change to the attributes of a stream", Errno::EPERM),
    }
}

/// Returns whether a descriptor has no file behind it. Its owner and its mode then decide nothing.
fn is_stream(kernel: &mut Kernel, fd: Fd) -> Result<bool, Errno> {
    Ok(kernel.description(fd)?.path() == Ok(None))
}

pub(crate) fn chmod(kernel: &mut Kernel, path: PathPtr, mode: mode_t) -> Outcome {
    fchmodat(kernel, Fd::WORKING_DIRECTORY, path, mode)
}

pub(crate) fn fchmod(kernel: &mut Kernel, fd: Fd, mode: mode_t) -> Outcome {
    if is_stream(kernel, fd)? { OK } else { fchmodat(kernel, fd, UserPtr::NULL, mode) }
}

pub(crate) fn fchmodat(kernel: &mut Kernel, directory: Fd, path: PathPtr, mode: mode_t) -> Outcome {
    let file = target(kernel, directory, path, AtFlags::empty())?;
    file.inode.set_mode(mode & 0o7777).map_err(errno_of)?;
    file.mark_changed().and(OK)
}

pub(crate) fn chown(kernel: &mut Kernel, path: PathPtr, user: u32, group: u32) -> Outcome {
    fchownat(kernel, Fd::WORKING_DIRECTORY, path, user, group, AtFlags::empty())
}

pub(crate) fn lchown(kernel: &mut Kernel, path: PathPtr, user: u32, group: u32) -> Outcome {
    fchownat(kernel, Fd::WORKING_DIRECTORY, path, user, group, AtFlags::AT_SYMLINK_NOFOLLOW)
}

pub(crate) fn fchown(kernel: &mut Kernel, fd: Fd, user: u32, group: u32) -> Outcome {
    if is_stream(kernel, fd)? {
        setreuid(kernel, user, group)
    } else {
        fchownat(kernel, fd, UserPtr::NULL, user, group, AtFlags::empty())
    }
}

/// The user can give a file only to the ids that it could take itself.
pub(crate) fn fchownat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    user: u32,
    group: u32,
    flags: AtFlags,
) -> Outcome {
    let file = target(kernel, directory, path, flags)?;
    setreuid(kernel, user, group)?;
    file.mark_changed().and(OK)
}

pub(crate) fn utime(kernel: &mut Kernel, path: PathPtr, times: UserPtr<[i64; 2]>) -> Outcome {
    let times =
        kernel.load_optional(times)?.map(|it| it.map(|seconds| Timespec { seconds, fraction: 0 }));
    set_times(&target(kernel, Fd::WORKING_DIRECTORY, path, AtFlags::empty())?, times)
}

pub(crate) fn utimes(kernel: &mut Kernel, path: PathPtr, times: UserPtr<[Timeval; 2]>) -> Outcome {
    let times = kernel.load_optional(times)?;
    set_times(&target(kernel, Fd::WORKING_DIRECTORY, path, AtFlags::empty())?, times)
}

pub(crate) fn utimensat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    times: UserPtr<[Timespec; 2]>,
    flags: AtFlags,
) -> Outcome {
    let times = kernel.load_optional(times)?;
    set_times(&target(kernel, directory, path, flags)?, times)
}

/// Sets the times of the last read and of the last modification. Without any, both are the present.
fn set_times<const UNIT_NS: u64>(file: &OwnFile, new: Option<[Time<UNIT_NS>; 2]>) -> Outcome {
    let new = new.unwrap_or([Time { seconds: 0, fraction: UTIME_NOW }; 2]);
    if new
        .iter()
        .any(|time| !time.is_normalized() && !matches!({ time.fraction }, UTIME_NOW | UTIME_OMIT))
    {
        return Err(Errno::EINVAL);
    }

    let update = |times: &mut InodeTimes, now| {
        for (stored, time) in [&mut times.accessed, &mut times.modified].into_iter().zip(new) {
            *stored = match time.fraction {
                UTIME_OMIT => continue,
                UTIME_NOW => now,
                _ => time.as_signed_nanos(),
            };
            times.changed = now;
        }
    };
    file.inode.update_times(update).map_err(errno_of).and(OK)
}

pub(crate) fn truncate(kernel: &mut Kernel, path: PathPtr, length: u64) -> Outcome {
    check_offset(length)?;
    let file = target(kernel, Fd::WORKING_DIRECTORY, path, AtFlags::empty())?;
    let status = Status::of(&file)?;
    match status.kind() {
        S_IFREG => status.check_access(AccessFlags::W_OK)?,
        S_IFDIR => return Err(Errno::EISDIR),
        _ => return Err(Errno::EINVAL),
    }
    set_length(kernel, &file, length)
}

pub(crate) fn ftruncate(kernel: &mut Kernel, fd: Fd, length: u64) -> Outcome {
    check_offset(length)?;
    let description = kernel.description(fd)?;
    if description.downcast::<SdkOutput>().is_some() {
        return OK;
    }

    let file = description.own_file().filter(|_| description.is_writable()).ok_or(Errno::EINVAL)?;
    set_length(kernel, &file, length)
}

pub(crate) fn fallocate(
    kernel: &mut Kernel,
    fd: Fd,
    flags: FallocateFlags,
    offset: i64,
    length: i64,
) -> Outcome {
    let description = kernel.description(fd)?;
    if offset < 0 || length <= 0 {
        return Err(Errno::EINVAL);
    }
    if !description.is_writable() {
        return Err(Errno::EBADF);
    }

    let is_pipe = description.status()?.kind() == S_IFIFO;
    let file = description.own_file().ok_or(if is_pipe { Errno::ESPIPE } else { Errno::ENODEV })?;
    if !FallocateFlags::FALLOC_FL_KEEP_SIZE.contains(flags) {
        return kernel.recorder.refuse("holes in files", Errno::ENOTSUP);
    }
    let end = offset.unsigned_abs() + length.unsigned_abs();
    if end > DISK_BYTES {
        return Err(Errno::ENOSPC);
    }

    file.inode.reserve(end).map_err(errno_of)?;
    let grows = flags.is_empty() && end > file.inode.length().map_err(errno_of)?;
    if grows { set_length(kernel, &file, end) } else { OK }
}

fn set_length(kernel: &mut Kernel, file: &OwnFile, length: u64) -> Outcome {
    let resized = kernel.page_cache.set_length(file, length);
    kernel.recorder.check_change(resized)?;
    file.mark_modified().and(OK)
}
