//! The calls on signals.

use libc::{SI_TKILL, SI_USER, SIG_BLOCK, SIG_SETMASK, SIG_UNBLOCK, SIGKILL, SIGSTOP, c_int};
use nix::errno::Errno;

use super::pidfd::{process_of_directory, process_of_pidfd};
use crate::{
    abi::{
        Fd, Id, MAX_PENDING_SIGNALS, MAX_SIGNAL, OFlag, Selection, SignalAction, SignalInfo,
        SignalSet, Timespec, UserPtr,
    },
    kernel::{
        file::signalfd::SignalFd,
        routines::call::{OK, Outcome, Reply, value},
        state::Kernel,
        threads::{process::INIT_ID, thread::Wait},
    },
};

pub(crate) fn rt_sigaction(
    kernel: &mut Kernel,
    number: c_int,
    new: UserPtr<SignalAction>,
    old: UserPtr<SignalAction>,
) -> Outcome {
    let is_fixed = [SIGKILL, SIGSTOP].contains(&number);
    if !(1..=MAX_SIGNAL).contains(&number) || is_fixed && !new.is_null() {
        return Err(Errno::EINVAL);
    }

    let before = kernel.threads.process().action(number);
    if let Some(action) = kernel.load_optional(new)? {
        kernel.threads.set_action(number, action);
    }
    kernel.store_optional(old, &before)
}

pub(crate) fn rt_sigprocmask(
    kernel: &mut Kernel,
    how: c_int,
    new: UserPtr<SignalSet>,
    old: UserPtr<SignalSet>,
) -> Outcome {
    let before = kernel.threads.thread().attributes.blocked;
    if let Some(set) = kernel.load_optional(new)? {
        kernel.threads.set_blocked(match how {
            SIG_BLOCK => before.union(set),
            SIG_UNBLOCK => before.without(set),
            SIG_SETMASK => set,
            _ => return Err(Errno::EINVAL),
        });
    }
    kernel.store_optional(old, &before)
}

pub(crate) fn rt_sigreturn(kernel: &mut Kernel) -> Outcome {
    kernel.record_call();
    let thread = kernel.threads.thread();
    thread.leave_call();

    match thread.tracee.leave_handler() {
        Ok(mask) => kernel.threads.set_blocked(mask),
        Err(_) => kernel.end_by_bad_frame(),
    }
    Ok(Reply::Never)
}

pub(crate) fn rt_sigpending(kernel: &mut Kernel, result: UserPtr<SignalSet>) -> Outcome {
    let pending = kernel.threads.pending().set();
    kernel.store(result, &pending)
}

pub(crate) fn kill(kernel: &mut Kernel, selection: Selection, number: c_int) -> Outcome {
    let info = signal_from_caller(kernel, number, SI_USER)?;
    let mut targets = kernel.threads.select(selection);
    if targets.is_empty() {
        let is_init = matches!(selection, Selection::Process(INIT_ID));
        return Err(if is_init { Errno::EPERM } else { Errno::ESRCH });
    }

    targets.retain(|id| kernel.check_signal(*id, number).is_ok());
    if targets.is_empty() {
        return Err(Errno::EPERM);
    }

    // Only a signal from outside its container can kill process 1.
    targets.retain(|id| {
        *id != INIT_ID || number != SIGKILL && !matches!(selection, Selection::Others)
    });
    if let Some(info) = info {
        for id in targets {
            kernel.signal_process(id, info);
        }
    }
    OK
}

pub(crate) fn tkill(kernel: &mut Kernel, thread: Id, number: c_int) -> Outcome {
    kernel.threads.find_thread(thread).ok_or(Errno::ESRCH)?;
    if let Some(info) = signal_from_caller(kernel, number, SI_TKILL)? {
        kernel.signal_thread(thread, info);
    }
    OK
}

pub(crate) fn tgkill(kernel: &mut Kernel, process: Id, thread: Id, number: c_int) -> Outcome {
    check_member(kernel, process, thread)?;
    tkill(kernel, thread, number)
}

pub(crate) fn rt_sigqueueinfo(
    kernel: &mut Kernel,
    process: Id,
    number: c_int,
    info: UserPtr<SignalInfo>,
) -> Outcome {
    kernel.threads.find_process(process).ok_or(Errno::ESRCH)?;
    if let Some(info) = load_queued(kernel, process, number, info)? {
        kernel.signal_process(process, info);
    }
    OK
}

pub(crate) fn rt_tgsigqueueinfo(
    kernel: &mut Kernel,
    process: Id,
    thread: Id,
    number: c_int,
    info: UserPtr<SignalInfo>,
) -> Outcome {
    check_member(kernel, process, thread)?;
    if let Some(info) = load_queued(kernel, thread, number, info)? {
        kernel.signal_thread(thread, info);
    }
    OK
}

pub(crate) fn pidfd_send_signal(
    kernel: &mut Kernel,
    fd: Fd,
    number: c_int,
    info: UserPtr<SignalInfo>,
    flags: u32,
) -> Outcome {
    if flags != 0 {
        return Err(Errno::EINVAL);
    }
    let description = kernel.description(fd)?;
    let process = process_of_pidfd(&description).or_else(|_| process_of_directory(&description))?;

    match kernel.load_optional(info)? {
        None => kill(kernel, Selection::Process(process), number),
        Some(chosen) if chosen.number == number => rt_sigqueueinfo(kernel, process, number, info),
        Some(_) => Err(Errno::EINVAL),
    }
}

fn check_member(kernel: &Kernel, process: Id, thread: Id) -> Result<(), Errno> {
    kernel
        .threads
        .find_thread(thread)
        .filter(|it| it.process() == process)
        .map(drop)
        .ok_or(Errno::ESRCH)
}

/// Reads a signal whose details the caller has chosen. Only to itself may it pose as the kernel or as `kill`.
fn load_queued(
    kernel: &mut Kernel,
    target: Id,
    number: c_int,
    info: UserPtr<SignalInfo>,
) -> Result<Option<SignalInfo>, Errno> {
    let info = kernel.load(info)?;
    if (info.code >= 0 || info.code == SI_TKILL) && target != kernel.threads.thread_id() {
        return Err(Errno::EPERM);
    }
    if kernel.threads.is_queue_full(target) {
        let what = format_args!("more than {MAX_PENDING_SIGNALS} queued signals");
        return kernel.refuse_at_limit(what, Errno::EAGAIN);
    }

    Ok(signal_from_caller(kernel, number, info.code)?.map(|_| SignalInfo { number, ..info }))
}

/// Returns the signal that a call sends, or `None` if it only asks whether its target exists.
fn signal_from_caller(
    kernel: &Kernel,
    number: c_int,
    code: c_int,
) -> Result<Option<SignalInfo>, Errno> {
    match number {
        0 => Ok(None),
        1..=MAX_SIGNAL => {
            let sender = kernel.threads.sender();
            Ok(Some(SignalInfo {
                user: sender.user,
                ..SignalInfo::new(number, code, sender.process)
            }))
        }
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
    if let Some(info) = kernel.threads.pending().take(set) {
        return kernel.store_optional(result, &info).and(value(info.number));
    }

    // A signal of the set ends the wait even if it is not blocked, and its handler does not run.
    kernel.progress().wait_mask = Some(kernel.threads.thread().attributes.blocked.union(set));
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
    if !(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).contains(flags) {
        return Err(Errno::EINVAL);
    }

    let set = kernel.load(set)?;
    if fd == Fd(-1) {
        return value(kernel.install(SignalFd::new(set), flags | OFlag::O_RDWR)?);
    }

    kernel.description(fd)?.downcast::<SignalFd>().ok_or(Errno::EINVAL)?.replace_set(set);
    value(fd)
}
