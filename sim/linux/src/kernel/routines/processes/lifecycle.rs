//! The loading of programs, and the exits and signals that end processes.

use libc::{CLOCK_BOOTTIME, SI_KERNEL, SIGKILL, SIGSEGV, WIFEXITED, c_int};
use nix::errno::Errno;

use super::loading::set_ids;
use crate::{
    abi::{Id, PathPtr, SignalInfo, UserPtr},
    kernel::{
        fs::status::Status, notice::Notice, recorder::exit_of, state::Kernel,
        threads::process::Process,
    },
    platform::{Cause, Delivery, FatalSignal, StartIds, recording::Ending},
};

impl Kernel {
    /// Executes a file of the host in the current process, which must have one thread. `own_file` describes the node's file that it
    /// stands for, if any.
    pub(crate) fn execute(
        &mut self,
        path: &str,
        arguments: UserPtr<PathPtr>,
        environment: UserPtr<PathPtr>,
        own_file: Option<Status>,
    ) -> Result<(), Errno> {
        let (thread, process) = self.threads.thread_and_process();
        let (user, group) = own_file.map(set_ids).unwrap_or_default();
        let credentials = thread.attributes.credentials.after_execution(user, group);
        let ids = StartIds {
            user: credentials.user.real,
            effective_user: credentials.user.effective,
            group: credentials.group.real,
            effective_group: credentials.group.effective,
        };

        let program = thread.tracee.execute(path, arguments, environment, ids)?;
        thread.leave_call();
        thread.at_breakpoint = None;
        thread.exit_futex = UserPtr::NULL;
        thread.robust_list = UserPtr::NULL;
        thread.attributes.name_after(path);
        thread.attributes.credentials = credentials;

        thread.tracee.write(program.random_bytes.address(), &self.entropy.bytes(16))?;
        process.replace_program(program);
        process.started.get_or_insert(self.clock.read(CLOCK_BOOTTIME));

        let closed = process.descriptors.select(|_, descriptor| descriptor.closes_on_exec);
        self.announce(&Notice::Executed);
        for fd in closed {
            self.close(fd)?;
        }
        self.release_vfork_parent(self.threads.process_id());
        self.record_ending(self.threads.process_id(), Ending::Executed);
        Ok(())
    }

    /// Ends a thread that is not its process's last.
    pub(crate) fn end_thread(&mut self, id: Id) {
        self.announce(&Notice::ThreadEnds(id));
        self.threads.end_thread(id);
    }

    /// Ends the other threads of the current process, and gives the current one the id of the process.
    pub(crate) fn become_only_thread(&mut self) {
        let old = self.threads.thread_id();
        let new = self.threads.process_id();
        for other in self.threads.threads_of(new).into_iter().filter(|id| *id != old) {
            self.end_thread(other);
        }

        self.threads.take_process_id();
        self.announce(&Notice::Renumbered { old, new });
    }

    /// Ends a process with a wait status.
    pub(crate) fn end_process(&mut self, id: Id, status: c_int) {
        self.abandon_shared_mutexes(id);
        self.end_sdk_message(id, status);
        self.announce(&Notice::ProcessEnds(id));
        for thread in self.threads.threads_of(id) {
            self.announce(&Notice::ThreadEnds(thread));
        }
        self.record_ending(id, Ending::Exit(exit_of(status)));

        let is_of_command = self.threads.find_process(id).is_some_and(|it| it.command.is_some());
        if !is_of_command && status != 0 && WIFEXITED(status) {
            let threads = self.threads.threads_of(id).into_iter();
            let calls = threads.map(|thread| self.threads.existing_thread(thread).calls).sum();
            self.recorder.record_failed_process(calls);
        }
        let signals = self.threads.end_process(id, status);
        self.machine.semaphores.undo(Some(id));
        self.locks.release(id, None);
        self.release_vfork_parent(id);
        self.apply_terminal_events();
        self.threads.notify();

        for (target, info) in signals {
            self.signal_process(target, info);
        }

        if is_of_command {
            return self.recorder.record_command_exit(id, status);
        }

        // A server that detaches from its launcher outlives the first process. A container ends with that.
        let is_detached =
            status == 0 && !self.recorder.is_command() && self.namespace.mounts().is_none();
        if self.threads.processes_of(None).is_empty()
            || id == self.threads.first_id() && !is_detached
        {
            self.recorder.record_exit(status);
        }
    }

    fn release_vfork_parent(&mut self, child: Id) {
        if let Some(parent) = self.threads.vfork_parent(child) {
            self.end_wait(parent, child.into());
        }
    }

    /// Sends a signal that any thread of a process may accept.
    pub(crate) fn signal_process(&mut self, id: Id, info: SignalInfo) {
        if !self.threads.find_process(id).is_some_and(Process::is_running) {
            return;
        }

        if info.number == SIGKILL {
            self.end_process(id, SIGKILL);
        } else {
            self.threads.queue_for_process(id, info);
        }
    }

    /// Sends a signal that only this thread may accept.
    pub(crate) fn signal_thread(&mut self, id: Id, info: SignalInfo) {
        match self.threads.find_thread(id) {
            Some(thread) if info.number == SIGKILL => self.end_process(thread.process(), SIGKILL),
            _ => self.threads.queue_for_thread(id, info),
        }
    }

    /// Makes the current thread run the handler of a signal next. Without one, the signal ends the process.
    pub(crate) fn deliver(&mut self, delivery: &Delivery, cause: Cause) {
        if !delivery.action.has_handler() {
            return self.end_by_signal(FatalSignal { info: delivery.info, cause });
        }

        self.announce(&Notice::EntersHandler(delivery.info.number));
        if self.threads.thread().tracee.enter_handler(delivery, cause).is_err() {
            self.end_by_bad_frame();
        }
    }

    /// Ends the current process, because the frame of a signal's handler cannot be written or read.
    pub(crate) fn end_by_bad_frame(&mut self) {
        let info = SignalInfo::new(SIGSEGV, SI_KERNEL, 0);
        self.end_by_signal(FatalSignal { info, cause: Cause::Sent });
    }

    fn end_by_signal(&mut self, signal: FatalSignal) {
        self.announce(&Notice::Dies(signal));
        self.end_process(self.threads.process_id(), signal.info.number);
    }
}
