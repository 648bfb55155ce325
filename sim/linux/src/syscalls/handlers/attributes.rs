//! The calls that change the mode, the owner, the times, the length and the extended attributes of a file.

use std::rc::Rc;

use harness::guest::{InodeTimes, Owner};
use libc::{S_IFDIR, S_IFIFO, S_IFREG, S_ISGID, UTIME_NOW, UTIME_OMIT, mode_t};
use nix::errno::Errno;

use super::users::changed;
use crate::{
    abi::{
        AccessFlags, AtFlags, DISK_BYTES, FallocateFlags, Fd, InotifyMask, PathPtr, Time, Timespec,
        Timeval, UserPtr, errno_of,
    },
    kernel::{
        credentials::Capability,
        file::{description::check_offset, sdk_output::SdkOutput},
        fs::{
            dentries::Dentry,
            location::{Location, OwnFile},
            status::Status,
        },
        routines::{
            call::{OK, Outcome},
            files::{paths::LastLink, permissions::clear_set_ids},
            system::system_files::SystemFile,
        },
        state::Kernel,
    },
};

/// The file that a call changes, with the name by which the call has reached it. A memfd has none.
struct ChangedFile {
    file: OwnFile,
    dentry: Option<Rc<Dentry>>,
}

impl ChangedFile {
    fn named(dentry: Rc<Dentry>) -> Self {
        Self { file: dentry.file().clone(), dentry: Some(dentry) }
    }

    /// Ends the call, with an event for the watches.
    fn report(&self, event: InotifyMask) -> Outcome {
        if let Some(dentry) = &self.dentry {
            dentry.report_change(event);
        }
        OK
    }
}

/// Returns the file of a call that takes a directory, a path and flags. Without a path, that is the descriptor's own.
fn target(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    flags: AtFlags,
) -> Result<ChangedFile, Errno> {
    if !(AtFlags::AT_SYMLINK_NOFOLLOW | AtFlags::AT_EMPTY_PATH).contains(flags) {
        return Err(Errno::EINVAL);
    }

    let name = if path.is_null() { String::new() } else { kernel.load_path(path)? };
    let is_empty = name.is_empty() && flags.contains(AtFlags::AT_EMPTY_PATH);
    if !path.is_null() && !is_empty {
        let location = kernel.resolve(directory, &name, flags.into())?;
        return kernel.find_own(location).map(ChangedFile::named);
    }

    let description = kernel.description(directory)?;
    if let Some(file) = description.own_file() {
        if file.absolute().is_ok_and(|path| kernel.namespace.is_read_only(&path)) {
            return Err(Errno::EROFS);
        }
        return Ok(ChangedFile { file, dentry: description.dentry() });
    }
    match description.path()? {
        Some(path) => kernel.find_own(kernel.namespace.location_of(&path)).map(ChangedFile::named),
        None => kernel.recorder.refuse("a change to the attributes of a stream", Errno::EPERM),
    }
}

/// Returns whether a descriptor has no file behind it. Its owner and its mode then decide nothing.
fn is_stream(kernel: &mut Kernel, fd: Fd) -> Result<bool, Errno> {
    Ok(kernel.description(fd)?.path() == Ok(None))
}

/// Returns whether a container names such a descriptor by a path, as an entrypoint does to hand `/dev/stdout` to a user.
fn names_stream(kernel: &mut Kernel, directory: Fd, path: PathPtr, flags: AtFlags) -> bool {
    if kernel.namespace.mounts().is_none() || path.is_null() {
        return false;
    }
    let Ok(Location::System(path)) = kernel.locate(directory, path, flags.into()) else {
        return false;
    };
    matches!(
        kernel.system_file(&path),
        Some(SystemFile::Descriptor(_) | SystemFile::DescriptorLink(_))
    )
}

pub(crate) fn chmod(kernel: &mut Kernel, path: PathPtr, mode: mode_t) -> Outcome {
    fchmodat(kernel, Fd::WORKING_DIRECTORY, path, mode)
}

pub(crate) fn fchmod(kernel: &mut Kernel, fd: Fd, mode: mode_t) -> Outcome {
    if is_stream(kernel, fd)? { OK } else { fchmodat(kernel, fd, UserPtr::NULL, mode) }
}

pub(crate) fn fchmodat(kernel: &mut Kernel, directory: Fd, path: PathPtr, mode: mode_t) -> Outcome {
    if names_stream(kernel, directory, path, AtFlags::empty()) {
        return OK;
    }
    let target = target(kernel, directory, path, AtFlags::empty())?;
    let status = Status::of(&target.file)?;
    kernel.check_owner(status)?;

    let credentials = kernel.credentials();
    let may_set_group =
        credentials.is_in_group(status.owner().1) || credentials.has(Capability::Fsetid);
    let mask = if may_set_group { 0o7777 } else { 0o7777 & !S_ISGID };
    target.file.inode.set_mode(mode & mask).map_err(errno_of)?;
    target.file.mark_changed()?;
    target.report(InotifyMask::ATTRIB)
}

pub(crate) fn chown(kernel: &mut Kernel, path: PathPtr, user: u32, group: u32) -> Outcome {
    fchownat(kernel, Fd::WORKING_DIRECTORY, path, user, group, AtFlags::empty())
}

pub(crate) fn lchown(kernel: &mut Kernel, path: PathPtr, user: u32, group: u32) -> Outcome {
    fchownat(kernel, Fd::WORKING_DIRECTORY, path, user, group, AtFlags::AT_SYMLINK_NOFOLLOW)
}

pub(crate) fn fchown(kernel: &mut Kernel, fd: Fd, user: u32, group: u32) -> Outcome {
    if is_stream(kernel, fd)? {
        let owner = kernel.credentials().owner();
        check_new_owner(kernel, owner, changed(user), changed(group)).and(OK)
    } else {
        fchownat(kernel, fd, UserPtr::NULL, user, group, AtFlags::empty())
    }
}

/// Requires that the thread may change an owner. Without the capability, it can only give its own file to one of its groups.
fn check_new_owner(
    kernel: &mut Kernel,
    (old_user, old_group): Owner,
    user: Option<u32>,
    group: Option<u32>,
) -> Result<(), Errno> {
    let credentials = kernel.credentials();
    let is_own = credentials.user.file_system == old_user;
    let is_allowed = user.is_none_or(|id| is_own && id == old_user)
        && group.is_none_or(|id| is_own && (id == old_group || credentials.is_in_group(id)));
    if is_allowed { Ok(()) } else { credentials.require(Capability::Chown) }
}

pub(crate) fn fchownat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    user: u32,
    group: u32,
    flags: AtFlags,
) -> Outcome {
    if names_stream(kernel, directory, path, flags) {
        return OK;
    }
    let target = target(kernel, directory, path, flags)?;
    let old = Status::of(&target.file)?.owner();
    let [user, group] = [user, group].map(changed);
    check_new_owner(kernel, old, user, group)?;

    let new = (user.unwrap_or(old.0), group.unwrap_or(old.1));
    target.file.inode.set_owner(new).map_err(errno_of)?;
    clear_set_ids(&target.file)?;
    target.file.mark_changed()?;
    if user.or(group).is_none() { OK } else { target.report(InotifyMask::ATTRIB) }
}

pub(crate) fn utime(kernel: &mut Kernel, path: PathPtr, times: UserPtr<[i64; 2]>) -> Outcome {
    let times =
        kernel.load_optional(times)?.map(|it| it.map(|seconds| Timespec { seconds, fraction: 0 }));
    let target = target(kernel, Fd::WORKING_DIRECTORY, path, AtFlags::empty())?;
    set_times(kernel, &target, times)
}

pub(crate) fn utimes(kernel: &mut Kernel, path: PathPtr, times: UserPtr<[Timeval; 2]>) -> Outcome {
    let times = kernel.load_optional(times)?;
    let target = target(kernel, Fd::WORKING_DIRECTORY, path, AtFlags::empty())?;
    set_times(kernel, &target, times)
}

pub(crate) fn utimensat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    times: UserPtr<[Timespec; 2]>,
    flags: AtFlags,
) -> Outcome {
    let times = kernel.load_optional(times)?;
    // Linux does not even look the path up then.
    if times.is_some_and(|times| times.map(|time| time.fraction) == [UTIME_OMIT; 2]) {
        return OK;
    }

    let target = target(kernel, directory, path, flags)?;
    set_times(kernel, &target, times)
}

/// Sets the times of the last read and of the last modification. Without any, both are the present.
fn set_times<const UNIT_NS: u64>(
    kernel: &mut Kernel,
    target: &ChangedFile,
    new: Option<[Time<UNIT_NS>; 2]>,
) -> Outcome {
    let new = new.unwrap_or([Time { seconds: 0, fraction: UTIME_NOW }; 2]);
    if new
        .iter()
        .any(|time| !time.is_normalized() && !matches!({ time.fraction }, UTIME_NOW | UTIME_OMIT))
    {
        return Err(Errno::EINVAL);
    }

    // Whoever may write a file may set both to the present.
    let status = Status::of(&target.file)?;
    match new.map(|time| time.fraction) {
        [UTIME_OMIT, UTIME_OMIT] => {}
        [UTIME_NOW, UTIME_NOW] => kernel
            .check_owner(status)
            .or_else(|_| kernel.check_access(status, AccessFlags::W_OK))?,
        _ => kernel.check_owner(status)?,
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
    target.file.inode.update_times(update).map_err(errno_of)?;

    // Setting only one time counts as the operation that it stands for.
    match new.map(|time| time.fraction) {
        [UTIME_OMIT, UTIME_OMIT] => OK,
        [_, UTIME_OMIT] => target.report(InotifyMask::ACCESS),
        [UTIME_OMIT, _] => target.report(InotifyMask::MODIFY),
        _ => target.report(InotifyMask::ATTRIB),
    }
}

pub(crate) fn truncate(kernel: &mut Kernel, path: PathPtr, length: u64) -> Outcome {
    check_offset(length)?;
    let location = kernel.locate(Fd::WORKING_DIRECTORY, path, LastLink::Follow)?;
    match kernel.status_at(&location)?.kind() {
        S_IFREG => {}
        S_IFDIR => return Err(Errno::EISDIR),
        _ => return Err(Errno::EINVAL),
    }

    let target = ChangedFile::named(kernel.find_own(location)?);
    kernel.check_access(Status::of(&target.file)?, AccessFlags::W_OK)?;
    set_length(kernel, &target.file, length)?;
    target.report(InotifyMask::MODIFY)
}

pub(crate) fn ftruncate(kernel: &mut Kernel, fd: Fd, length: u64) -> Outcome {
    check_offset(length)?;
    let description = kernel.description(fd)?;
    if description.downcast::<SdkOutput>().is_some() {
        return OK;
    }

    let file = description.own_file().filter(|_| description.is_writable()).ok_or(Errno::EINVAL)?;
    set_length(kernel, &file, length)?;
    ChangedFile { file, dentry: description.dentry() }.report(InotifyMask::MODIFY)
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

    check_growth(kernel, &file, end)?;
    file.inode.reserve(end).map_err(errno_of)?;
    let grows = flags.is_empty() && end > file.inode.length().map_err(errno_of)?;
    if grows {
        set_length(kernel, &file, end)?;
    }
    description.report(InotifyMask::MODIFY);
    OK
}

fn require_existing(kernel: &mut Kernel, path: PathPtr, last_link: LastLink) -> Result<(), Errno> {
    let location = kernel.locate(Fd::WORKING_DIRECTORY, path, last_link)?;
    kernel.status_at(&location).map(drop)
}

/// It and its two variants also handle the calls that list and remove extended attributes.
pub(crate) fn getxattr(kernel: &mut Kernel, path: PathPtr) -> Outcome {
    require_existing(kernel, path, LastLink::Follow).and(Err(Errno::ENOTSUP))
}

pub(crate) fn lgetxattr(kernel: &mut Kernel, path: PathPtr) -> Outcome {
    require_existing(kernel, path, LastLink::Keep).and(Err(Errno::ENOTSUP))
}

pub(crate) fn fgetxattr(kernel: &mut Kernel, fd: Fd) -> Outcome {
    kernel.description(fd).and(Err(Errno::ENOTSUP))
}

pub(crate) fn setxattr(kernel: &mut Kernel, path: PathPtr, name: PathPtr) -> Outcome {
    require_existing(kernel, path, LastLink::Follow)?;
    refuse_extended_attribute(kernel, name)
}

pub(crate) fn lsetxattr(kernel: &mut Kernel, path: PathPtr, name: PathPtr) -> Outcome {
    require_existing(kernel, path, LastLink::Keep)?;
    refuse_extended_attribute(kernel, name)
}

pub(crate) fn fsetxattr(kernel: &mut Kernel, fd: Fd, name: PathPtr) -> Outcome {
    kernel.description(fd)?;
    refuse_extended_attribute(kernel, name)
}

fn refuse_extended_attribute(kernel: &mut Kernel, name: PathPtr) -> Outcome {
    let name = kernel.load_path(name)?;

    // `cp -p` and `sed -i` set a mode as an ACL first, and then fall back to `chmod`.
    if name.starts_with("system.posix_acl_") {
        return Err(Errno::ENOTSUP);
    }
    kernel.recorder.refuse(format_args!("the extended attribute {name:?}"), Errno::ENOTSUP)
}

/// Requires that the process's `RLIMIT_FSIZE` lets a file have a length. One that is longer already may always shrink.
fn check_growth(kernel: &mut Kernel, file: &OwnFile, length: u64) -> Result<(), Errno> {
    let present = file.inode.length().map_err(errno_of)?;
    kernel.with_context(|context| {
        if length > present.max(context.max_file_bytes) {
            context.exceed_file_limit()
        } else {
            Ok(())
        }
    })
}

fn set_length(kernel: &mut Kernel, file: &OwnFile, length: u64) -> Outcome {
    check_growth(kernel, file, length)?;
    let resized = kernel.page_cache.set_length(file, length);
    kernel.recorder.check_change(resized)?;
    kernel.clear_set_ids_on_write(file)?;
    file.mark_modified().and(OK)
}
