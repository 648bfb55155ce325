//! The calls on signals. Handlers and masks are the real kernel's, so some of these only take note of a change.

use libc::{SI_TKILL, SI_USER, SIGKILL, SIGSTOP, c_int};
use nix::errno::Errno;
use syscalls::Sysno;

use crate::linux::{
    abi::{
        Fd, Id, MAX_SIGNAL, OFlag, Selection, SignalAction, SignalInfo, SignalSet, Timespec,
        UserPtr,
    },
    kernel::{
        file::signalfd::SignalFd,
        operations::call::{OK, Outcome, Reply, value},
        state::Kernel,
        task::thread::Wait,
    },
};

pub(crate) fn rt_sigaction(
    kernel: &mut Kernel,
    number: c_int,
    action: UserPtr<SignalAction>,
) -> Outcome {
    let is_catchable = (1..=MAX_SIGNAL).contains(&number) && ![SIGKILL, SIGSTOP].contains(&number);
    if is_catchable && let Some(action) = kernel.load_optional(action)? {
        kernel.tasks.process().set_action(number, action);
    }
    Ok(Reply::Pass)
}

pub(crate) fn rt_sigprocmask(kernel: &mut Kernel) -> Outcome {
    kernel.tasks.thread().tracee.expect_new_mask();
    if kernel.tasks.pending().set().is_empty() {
        return Ok(Reply::Pass);
    }

    // A signal that this unblocks must be taken when the call returns.
    let tracee = &mut kernel.tasks.thread().tracee;
    value(tracee.real_call(Sysno::rt_sigprocmask, &tracee.call().arguments)?)
}

pub(crate) fn rt_sigreturn(kernel: &mut Kernel) -> Outcome {
    kernel.tasks.thread().tracee.expect_new_mask();
    Ok(Reply::Pass)
}

pub(crate) fn rt_sigpending(kernel: &mut Kernel, result: UserPtr<SignalSet>) -> Outcome {
    let pending = kernel.tasks.pending().set();
    kernel.store(result, &pending)
}

pub(crate) fn kill(kernel: &mut Kernel, selection: Selection, number: c_int) -> Outcome {
    let info = signal_from_caller(kernel, number, SI_USER)?;
    let targets = kernel.tasks.select(selection);
    if targets.is_empty() {
        return Err(Errno::ESRCH);
    }

    if let Some(info) = info {
        for id in targets {
            kernel.signal_process(id, info);
        }
    }
    OK
}

pub(crate) fn tkill(kernel: &mut Kernel, thread: Id, number: c_int) -> Outcome {
    kernel.tasks.find_thread(thread).ok_or(Errno::ESRCH)?;
    if let Some(info) = signal_from_caller(kernel, number, SI_TKILL)? {
        kernel.signal_thread(thread, info);
    }
    OK
}

pub(crate) fn tgkill(kernel: &mut Kernel, _process: Id, thread: Id, number: c_int) -> Outcome {
    tkill(kernel, thread, number)
}

/// Returns the signal that a call sends, or `None` if it only asks whether its target exists.
fn signal_from_caller(
    kernel: &Kernel,
    number: c_int,
    code: c_int,
) -> Result<Option<SignalInfo>, Errno> {
    match number {
        0 => Ok(None),
        1..=MAX_SIGNAL => Ok(Some(SignalInfo::new(number, code, kernel.tasks.process_id()))),
        _ => Err(Errno::EINVAL),
    }
}

pub(crate) fn pause(kernel: &mut Kernel) -> Outcome {
    kernel.wait(Wait::Sleep, None, OK)
}

pub(crate) fn rt_sigsuspend(kernel: &mut Kernel, mask: UserPtr<SignalSet>) -> Outcome {
    kernel.set_wait_mask(mask)?;
    pause(kernel)
}

pub(crate) fn rt_sigtimedwait(
    kernel: &mut Kernel,
    set: UserPtr<SignalSet>,
    result: UserPtr<SignalInfo>,
    timeout: UserPtr<Timespec>,
) -> Outcome {
    let set = kernel.load(set)?;
    if let Some(info) = kernel.tasks.pending().take(set) {
        return kernel.store(result, &info).and(value(info.number));
    }

    let timeout = kernel.load_time(timeout)?;
    kernel.wait(Wait::Change, timeout, Err(Errno::EAGAIN))
}

pub(crate) fn signalfd(
    kernel: &mut Kernel,
    fd: Fd,
    set: UserPtr<SignalSet>,
    set_bytes: usize,
) -> Outcome {
    signalfd4(kernel, fd, set, set_bytes, OFlag::empty())
}

/// Creates a signalfd if `fd` is -1, or else replaces the set of that one.
pub(crate) fn signalfd4(
    kernel: &mut Kernel,
    fd: Fd,
    set: UserPtr<SignalSet>,
    _set_bytes: usize,
    flags: OFlag,
) -> Outcome {
    let set = kernel.load(set)?;
    if fd == Fd(-1) {
        return value(kernel.install(SignalFd::new(set), flags | OFlag::O_RDWR)?);
    }

    kernel.description(fd)?.downcast::<SignalFd>().ok_or(Errno::EINVAL)?.replace_set(set);
    value(fd)
}
