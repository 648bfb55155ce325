//! The calls that start, end and wait for threads and processes.

use libc::{
    CLOCK_BOOTTIME, P_ALL, P_PGID, P_PID, P_PIDFD, PR_CAP_AMBIENT, PR_CAPBSET_DROP,
    PR_CAPBSET_READ, PR_GET_CHILD_SUBREAPER, PR_GET_DUMPABLE, PR_GET_KEEPCAPS, PR_GET_NAME,
    PR_GET_NO_NEW_PRIVS, PR_GET_PDEATHSIG, PR_GET_SECUREBITS, PR_GET_THP_DISABLE,
    PR_GET_TIMERSLACK, PR_SET_CHILD_SUBREAPER, PR_SET_DUMPABLE, PR_SET_KEEPCAPS, PR_SET_NAME,
    PR_SET_NO_NEW_PRIVS, PR_SET_PDEATHSIG, PR_SET_SECUREBITS, PR_SET_THP_DISABLE,
    PR_SET_TIMERSLACK, PR_SET_VMA, RLIMIT_NPROC, SECBIT_KEEP_CAPS, W_EXITCODE, c_int, idtype_t,
    pid_t,
};
use nix::errno::Errno;
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::{
    capabilities::{drop_from_bounding_set, read_bounding_set, use_ambient_set},
    pidfd::{install_pidfd, process_of_pidfd, store_next_pidfd},
};
use crate::{
    abi::{
        CloneFlags, Fd, Id, MAX_PROCESSES, MAX_SIGNAL, MAX_THREADS, OFlag, Rusage, Selection,
        SignalInfo, UserPtr, Variadic, WaitPidFlag, padded,
    },
    kernel::{
        clock::TIMER_SLACK_NS,
        credentials::Capability,
        notice::Notice,
        routines::call::{OK, Outcome, Reply, value},
        state::Kernel,
        threads::thread::{MAX_NAME_BYTES, Wait},
    },
};

/// The flags that `wait4` and `waitid` share.
const WAIT_FLAGS: WaitPidFlag = WaitPidFlag::WNOHANG
    .union(WaitPidFlag::WUNTRACED)
    .union(WaitPidFlag::WCONTINUED)
    .union(WaitPidFlag::__WNOTHREAD)
    .union(WaitPidFlag::__WCLONE)
    .union(WaitPidFlag::__WALL);

pub(crate) fn clone(
    kernel: &mut Kernel,
    flags: CloneFlags,
    stack: UserPtr,
    id_in_parent: UserPtr<Id>,
    id_in_child: UserPtr<Id>,
    storage: UserPtr,
) -> Outcome {
    if flags.intersects(CloneFlags::NAMESPACES | CloneFlags::UNTRACED) {
        return kernel.recorder.refuse("a process with namespaces", Errno::EINVAL);
    }
    if flags.contains(CloneFlags::PIDFD) {
        // The descriptor takes the place of the id.
        if flags.intersects(CloneFlags::THREAD | CloneFlags::PARENT_SETTID) {
            return Err(Errno::EINVAL);
        }
        store_next_pidfd(kernel, id_in_parent.cast())?;
    }
    check_process_limit(kernel)?;
    if !kernel.threads.has_capacity(flags) {
        return wait_at_limit(kernel);
    }

    if !flags.contains(CloneFlags::THREAD)
        && flags.intersects(CloneFlags::SHARED_STATE | CloneFlags::PARENT)
    {
        kernel
            .recorder
            .report("clones a process, which shares nothing but memory with its creator");
    }
    if flags.contains(CloneFlags::THREAD) && !flags.contains(CloneFlags::SHARED_STATE) {
        kernel.recorder.report("clones a thread, which shares all with its creator");
    }

    // The wait of a vfork, the pidfd and the ids are ours.
    let ids = CloneFlags::PARENT_SETTID | CloneFlags::CHILD_SETTID | CloneFlags::CHILD_CLEARTID;
    let real_flags = flags - CloneFlags::VFORK - CloneFlags::PIDFD - ids;
    let tracee = kernel.threads.thread().tracee.spawn(real_flags, stack, storage)?;
    let (id, child) = kernel.threads.add(tracee, flags, kernel.clock.read(CLOCK_BOOTTIME));

    if flags.contains(CloneFlags::CHILD_CLEARTID) {
        child.exit_futex = id_in_child;
    }
    kernel.announce(&Notice::Cloned(id, flags));

    if flags.contains(CloneFlags::PIDFD) {
        install_pidfd(kernel, id, OFlag::empty())?;
    }
    if flags.contains(CloneFlags::PARENT_SETTID) {
        kernel.store(id_in_parent, &id)?;
    }
    if flags.contains(CloneFlags::CHILD_SETTID)
        && let Some(child) = kernel.threads.find_thread(id)
    {
        child.tracee.write(id_in_child.address(), id.as_bytes())?;
    }

    if flags.contains(CloneFlags::THREAD) {
        kernel.announce(&Notice::ThreadIsReady(id));
    }

    // The child's `execve` or its end finishes a vfork.
    if flags.contains(CloneFlags::VFORK) { Ok(Reply::Park(Wait::Vfork(id))) } else { value(id) }
}

/// Handles a `clone` on a full node. Short threads pile up only because they stall or have yet to be scheduled, so the caller waits for them.
fn wait_at_limit(kernel: &mut Kernel) -> Outcome {
    let limit = format!(
        "more than {MAX_PROCESSES} processes or {MAX_THREADS} threads. No key raises this limit of the simulation"
    );
    if !kernel.threads.await_capacity(&mut kernel.clock) {
        return kernel.recorder.exceed(format!("has {limit}; look for a fork without end"));
    }

    kernel.recorder.reach_limit(format!("had to wait, because it would have had {limit}"));
    Ok(Reply::Never)
}

/// Applies an `RLIMIT_NPROC` that the program has lowered. It counts the threads and the zombies of a user, unless that is root.
fn check_process_limit(kernel: &mut Kernel) -> Result<(), Errno> {
    let limit = kernel.threads.process().limits.soft(RLIMIT_NPROC);
    let user = kernel.credentials_mut().user.real;
    if limit >= MAX_THREADS as u64 || user == 0 {
        return Ok(());
    }

    let threads = &kernel.threads;
    let mut ids = threads.visible_ids();
    ids.extend(threads.threads_where(|_| true));
    ids.retain(|id| {
        threads.attributes_of(*id).is_some_and(|task| task.credentials.user.real == user)
    });
    if ids.len() as u64 >= limit { Err(Errno::EAGAIN) } else { Ok(()) }
}

pub(crate) fn fork(kernel: &mut Kernel) -> Outcome {
    fork_with(kernel, CloneFlags::SIGNALS_PARENT)
}

pub(crate) fn vfork(kernel: &mut Kernel) -> Outcome {
    fork_with(kernel, CloneFlags::SIGNALS_PARENT | CloneFlags::VM | CloneFlags::VFORK)
}

fn fork_with(kernel: &mut Kernel, flags: CloneFlags) -> Outcome {
    clone(kernel, flags, UserPtr::NULL, UserPtr::NULL, UserPtr::NULL, UserPtr::NULL)
}

pub(crate) fn exit(kernel: &mut Kernel, code: c_int) -> Outcome {
    let process = kernel.threads.process_id();
    if kernel.threads.threads_of(process).len() == 1 {
        return exit_group(kernel, code);
    }
    kernel.record_call();
    kernel.abandon_mutexes(kernel.threads.thread_id());

    // `pthread_join` waits on this futex. The thread's memory is written while it still exists, and the waiter is woken
    // once it has gone.
    let futex = kernel.threads.thread().exit_futex;
    let is_cleared = !futex.is_null() && kernel.store(futex, &0).is_ok();
    kernel.end_thread(kernel.threads.thread_id());
    if is_cleared {
        kernel.wake_futex(kernel.shared_futex(process, futex.address()), u32::MAX, 1);
    }
    Ok(Reply::Never)
}

pub(crate) fn exit_group(kernel: &mut Kernel, code: c_int) -> Outcome {
    kernel.record_call();
    kernel.end_process(kernel.threads.process_id(), W_EXITCODE(code & 0xff, 0));
    Ok(Reply::Never)
}

pub(crate) fn set_tid_address(kernel: &mut Kernel, futex: UserPtr<Id>) -> Outcome {
    kernel.threads.thread().exit_futex = futex;
    value(kernel.threads.thread_id())
}

pub(crate) fn wait4(
    kernel: &mut Kernel,
    selection: Selection,
    result: UserPtr<c_int>,
    flags: WaitPidFlag,
    usage: UserPtr<Rusage>,
) -> Outcome {
    check_wait_flags(kernel, flags, WAIT_FLAGS)?;
    let Some(child) = kernel.threads.changed_child(selection, flags | WaitPidFlag::WEXITED)? else {
        return wait_for_child(kernel, flags);
    };

    kernel.threads.reap(&child);
    kernel.store_optional(result, &child.status)?;
    kernel.store_optional(usage, &Rusage::of(child.cpu_time))?;
    value(child.id)
}

pub(crate) fn waitid(
    kernel: &mut Kernel,
    kind: idtype_t,
    id: pid_t,
    result: UserPtr<SignalInfo>,
    flags: WaitPidFlag,
    usage: UserPtr<Rusage>,
) -> Outcome {
    check_wait_flags(kernel, flags, WAIT_FLAGS | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT)?;
    if !flags.intersects(WaitPidFlag::WEXITED | WaitPidFlag::WSTOPPED | WaitPidFlag::WCONTINUED) {
        return Err(Errno::EINVAL);
    }

    let mut pidfd = None;
    let selection = match kind {
        P_ALL => Selection::Others,
        P_PID => id.into(),
        P_PGID => id.wrapping_neg().into(),
        P_PIDFD if id >= 0 => {
            let description = pidfd.insert(kernel.description(Fd(id))?);
            Selection::Process(process_of_pidfd(description)?)
        }
        _ => return Err(Errno::EINVAL),
    };

    let Some(child) = kernel.threads.changed_child(selection, flags)? else {
        kernel.store_optional(result, &SignalInfo::new_zeroed())?;
        if let Some(pidfd) = pidfd.filter(|_| !flags.contains(WaitPidFlag::WNOHANG)) {
            if pidfd.flags().contains(OFlag::O_NONBLOCK) {
                return Err(Errno::EAGAIN);
            }
            kernel.threads.thread().held = Some((Fd(id), pidfd));
        }
        return wait_for_child(kernel, flags);
    };

    if !flags.contains(WaitPidFlag::WNOWAIT) {
        kernel.threads.reap(&child);
    }
    kernel.store_optional(usage, &Rusage::of(child.cpu_time))?;
    kernel.store_optional(result, &SignalInfo::of_child(child.id, child.status))
}

fn check_wait_flags(
    kernel: &mut Kernel,
    flags: WaitPidFlag,
    known: WaitPidFlag,
) -> Result<(), Errno> {
    if flags.contains(WaitPidFlag::__WNOTHREAD) {
        kernel.recorder.report("waits with __WNOTHREAD, but sees the children of all its threads");
    }
    if known.contains(flags) { Ok(()) } else { Err(Errno::EINVAL) }
}

fn wait_for_child(kernel: &mut Kernel, flags: WaitPidFlag) -> Outcome {
    kernel.wait(Wait::Change, flags.contains(WaitPidFlag::WNOHANG).then_some(0), OK)
}

pub(crate) fn prctl(
    kernel: &mut Kernel,
    option: c_int,
    argument: Variadic,
    third: u64,
    fourth: u64,
    fifth: u64,
) -> Outcome {
    let (thread, process) = kernel.threads.thread_and_process();
    let credentials = &mut thread.attributes.credentials;
    match option {
        PR_GET_NAME => {
            let name = padded::<{ MAX_NAME_BYTES + 1 }>(thread.attributes.name.as_bytes());
            kernel.store(argument.get(), &name)
        }
        PR_SET_NAME => {
            let name = kernel.load_c_string(argument.get())?;
            kernel.threads.thread().attributes.set_name(&String::from_utf8_lossy(&name));
            OK
        }

        PR_GET_PDEATHSIG => {
            let number = process.death_signal.unwrap_or(0);
            kernel.store(argument.get(), &number)
        }
        PR_SET_PDEATHSIG if argument.get::<u64>() <= MAX_SIGNAL as u64 => {
            process.death_signal = Some(argument.get()).filter(|number| *number != 0);
            OK
        }

        PR_GET_CHILD_SUBREAPER => {
            let is_subreaper = c_int::from(process.is_subreaper);
            kernel.store(argument.get(), &is_subreaper)
        }
        PR_SET_CHILD_SUBREAPER => {
            process.is_subreaper = argument.get::<u64>() != 0;
            OK
        }

        PR_GET_NO_NEW_PRIVS => value(credentials.has_no_new_privileges),
        PR_SET_NO_NEW_PRIVS => {
            credentials.has_no_new_privileges = true;
            OK
        }
        PR_GET_KEEPCAPS => value(credentials.secure_bits & SECBIT_KEEP_CAPS != 0),
        PR_SET_KEEPCAPS if argument.get::<u64>() > 1 => Err(Errno::EINVAL),
        PR_SET_KEEPCAPS => {
            let bit = argument.get::<c_int>() * SECBIT_KEEP_CAPS;
            credentials.secure_bits = credentials.secure_bits & !SECBIT_KEEP_CAPS | bit;
            OK
        }
        PR_GET_SECUREBITS => value(credentials.secure_bits),
        PR_SET_SECUREBITS => {
            credentials.require(Capability::Setpcap)?;
            credentials.secure_bits = argument.get();
            OK
        }

        PR_CAPBSET_READ => read_bounding_set(kernel, argument.get()),
        PR_CAPBSET_DROP => drop_from_bounding_set(kernel, argument.get()),
        PR_CAP_AMBIENT => use_ambient_set(kernel, argument.get(), third, [fourth, fifth]),

        PR_GET_DUMPABLE => value(process.is_dumpable),
        PR_SET_DUMPABLE if argument.get::<u64>() > 1 => Err(Errno::EINVAL),
        PR_SET_DUMPABLE => {
            process.is_dumpable = argument.get::<u64>() == 1;
            OK
        }
        PR_GET_THP_DISABLE => value(process.refuses_huge_pages),
        PR_SET_THP_DISABLE => {
            process.refuses_huge_pages = argument.get::<u64>() != 0;
            OK
        }
        PR_GET_TIMERSLACK => value(thread.attributes.timer_slack),
        PR_SET_TIMERSLACK => {
            let slack = Some(argument.get()).filter(|slack| *slack > 0);
            thread.attributes.timer_slack = slack.unwrap_or(TIMER_SLACK_NS);
            OK
        }

        // Many kernels are built without names for anonymous memory, so runtimes only try this.
        PR_SET_VMA => Err(Errno::EINVAL),
        _ => kernel.recorder.refuse(format_args!("the prctl option {option}"), Errno::EINVAL),
    }
}
