//! The ids of a process, and its user. The user and the group have one number, so their calls share handlers.

use libc::{mode_t, pid_t};
use nix::errno::Errno;

use crate::linux::{
    abi::{Id, USER_ID, UserPtr},
    kernel::{
        routines::call::{OK, Outcome, value},
        state::Kernel,
    },
};

/// The argument of `setresuid` that keeps an id.
pub(super) const UNCHANGED: u32 = u32::MAX;

pub(crate) fn getpid(kernel: &mut Kernel) -> Outcome {
    value(kernel.threads.process_id())
}

pub(crate) fn gettid(kernel: &mut Kernel) -> Outcome {
    value(kernel.threads.thread_id())
}

pub(crate) fn getppid(kernel: &mut Kernel) -> Outcome {
    value(kernel.threads.process().parent())
}

pub(crate) fn getpgrp(kernel: &mut Kernel) -> Outcome {
    value(kernel.threads.process().group)
}

pub(crate) fn getpgid(kernel: &mut Kernel, id: Id) -> Outcome {
    let (_, process) = kernel.threads.named_process(id)?;
    value(process.group)
}

pub(crate) fn setpgid(kernel: &mut Kernel, id: Id, group: pid_t) -> Outcome {
    let caller = kernel.threads.process_id();
    let session = kernel.threads.process().session;
    let group = Id::try_from(group).map_err(|_| Errno::EINVAL)?;
    let exists = kernel.threads.processes().any(|it| it.group == group && it.session == session);

    let (id, process) = kernel.threads.named_process(id)?;
    let group = if group == 0 { id } else { group };
    if id != caller && process.parent() != caller {
        return Err(Errno::ESRCH);
    }
    if process.session != session || process.session == id || group != id && !exists {
        return Err(Errno::EPERM);
    }

    process.group = group;
    OK
}

pub(crate) fn getsid(kernel: &mut Kernel, id: Id) -> Outcome {
    let (_, process) = kernel.threads.named_process(id)?;
    value(process.session)
}

pub(crate) fn setsid(kernel: &mut Kernel) -> Outcome {
    let id = kernel.threads.process_id();
    if kernel.threads.processes().any(|process| process.group == id) {
        return Err(Errno::EPERM);
    }

    let process = kernel.threads.process();
    process.group = id;
    process.session = id;
    value(id)
}

pub(crate) fn umask(kernel: &mut Kernel, mask: mode_t) -> Outcome {
    value(std::mem::replace(&mut kernel.threads.process().umask, mask & 0o777))
}

pub(crate) fn getuid(_: &mut Kernel) -> Outcome {
    value(USER_ID)
}

pub(crate) fn getresuid(
    kernel: &mut Kernel,
    real: UserPtr<u32>,
    effective: UserPtr<u32>,
    saved: UserPtr<u32>,
) -> Outcome {
    for result in [real, effective, saved] {
        kernel.store(result, &USER_ID)?;
    }
    OK
}

pub(crate) fn setuid(_: &mut Kernel, id: u32) -> Outcome {
    if id == USER_ID { OK } else { Err(Errno::EPERM) }
}

pub(crate) fn setreuid(kernel: &mut Kernel, real: u32, effective: u32) -> Outcome {
    setresuid(kernel, real, effective, UNCHANGED)
}

pub(crate) fn setresuid(kernel: &mut Kernel, real: u32, effective: u32, saved: u32) -> Outcome {
    for id in [real, effective, saved].into_iter().filter(|id| *id != UNCHANGED) {
        setuid(kernel, id)?;
    }
    OK
}
