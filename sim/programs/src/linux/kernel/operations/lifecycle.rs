//! The loading of programs, and the exits and signals that end processes.

use libc::{SIGKILL, c_int};
use nix::errno::Errno;

use crate::linux::{
    abi::{Id, PathPtr, SaFlags, SignalInfo, UserPtr},
    kernel::{
        state::Kernel,
        task::{
            process::{FIRST_ID, Process},
            signals::Accepted,
        },
    },
};

impl Kernel {
    /// Executes a file of the host in the current process, which must have one thread.
    pub(crate) fn execute(
        &mut self,
        path: &str,
        arguments: UserPtr<PathPtr>,
        environment: UserPtr<PathPtr>,
    ) -> Result<(), Errno> {
        let (thread, process) = self.tasks.thread_and_process();
        let image = thread.tracee.execute(path, arguments, environment)?;
        thread.leave_call();
        thread.exit_futex = UserPtr::NULL;

        thread.tracee.write(image.random_bytes.address(), &self.entropy.bytes(16))?;
        if !image.traps_cpuid {
            self.recorder
                .report("this processor cannot trap CPUID, so a program may find and use RDRAND");
        }
        process.replace_image(image);

        for fd in process.descriptors.select(|_, descriptor| descriptor.closes_on_exec) {
            self.close(fd)?;
        }
        self.release_vfork_parent(self.tasks.process_id());
        Ok(())
    }

    /// Ends a process with a wait status.
    pub(crate) fn end_process(&mut self, id: Id, status: c_int) {
        let signals = self.tasks.end_process(id, status);
        self.locks.release(id, None);
        self.release_vfork_parent(id);
        self.tasks.notify();

        for (target, info) in signals {
            self.signal_process(target, info);
        }

        // A server that detaches from its launcher outlives the first process.
        if !self.tasks.has_threads()
            || id == FIRST_ID && (status != 0 || self.recorder.is_command())
        {
            self.recorder.record_exit(status);
        }
    }

    fn release_vfork_parent(&mut self, child: Id) {
        if let Some(parent) = self.tasks.vfork_parent(child) {
            self.end_wait(parent, child.into());
        }
    }

    /// Sends a signal that any thread of a process may accept.
    pub(crate) fn signal_process(&mut self, id: Id, info: SignalInfo) {
        if !self.tasks.find_process(id).is_some_and(Process::is_running) {
            return;
        }

        if info.number == SIGKILL {
            self.end_process(id, SIGKILL);
        } else {
            self.tasks.queue_for_process(id, info);
        }
    }

    /// Sends a signal that only this thread may accept.
    pub(crate) fn signal_thread(&mut self, id: Id, info: SignalInfo) {
        match self.tasks.find_thread(id) {
            Some(thread) if info.number == SIGKILL => self.end_process(thread.process(), SIGKILL),
            _ => self.tasks.queue_for_thread(id, info),
        }
    }

    /// Applies the current thread's pending signals, up to the first that has a handler. Returns the flags of that
    /// handler, which runs when the thread resumes. A signal may also end the process.
    pub(super) fn accept_signal(&mut self) -> Option<SaFlags> {
        match self.tasks.accept_signal(&mut self.recorder)? {
            Accepted::Handled(flags) => Some(flags),
            Accepted::Fatal(number) => {
                self.end_process(self.tasks.process_id(), number);
                None
            }
        }
    }
}
