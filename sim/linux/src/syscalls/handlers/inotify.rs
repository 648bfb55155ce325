//! The calls that watch files.

use libc::{S_IFDIR, c_int};
use nix::errno::Errno;

use crate::{
    abi::{
        AccessFlags, Fd, InotifyMask, MAX_INOTIFY_INSTANCES, MAX_INOTIFY_WATCHES, OFlag, PathPtr,
    },
    kernel::{
        fs::{
            location::Location,
            watches::{Instance, WatchTarget},
        },
        routines::{
            call::{OK, Outcome, value},
            files::paths::LastLink,
        },
        state::Kernel,
    },
};

pub(crate) fn inotify_init(kernel: &mut Kernel) -> Outcome {
    inotify_init1(kernel, OFlag::empty())
}

pub(crate) fn inotify_init1(kernel: &mut Kernel, flags: OFlag) -> Outcome {
    if !(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).contains(flags) {
        return Err(Errno::EINVAL);
    }

    let Some(instance) = kernel.watches.add_instance() else {
        return kernel.recorder.refuse_at_limit(
            format_args!("more than {MAX_INOTIFY_INSTANCES} instances of inotify"),
            Errno::EMFILE,
        );
    };
    value(kernel.install(instance, flags)?)
}

pub(crate) fn inotify_add_watch(
    kernel: &mut Kernel,
    fd: Fd,
    path: PathPtr,
    mask: InotifyMask,
) -> Outcome {
    if mask.is_empty() || !InotifyMask::all().contains(mask) {
        return Err(Errno::EINVAL);
    }
    let description = kernel.description(fd)?;
    if mask.contains(InotifyMask::MASK_ADD | InotifyMask::MASK_CREATE) {
        return Err(Errno::EINVAL);
    }

    // The path may lead to this description, so it must not stay borrowed.
    let instance = || description.downcast::<Instance>().ok_or(Errno::EINVAL);
    instance()?;
    let target = find_target(kernel, path, mask)?;

    match instance()?.watch(target, mask) {
        Err(Errno::ENOSPC) => kernel.recorder.refuse_at_limit(
            format_args!("more than {MAX_INOTIFY_WATCHES} watches of inotify"),
            Errno::ENOSPC,
        ),
        number => value(number?),
    }
}

fn find_target(
    kernel: &mut Kernel,
    path: PathPtr,
    mask: InotifyMask,
) -> Result<WatchTarget, Errno> {
    let last_link =
        if mask.contains(InotifyMask::DONT_FOLLOW) { LastLink::Keep } else { LastLink::Follow };
    let location = kernel.locate(Fd::WORKING_DIRECTORY, path, last_link)?;

    let status = kernel.status_at(&location)?;
    if mask.contains(InotifyMask::ONLYDIR) && status.kind() != S_IFDIR {
        return Err(Errno::ENOTDIR);
    }
    kernel.check_access(status, AccessFlags::R_OK)?;
    if matches!(&location, Location::Own(own) if own.mount.is_shared()) {
        kernel
            .recorder
            .report("watches a shared volume, and gets no event for what other nodes do");
    }

    Ok(match location {
        Location::Own(own) => WatchTarget::Own(own.open()?.key),
        Location::Host(path) => {
            kernel.namespace.copy_of(&path).map_or(WatchTarget::ReadOnly(path), WatchTarget::Own)
        }
        Location::System(path) => WatchTarget::ReadOnly(path),
    })
}

pub(crate) fn inotify_rm_watch(kernel: &mut Kernel, fd: Fd, number: c_int) -> Outcome {
    let description = kernel.description(fd)?;
    description.downcast::<Instance>().ok_or(Errno::EINVAL)?.unwatch(number).and(OK)
}
