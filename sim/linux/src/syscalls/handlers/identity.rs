//! The ids of a process, of its group and of its session, and its umask.

use libc::{mode_t, pid_t};
use nix::errno::Errno;

use crate::{
    abi::Id,
    kernel::{
        routines::call::{OK, Outcome, value},
        state::Kernel,
        threads::process::Process,
    },
};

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

/// Returns the process that an argument names, where zero stands for the current one.
fn inspected_process(kernel: &Kernel, id: Id) -> Result<&Process, Errno> {
    let id = if id == 0 { kernel.threads.process_id() } else { id };
    kernel.threads.visible_process(id).ok_or(Errno::ESRCH)
}

pub(crate) fn getpgid(kernel: &mut Kernel, id: Id) -> Outcome {
    value(inspected_process(kernel, id)?.group)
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
    value(inspected_process(kernel, id)?.session)
}

pub(crate) fn setsid(kernel: &mut Kernel) -> Outcome {
    let id = kernel.threads.process_id();
    if kernel.threads.processes().any(|process| process.group == id) {
        return Err(Errno::EPERM);
    }

    let process = kernel.threads.process();
    process.group = id;
    process.session = id;
    process.terminal = None;
    value(id)
}

pub(crate) fn umask(kernel: &mut Kernel, mask: mode_t) -> Outcome {
    value(std::mem::replace(&mut kernel.threads.process().umask, mask & 0o777))
}
