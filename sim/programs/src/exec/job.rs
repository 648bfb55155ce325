//! A command that is ready to run, and the loop that runs it.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::PathBuf,
    time::Duration,
};

use harness::{
    Violation,
    guest::{LoneMachine, Machine},
};

use super::outcome::{Ending, Output};
use crate::{
    host::directory_copy::DirectoryCopy,
    launch::{
        placeholders::View,
        recipe::{Recipe, temporary_entry},
        target::Supervisor,
    },
    supervision::{Event, Exit, Input, MAX_GAPS, Mode},
};

const HOST_NAME: &str = "node";

/// Takes a command's events as they occur. It can stop the command, with the ending that it returns.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(Event) -> Result<(), Ending>;

pub(crate) struct Job {
    pub(super) recipe: Recipe,
    pub(super) copy: DirectoryCopy,
    pub(super) timeout: Duration,
    /// Whether its system calls are among its events.
    pub(crate) traces: bool,
    /// Where its core files go, if it writes any.
    pub(crate) core_directory: Option<PathBuf>,
}

impl Job {
    /// Runs it on a new machine. What it writes goes only to the sink.
    pub(crate) fn run(&self, seed: u64, input: Input, sink: Sink<'_>) -> Result<Output, String> {
        // The supervisor unwinds with a violation if it loses control of a process.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.run_to_end(seed, input, sink)));
        outcome.unwrap_or_else(|panic| match panic.downcast::<Violation>() {
            Ok(violation) => Err(violation.what),
            Err(panic) => resume_unwind(panic),
        })
    }

    fn core_prefix(&self, seed: u64) -> Option<PathBuf> {
        Some(self.core_directory.as_ref()?.join(format!("seed-{seed}")))
    }

    fn start(&self, machine: &Machine<'_>, seed: u64, input: Input) -> Result<Supervisor, String> {
        self.copy.tree.install(machine.volume(), "")?;

        let view = View { node: machine.id(), hosts: &machine.names(), roles: &machine.roles() };
        let mut launch = self.recipe.launch(view, machine.process_seed(), false)?;
        launch.mode = Mode::Command(input);
        launch.core_prefix = self.core_prefix(seed);
        launch.host_paths.extend(self.copy.shown.iter().filter_map(|it| temporary_entry(it)));

        Supervisor::start(&launch, machine.volume().clone(), machine.network().clone())
            .map_err(|violation| violation.what)
    }

    fn run_to_end(&self, seed: u64, input: Input, sink: Sink<'_>) -> Result<Output, String> {
        let mut host = LoneMachine::new(HOST_NAME, seed);
        let mut supervisor = self.start(&host.machine(), seed, input)?;

        // Half of the seeds stall threads. The default one keeps the timing of an idle machine.
        supervisor.stall_threads(!seed.is_multiple_of(2));

        let mut not_checked = Vec::new();
        let mut hash = 0;
        let ending = loop {
            let machine = host.machine();
            let step = supervisor.run(machine.uptime(), machine.now(), self.traces);
            hash = step.digest.unwrap_or(hash);
            not_checked.extend(step.gaps);

            let cores = step.cores.into_iter().map(Event::Core);
            if let Err(ending) = step.events.into_iter().chain(cores).try_for_each(&mut *sink) {
                break ending;
            }
            if let Some(failure) = step.failure {
                break Ending::Exceeded(failure.what);
            }
            match step.exit {
                Some(Exit::Code(code)) => break Ending::Exited(code as u8),
                Some(Exit::Signal { number, .. }) => break Ending::Signaled(number as u8),
                None => {}
            }

            match host.advance(step.deadline) {
                Ok(Some(uptime)) if uptime <= self.timeout => {}
                Ok(Some(_)) => break Ending::TimedOut(self.timeout),
                Ok(None) => break Ending::Deadlocked,
                Err(limit) => break Ending::Exceeded(format!("exceeds a limit: {}", limit.what)),
            }
        };

        let is_stopped = !matches!(ending, Ending::Exited(_) | Ending::Signaled(_));
        if is_stopped && let Some(prefix) = self.core_prefix(seed) {
            for core in supervisor.write_cores(&prefix) {
                // The command already has its ending.
                let _ = sink(Event::Core(core));
            }
        }

        for path in &self.copy.omitted {
            not_checked
                .push(format!("{path:?} is a socket, a FIFO or a device, and was not copied"));
        }
        not_checked.truncate(MAX_GAPS);
        Ok(Output { seed, ending, stdout: Vec::new(), stderr: Vec::new(), not_checked, hash })
    }
}
