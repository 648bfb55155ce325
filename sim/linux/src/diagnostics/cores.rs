//! The core files of processes. The program cannot detect that one is written.

use std::path::Path;

use libc::{
    RLIMIT_CORE, SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGQUIT, SIGSEGV, SIGSYS, SIGTRAP, SIGXCPU,
    SIGXFSZ, c_int,
};

use crate::{
    abi::{Id, TaskIds},
    kernel::{state::Kernel, threads::process::Process},
    platform::{CoreProcess, CoreThread, FatalSignal, Tracee},
    supervision::CoreFile,
};

/// The signals whose default action dumps core.
pub(crate) const DUMPING_SIGNALS: [c_int; 10] =
    [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGQUIT, SIGSEGV, SIGSYS, SIGTRAP, SIGXCPU, SIGXFSZ];

impl Kernel {
    /// Writes the core of each running process.
    pub(crate) fn write_cores(&self, prefix: &Path) -> Vec<Result<CoreFile, String>> {
        let mut ids = self.threads.process_ids();
        ids.retain(|id| self.threads.find_process(*id).is_some_and(Process::is_running));
        ids.into_iter().map(|id| self.write_core(prefix, id, None)).collect()
    }

    /// Writes the core of the current process, which must end next, if the run and the signal call for that.
    pub(crate) fn dump_core(&mut self, signal: FatalSignal) {
        if !DUMPING_SIGNALS.contains(&signal.info.number) {
            return;
        }

        let process = self.threads.process();
        if process.is_dumpable && process.limits.soft(RLIMIT_CORE) > 0 {
            self.recorder.report("has raised its limit on core files, but gets none");
        }
        if let Some(prefix) =
            self.recorder.next_core_prefix(self.threads.process_id() == self.threads.first_id())
        {
            let core = self.write_core(prefix, self.threads.process_id(), Some(signal));
            self.recorder.record_core(core);
        }
    }

    fn write_core(
        &self,
        prefix: &Path,
        id: Id,
        signal: Option<FatalSignal>,
    ) -> Result<CoreFile, String> {
        let thread = |id| self.threads.find_thread(id).expect("the thread exists");
        let process = self.threads.find_process(id).expect("the process exists");
        let mut threads = Vec::from_iter(self.threads.threads_of(id).into_iter().map(|id| {
            CoreThread { id, blocked: thread(id).attributes.blocked, real: &thread(id).tracee }
        }));

        let ids = TaskIds {
            own: id,
            parent: process.parent(),
            group: process.group,
            session: process.session,
        };
        let name = &thread(threads[0].id).attributes.name;

        // A debugger selects the first thread.
        if signal.is_some() {
            threads.sort_by_key(|thread| thread.id != self.threads.thread_id());
        }
        let write = || Tracee::write_core(prefix, &CoreProcess { ids, name, signal }, &threads);
        process.breakpoints.borrow().while_hidden(threads[0].real, write)
    }
}
