//! The calls that change the mode, the length and the times of a file.

use libc::mode_t;
use nix::errno::Errno;

use crate::linux::{
    abi::{FallocateFlags, Fd, PathPtr, errno_of},
    kernel::{
        file::description::check_offset,
        fs::namespace::OwnFile,
        operations::{
            call::{OK, Outcome},
            paths::LastLink,
        },
        state::Kernel,
    },
};

pub(crate) fn chmod(kernel: &mut Kernel, path: PathPtr, mode: mode_t) -> Outcome {
    fchmodat(kernel, Fd::WORKING_DIRECTORY, path, mode)
}

pub(crate) fn fchmodat(kernel: &mut Kernel, directory: Fd, path: PathPtr, mode: mode_t) -> Outcome {
    set_mode(&kernel.locate_own(directory, path, LastLink::Follow)?.open()?, mode)
}

pub(crate) fn fchmod(kernel: &mut Kernel, fd: Fd, mode: mode_t) -> Outcome {
    kernel.description(fd)?.own_file().map_or(OK, |file| set_mode(&file, mode))
}

fn set_mode(file: &OwnFile, mode: mode_t) -> Outcome {
    file.inode.set_mode(mode & 0o7777).map_err(errno_of).and(OK)
}

pub(crate) fn truncate(kernel: &mut Kernel, path: PathPtr, length: u64) -> Outcome {
    let file = kernel.locate_own(Fd::WORKING_DIRECTORY, path, LastLink::Follow)?.open()?;
    set_length(kernel, &file, length)
}

pub(crate) fn ftruncate(kernel: &mut Kernel, fd: Fd, length: u64) -> Outcome {
    let file = writable_file(kernel, fd)?;
    set_length(kernel, &file, length)
}

pub(crate) fn fallocate(
    kernel: &mut Kernel,
    fd: Fd,
    flags: FallocateFlags,
    offset: u64,
    length: u64,
) -> Outcome {
    let file = writable_file(kernel, fd)?;
    if flags == FallocateFlags::FALLOC_FL_KEEP_SIZE {
        return OK;
    }
    if !flags.is_empty() {
        return kernel.recorder.refuse("holes in files", Errno::ENOTSUP);
    }

    let present = file.inode.length().map_err(errno_of)?;
    set_length(kernel, &file, offset.saturating_add(length).max(present))
}

fn writable_file(kernel: &mut Kernel, fd: Fd) -> Result<OwnFile, Errno> {
    let description = kernel.description(fd)?;
    description.own_file().filter(|_| description.is_writable()).ok_or(Errno::EINVAL)
}

fn set_length(kernel: &mut Kernel, file: &OwnFile, length: u64) -> Outcome {
    let resized = kernel.page_cache.set_length(file, check_offset(length)?);
    kernel.recorder.check_change(resized).and(OK)
}

pub(crate) fn utimensat(kernel: &mut Kernel, directory: Fd, path: PathPtr) -> Outcome {
    if path.is_null() {
        return OK;
    }
    let location = kernel.locate(directory, path, LastLink::Follow)?;
    kernel.status_at(&location).and(OK)
}
