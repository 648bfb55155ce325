//! The core files of processes. The program cannot detect that one is written.

use std::path::{Path, PathBuf};

use harness::low_level::sort;
use libc::{
    RLIMIT_CORE, SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGQUIT, SIGSEGV, SIGSYS, SIGTRAP, SIGXCPU,
    SIGXFSZ, c_int,
};

use crate::{
    abi::{Id, TaskIds},
    kernel::{state::Kernel, threads::process::Process},
    platform::{CoreProcess, CoreThread, FatalSignal, Tracee},
    races::state::Races,
    supervision::CoreFile,
};

/// The signals whose default action dumps core.
pub(super) const DUMPING_SIGNALS: [c_int; 10] =
    [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGQUIT, SIGSEGV, SIGSYS, SIGTRAP, SIGXCPU, SIGXFSZ];
/// The maximum number of cores that fatal signals cause in one start. A server may replace crashed workers without end.
const MAX_CORES: usize = 8;

/// The cores of the processes that a signal ends.
pub(crate) struct CoreDumps {
    /// A run that wants none has none.
    prefix: Option<PathBuf>,
    count: usize,
}

impl CoreDumps {
    pub(crate) fn new(prefix: Option<PathBuf>) -> Self {
        Self { prefix, count: 0 }
    }

    /// Writes the core of the current process, which must end next, if the run and the signal call for that.
    pub(crate) fn dump(&mut self, kernel: &mut Kernel, races: &mut Races, signal: FatalSignal) {
        if !DUMPING_SIGNALS.contains(&signal.info.number) {
            return;
        }

        let process = kernel.threads.process();
        if process.is_dumpable && process.limits.soft(RLIMIT_CORE) > 0 {
            kernel.recorder.report("has raised its limit on core files, but gets none");
        }

        // That of the main process is always wanted.
        let id = kernel.threads.process_id();
        if let Some(prefix) = &self.prefix
            && (id == kernel.threads.first_id() || self.count < MAX_CORES)
        {
            let core = write_core(kernel, races, prefix, id, Some(signal));
            kernel.recorder.record_core(core);
            self.count += 1;
        }
    }
}

/// Writes the core of each running process.
pub(crate) fn write_cores(
    kernel: &Kernel,
    races: &mut Races,
    prefix: &Path,
) -> Vec<Result<CoreFile, String>> {
    let mut ids = kernel.threads.process_ids();
    ids.retain(|id| kernel.threads.find_process(*id).is_some_and(Process::is_running));
    ids.into_iter().map(|id| write_core(kernel, races, prefix, id, None)).collect()
}

fn write_core(
    kernel: &Kernel,
    races: &mut Races,
    prefix: &Path,
    id: Id,
    signal: Option<FatalSignal>,
) -> Result<CoreFile, String> {
    let thread = |id| kernel.threads.existing_thread(id);
    let process = kernel.threads.find_process(id).expect("the process exists");
    let mut threads = Vec::from_iter(kernel.threads.threads_of(id).into_iter().map(|id| {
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
        sort::by_key(&mut threads, |thread| thread.id != kernel.threads.thread_id());
    }
    let write = || Tracee::write_core(prefix, &CoreProcess { ids, name, signal }, &threads);
    races.tasks.breakpoints(id).while_hidden(threads[0].real, write)
}
