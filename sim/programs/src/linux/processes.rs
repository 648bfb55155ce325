//! The starts and the ends of threads and processes. The program sees only ids of ours.

use libc::*;
use nix::errno::Errno;

use super::{
    namespace::Location,
    spin,
    state::{
        Disposition, FIRST_ID, FutexKey, Id, MAX_PROCESSES, MAX_THREADS, OK, Outcome, Process,
        Reply, SignalInfo, State, Supervisor, Thread, Wait, value,
    },
    tracee::{NO_CALL, Registers, Stop, Tracee},
};
use crate::supervision::Exit;

/// The flags of `clone` that ask for what the supervisor does not have.
const UNSUPPORTED_FLAGS: c_int = CLONE_NEWNS
    | CLONE_NEWUSER
    | CLONE_NEWPID
    | CLONE_NEWNET
    | CLONE_NEWIPC
    | CLONE_NEWUTS
    | CLONE_PIDFD
    | CLONE_UNTRACED;

/// The number of calls as which a new process counts towards the limit on a program that never waits.
const CALLS_PER_PROCESS: u64 = 500;

fn exit_of(status: i32) -> Exit {
    if WIFEXITED(status) {
        return Exit::Code(WEXITSTATUS(status));
    }
    let signal = nix::sys::signal::Signal::try_from(WTERMSIG(status));
    Exit::Signal(signal.map_or("a real-time signal", nix::sys::signal::Signal::as_str))
}

/// Returns the signal with which a parent learns of a child's end.
fn child_signal(child: Id, status: i32) -> SignalInfo {
    let (code, status) = if WIFEXITED(status) {
        (CLD_EXITED, WEXITSTATUS(status))
    } else {
        (CLD_KILLED, WTERMSIG(status))
    };
    SignalInfo { number: SIGCHLD, code, sender: child, status }
}

impl Supervisor {
    /// Handles `clone`, whose arguments are its flags, the stack, two addresses for the id, and the thread's storage.
    pub(super) fn spawn(
        &mut self,
        [flags, stack, parent_id, child_id, storage]: [u64; 5],
    ) -> Outcome {
        let has = |flag: c_int| flags & flag as u64 != 0;
        if has(UNSUPPORTED_FLAGS) {
            return self.refuse("a process with namespaces or a pidfd", Errno::EINVAL);
        }
        let is_thread = has(CLONE_THREAD);
        if self.threads.len() >= MAX_THREADS || !is_thread && self.processes.len() >= MAX_PROCESSES
        {
            return self.exceed(format!("has more than {MAX_PROCESSES} processes or {MAX_THREADS} threads; look for a fork without end"));
        }

        // Every real process is the supervisor's own child, so that none is left as another's zombie. The wait of a vfork and
        // the ids are ours.
        let parent_flag = if is_thread { 0 } else { CLONE_PARENT };
        let emulated =
            CLONE_VFORK | CLONE_PARENT_SETTID | CLONE_CHILD_SETTID | CLONE_CHILD_CLEARTID;
        let real_flags = flags & !(emulated as u64) | parent_flag as u64;
        let (child, registers) = self.clone_real_thread([real_flags, stack, 0, 0, storage])?;

        self.last_id += 1;
        let id = self.last_id;
        let process = if is_thread { self.process_id() } else { id };
        let mut thread = Thread::new(child, process, registers, self.draw_priority());
        thread.exit_futex = if has(CLONE_CHILD_CLEARTID) { child_id } else { 0 };
        self.threads.insert(id, thread);

        // A new process does not inherit the timer that finds spins.
        if !is_thread {
            self.busy_calls += CALLS_PER_PROCESS;
            self.add_child_process(id, child);
            spin::start_ticks(child, &registers)?;
        }

        if has(CLONE_PARENT_SETTID) {
            self.store(parent_id, &id.to_le_bytes())?;
        }
        if has(CLONE_CHILD_SETTID) {
            child.write(child_id, &id.to_le_bytes())?;
        }

        // The child's `execve` or its end finishes a vfork, in `release_parent`.
        if has(CLONE_VFORK) { Ok(Reply::Park(Wait::Vfork(id))) } else { value(id) }
    }

    /// Returns a new real thread, with the registers that it has after the call.
    fn clone_real_thread(&mut self, arguments: [u64; 5]) -> Result<(Tracee, Registers), Errno> {
        let thread = self.thread();
        let Thread { tracee, registers: call, .. } = *thread;
        thread.is_dirty = true;

        // The parent stops once for the new thread, and again at the end of the stub. The child begins stopped.
        tracee.prepare_call(&call, SYS_clone, &arguments);
        let child = match tracee.resume_past_signals() {
            Stop::Spawned(child) => child,
            stop => return Err(tracee.stub_result(stop).err().unwrap_or(Errno::EINVAL)),
        };
        child.wait();
        tracee.stub_result(tracee.resume_past_signals())?;

        // The real child is in the stub. It must continue after the program's own call, on its new stack and storage.
        let Registers { rsp, fs_base, .. } = child.registers();
        Ok((child, Registers { rax: 0, orig_rax: NO_CALL, rsp, fs_base, ..call }))
    }

    fn add_child_process(&mut self, id: Id, leader: Tracee) {
        let parent = self.process_id();
        let child = Process {
            leader,
            parent,
            pending: Vec::new(),
            alarm: None,
            death_signal: 0,
            published: None,
            ..self.process().clone()
        };
        self.processes.insert(id, child);
    }

    /// Resumes the thread whose vfork has created a process.
    fn release_parent(&mut self, child: Id) {
        let parent = self
            .threads
            .iter()
            .find(|(_, thread)| thread.state == State::Parked(Wait::Vfork(child)));
        if let Some((&parent, _)) = parent {
            self.finish(parent, child.into());
        }
    }

    /// Handles `execve`.
    pub(super) fn execute(&mut self, path: u64, arguments: u64, environment: u64) -> Outcome {
        let location = self.locate(AT_FDCWD, path, true)?;
        self.status_at(&location)?;
        let Location::Host(path) = location else {
            return self.refuse(
                "the execution of a file in its own directory; pass it to an interpreter",
                Errno::EACCES,
            );
        };

        let id = self.process_id();
        if self.current != id {
            return self.refuse("execve outside the main thread", Errno::ENOSYS);
        }

        // A successful call does not return, so it is recorded here. `replace_image` needs a process with one thread.
        self.record_call(id, 0);
        let others =
            self.threads.iter().filter(|(other, thread)| thread.process == id && **other != id);
        for other in Vec::from_iter(others.map(|(other, _)| *other)) {
            self.end_real_thread(other);
        }
        self.replace_image(&path, arguments, environment)?;

        // Handlers and mappings have gone with the old program, but an ignored signal stays ignored.
        let process = self.process();
        process.dispositions.retain(|_, disposition| *disposition == Disposition::Ignored);
        process.shared.clear();
        self.close_where(|_, descriptor| descriptor.closes_on_exec);
        self.thread().exit_futex = 0;

        self.release_parent(id);
        Ok(Reply::Never)
    }

    /// Removes a thread that is not its process's last. A leader's real thread stays, stopped, until the process ends.
    fn end_real_thread(&mut self, id: Id) {
        let Some(thread) = self.threads.remove(&id) else { return };
        if id != thread.process {
            thread.tracee.prepare_call(&thread.registers, SYS_exit, &[0]);
            thread.tracee.resume_past_signals();
        }
    }

    pub(super) fn exit_thread(&mut self, code: c_int) -> Outcome {
        let process = self.process_id();
        if self.threads.values().filter(|thread| thread.process == process).count() == 1 {
            return self.exit_process(code);
        }

        self.record_call(self.current, 0);

        // `pthread_join` waits on this futex. The thread's memory is written while it still exists, and the waiter is
        // woken once it has gone.
        let futex = self.thread().exit_futex;
        let is_cleared = futex != 0 && self.store(futex, &[0; 4]).is_ok();
        self.end_real_thread(self.current);
        if is_cleared {
            self.wake_futex(FutexKey::Private(process, futex), u32::MAX, 1);
        }
        Ok(Reply::Never)
    }

    pub(super) fn exit_process(&mut self, code: c_int) -> Outcome {
        self.record_call(self.current, 0);
        self.end_process(self.process_id(), (code & 0xff) << 8);
        Ok(Reply::Never)
    }

    /// Ends a process with a wait status.
    pub(super) fn end_process(&mut self, id: Id, status: i32) {
        self.kill_threads(id);
        let process = self.processes.get_mut(&id).expect("the process exists");
        process.status = Some(status);
        process.alarm = None;
        process.descriptors.clear();
        let parent = process.parent;

        self.release_locks_of(id, None);
        self.release_parent(id);
        self.notify();

        // Init adopts its children, and reaps those that have ended.
        let mut orphans = Vec::new();
        for (child_id, child) in self.processes.iter_mut().filter(|(_, child)| child.parent == id) {
            child.parent = 1;
            orphans.extend((child.death_signal != 0).then_some((*child_id, child.death_signal)));
        }

        // The process stays as a zombie until its parent waits for it, unless that ignores SIGCHLD or is init.
        let is_ignored =
            |parent: &Process| parent.dispositions.get(&SIGCHLD) == Some(&Disposition::Ignored);
        if self.processes.get(&parent).is_some_and(is_ignored) {
            self.processes.remove(&id);
        }
        self.processes.retain(|_, process| process.parent != 1 || process.status.is_none());

        self.signal_process(parent, child_signal(id, status));
        for (orphan, number) in orphans {
            self.signal_process(
                orphan,
                SignalInfo { number, code: SI_USER, sender: id, status: 0 },
            );
        }

        // A server that detaches from its launcher outlives the first process.
        if self.threads.is_empty() || id == FIRST_ID && status != 0 {
            self.step.exit = Some(exit_of(status));
        }
    }

    /// Returns a child that has ended, with its status. `wanted` selects as the first argument of `wait4` does.
    fn ended_child(&mut self, wanted: pid_t) -> Result<Option<(Id, i32)>, Errno> {
        let parent = self.process_id();
        let own_group = self.process().group;
        let is_wanted = |(id, child): &(&Id, &Process)| {
            child.parent == parent
                && match wanted {
                    -1 => true,
                    0 => child.group == own_group,
                    ..-1 => child.group == wanted.unsigned_abs(),
                    _ => **id == wanted as Id,
                }
        };

        // Without such a child the call fails, rather than waiting forever.
        let mut children = self.processes.iter().filter(is_wanted).peekable();
        children.peek().ok_or(Errno::ECHILD)?;
        Ok(children.find_map(|(id, child)| Some((*id, child.status?))))
    }

    pub(super) fn wait4(
        &mut self,
        wanted: pid_t,
        status_address: u64,
        flags: c_int,
        usage: u64,
    ) -> Outcome {
        let Some((id, status)) = self.ended_child(wanted)? else {
            return self.wait(Wait::Change, (flags & WNOHANG != 0).then_some(0), OK);
        };

        self.processes.remove(&id);
        self.store(status_address, &status.to_le_bytes())?;
        self.store(usage, &[0; size_of::<rusage>()])?;
        value(id)
    }

    pub(super) fn waitid(&mut self, kind: idtype_t, id: pid_t, info: u64, flags: c_int) -> Outcome {
        let wanted = match kind {
            P_ALL => -1,
            P_PID => id,
            P_PGID => id.wrapping_neg(),
            _ => return Err(Errno::EINVAL),
        };

        let Some((child, status)) = self.ended_child(wanted)? else {
            self.store(info, &[0; size_of::<siginfo_t>()])?;
            return self.wait(Wait::Change, (flags & WNOHANG != 0).then_some(0), OK);
        };

        if flags & WNOWAIT == 0 {
            self.processes.remove(&child);
        }
        self.store(info, &child_signal(child, status).bytes())
    }

    /// Lets every other runnable thread go first.
    pub(super) fn yield_to_others(&mut self) {
        // Those that have yielded earlier get a turn before this one.
        let yielded = self.threads.iter().filter(|(_, thread)| thread.priority == 0);
        for id in Vec::from_iter(yielded.map(|(id, _)| *id)) {
            let priority = self.draw_priority();
            self.threads.entry(id).and_modify(|thread| thread.priority = priority);
        }
        self.thread().priority = 0;
    }
}
