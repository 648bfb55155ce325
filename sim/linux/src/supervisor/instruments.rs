//! The layers above the kernel, which observe it together.

use nix::errno::Errno;

use crate::{
    abi::{Address, Fd, PathPtr, UserPtr},
    diagnostics::{cores::CoreDumps, crashes::Crashes},
    kernel::{
        notice::Notice,
        state::{Kernel, Observer},
    },
    races::state::Races,
    runtimes::{
        cpython::{PythonTracers, attach_python_tracer},
        jvm::traced::TracedJvms,
    },
    stacks::threads::Stacks,
    supervision::Launch,
};

/// The kernel borrows them for each notice, so they must not be borrowed while it handles a call or a signal.
pub(super) struct Instruments {
    pub(super) stacks: Stacks,
    pub(super) races: Races,
    pub(super) python: PythonTracers,
    pub(super) jvms: TracedJvms,
    crashes: Crashes,
    cores: CoreDumps,
}

impl Instruments {
    pub(super) fn new(launch: &Launch) -> Self {
        Self {
            stacks: Stacks::default(),
            races: Races::new(launch),
            python: PythonTracers::default(),
            jvms: TracedJvms::default(),
            crashes: Crashes::default(),
            cores: CoreDumps::new(launch.core_prefix.clone()),
        }
    }

    pub(super) fn serve_java_agents(&mut self, kernel: &mut Kernel) {
        self.jvms.serve_agents(kernel, &mut self.stacks, &mut self.races);
    }
}

impl Observer for Instruments {
    fn notice(&mut self, kernel: &mut Kernel, notice: &Notice<'_>) {
        self.stacks.notice(notice);
        self.races.notice(kernel, &self.stacks, notice);
        self.crashes.notice(kernel, &self.stacks, notice);
        match *notice {
            Notice::ThreadIsReady(thread) => attach_python_tracer(kernel, &mut self.races, thread),
            Notice::Dies(signal) => self.cores.dump(kernel, &mut self.races, signal),
            _ => {}
        }
    }

    fn amend_arguments(
        &mut self,
        kernel: &mut Kernel,
        path: &str,
        arguments: UserPtr<PathPtr>,
        environment: UserPtr<PathPtr>,
    ) -> Result<UserPtr<PathPtr>, Errno> {
        self.jvms.add_agent(kernel, &mut self.stacks, &mut self.races, path, arguments, environment)
    }

    fn accept(&mut self, kernel: &mut Kernel, fd: Fd, address: &Address) -> Result<bool, Errno> {
        self.jvms.connect_agent(kernel, fd, address)
    }
}
