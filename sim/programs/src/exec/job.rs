//! A command that is ready to run, and the loop that runs it.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use harness::{
    Violation,
    guest::{LoneMachine, Machine},
};

use super::{
    attempts::Attempts,
    outcome::{Ending, Output},
    project::Project,
    schedule::{MAX_STALLS, Schedule},
};
use crate::{
    host::directory_copy::DirectoryCopy,
    launch::{
        placeholders::View,
        recipe::{Recipe, temporary_entry},
        target::Supervisor,
    },
    supervision::{
        Event, Exit, Input, Launch, MAX_GAPS, Mode, Step,
        stall::{OrderNote, Stall},
    },
};

const HOST_NAME: &str = "node";
/// The number of its latest notes that a run keeps.
const MAX_NOTES: usize = 1_000;

/// Takes a command's events as they occur. It can stop the command, with the ending that it returns.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(Event) -> Result<(), Ending>;

pub(crate) struct Job {
    pub(super) recipe: Recipe,
    /// The first files of its disk, which are none if it runs in place.
    pub(super) copy: DirectoryCopy,
    pub(super) project: Option<Project>,
    pub(super) copied_program: Option<CopiedProgram>,
    pub(super) timeout: Duration,
    /// Why it runs in place, unless that was requested.
    pub(crate) copy_failure: Option<String>,
}

/// An ELF file that runs from the copy.
pub(super) struct CopiedProgram {
    /// Its relative path, as the command has it.
    pub(super) name: String,
    pub(super) original: String,
}

/// What a run observes beside the command's output.
#[derive(Clone, Default)]
pub(crate) struct Observation {
    /// Whether its system calls are among its events, and its stalls have notes.
    pub(crate) traces: bool,
    /// Whether it describes the threads of a command that it has to stop.
    pub(crate) describes_threads: bool,
    /// Where its core files go, if it writes any.
    pub(crate) core_directory: Option<PathBuf>,
    /// Another thread sets this to stop the run.
    pub(crate) is_cancelled: Arc<AtomicBool>,
}

impl Observation {
    fn core_prefix(&self, seed: u64) -> Option<PathBuf> {
        Some(self.core_directory.as_ref()?.join(format!("seed-{seed}")))
    }
}

/// One run of a command.
pub(crate) struct Run {
    pub(crate) output: Output,
    pub(crate) stalls: Vec<Stall>,
    pub(crate) notes: VecDeque<OrderNote>,
    /// The lines that describe its threads.
    pub(crate) threads: Vec<String>,
}

impl Job {
    /// Runs it on a new machine. What it writes goes only to the sink.
    pub(crate) fn run(
        &self,
        schedule: &Schedule,
        observation: &Observation,
        input: Input,
        sink: Sink<'_>,
    ) -> Result<Run, String> {
        // The supervisor unwinds with a violation if it loses control of a process.
        let mut attempts = Attempts::new(input);
        let loops = attempts.loops.clone();
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            loops.attempt(|| self.run_to_end(schedule, observation, &mut attempts, sink))
        }));
        outcome.unwrap_or_else(|panic| match panic.downcast::<Violation>() {
            Ok(violation) => Err(violation.what),
            Err(panic) => resume_unwind(panic),
        })
    }

    fn start(
        &self,
        machine: &Machine<'_>,
        schedule: &Schedule,
        observation: &Observation,
        attempts: &Attempts,
    ) -> Result<Supervisor, String> {
        let view = View {
            node: machine.id(),
            hosts: &machine.names(),
            roles: &machine.roles(),
            names: &self.recipe.names,
        };
        if self.recipe.container.is_some() {
            self.recipe.install(machine.volume(), view)?;
        } else {
            self.copy.tree.install(machine.volume(), "")?;
        }

        let mut launch = self.recipe.launch(view, machine.process_seed(), false)?;
        launch.mode = Mode::Command(attempts.rewound_input());
        launch.wait_loops = attempts.loops.clone();
        launch.cores = schedule.cores();
        launch.core_prefix = observation.core_prefix(schedule.seed);
        self.add_files(&mut launch);

        let mut supervisor =
            Supervisor::start(&launch, machine.volume().clone(), machine.network().clone())
                .map_err(|violation| violation.what)?;
        supervisor.stall_threads(&schedule.stalling, observation.traces);
        Ok(supervisor)
    }

    /// Adds the files of the host that the command sees, and the place at which it starts.
    fn add_files(&self, launch: &mut Launch) {
        let program = launch.program.as_mut().expect("a command has a program");
        let shown = |path: &String| self.recipe.aliases.shown(path);
        launch.host_paths.extend(self.copy.shown.iter().filter_map(|path| temporary_entry(path)));

        if let Some(copied) = &self.copied_program {
            program.words[0].clone_from(&copied.name);
            program.original = Some(copied.original.clone());
        }

        if let Some(project) = &self.project {
            program.directory = Some(shown(&project.start));
            launch.host_paths.extend(project.roots.iter().map(shown));
            launch.hidden.extend(project.hidden.iter().map(shown));
            launch.read_only.extend(project.read_only.iter().map(shown));
        }
    }

    /// Returns the ending of a command that has had this step, or else moves the clock to its next.
    fn ending_after(&self, step: &Step, host: &mut LoneMachine) -> Option<Ending> {
        if let Some(failure) = &step.failure {
            return Some(Ending::Exceeded(failure.what.clone()));
        }
        match step.exit {
            Some(Exit::Code(code)) => return Some(Ending::Exited(code as u8)),
            Some(Exit::Signal { number, .. }) => return Some(Ending::Signaled(number as u8)),
            None => {}
        }

        match host.advance(step.deadline) {
            Ok(Some(uptime)) => (uptime > self.timeout).then_some(Ending::TimedOut(self.timeout)),
            Ok(None) => Some(Ending::Deadlocked),
            Err(limit) => Some(Ending::Exceeded(format!("exceeds a limit: {}", limit.what))),
        }
    }

    fn run_to_end(
        &self,
        schedule: &Schedule,
        observation: &Observation,
        attempts: &mut Attempts,
        sink: Sink<'_>,
    ) -> Result<Run, String> {
        let Schedule { seed, date, .. } = *schedule;
        let mut host = LoneMachine::on_date(HOST_NAME, seed, date);
        let mut supervisor = self.start(&host.machine(), schedule, observation, attempts)?;
        let known_loops = attempts.loops.lines().len();

        let mut not_checked = Vec::new();
        let mut stalls = Vec::new();
        let mut notes = VecDeque::new();
        let mut hash = 0;
        let mut steps = 0;
        let ending = loop {
            if observation.is_cancelled.load(Ordering::Relaxed) {
                return Err("the run was cancelled".into());
            }

            let machine = host.machine();
            let mut step = supervisor.run(machine.uptime(), machine.now(), observation.traces);
            if step.failure.is_some() && attempts.loops.lines().len() > known_loops {
                return Err("the attempt was abandoned".into());
            }

            steps += 1;
            if !attempts.is_new(steps) {
                step.events.clear();
                step.cores.clear();
            }

            hash = step.digest.unwrap_or(hash);
            not_checked.append(&mut step.gaps);
            stalls.extend(step.stalls.drain(..).take(MAX_STALLS - stalls.len()));
            notes.extend(step.order_notes.drain(..));
            notes.drain(..notes.len().saturating_sub(MAX_NOTES));

            let cores = step.cores.drain(..).map(Event::Core);
            let passed_on = step.events.drain(..).chain(cores).try_for_each(&mut *sink);
            if let Some(ending) = passed_on.err().or_else(|| self.ending_after(&step, &mut host)) {
                break ending;
            }
        };

        let is_stopped = !matches!(ending, Ending::Exited(_) | Ending::Signaled(_));
        if is_stopped && let Some(prefix) = observation.core_prefix(seed) {
            for core in supervisor.write_cores(&prefix) {
                // The command already has its ending.
                let _ = sink(Event::Core(core));
            }
        }
        let is_stuck = matches!(ending, Ending::Deadlocked | Ending::TimedOut(_));
        let threads = if is_stuck && observation.describes_threads {
            supervisor.describe_threads()
        } else {
            Vec::new()
        };

        for path in &self.copy.omitted {
            not_checked
                .push(format!("{path:?} is a socket, a FIFO or a device, and was not copied"));
        }
        not_checked.truncate(MAX_GAPS);

        let output = Output {
            seed,
            date,
            ending,
            stdout: Vec::new(),
            stderr: Vec::new(),
            not_checked,
            hash,
        };
        Ok(Run { output, stalls, notes, threads })
    }
}
