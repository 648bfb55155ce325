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
    guest::{LoneMachine, PrefixCache, RUNAWAY, WaitLoops},
};
use sim_image::host::directory_copy::DirectoryCopy;
use sim_linux::{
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

use super::{
    attempts::Attempts,
    debugging::RecordedRun,
    notes::describe,
    outcome::Ending,
    project::Project,
    runner::interface::Variable,
    schedule::{MAX_STALLS, Schedule},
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
    pub(crate) timeout: Duration,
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
    /// Whether it is recorded for a debugger. Its story has its stalls only if it is traced.
    pub(crate) is_recorded: bool,
    /// Another thread sets this to stop the run.
    pub(crate) is_cancelled: Arc<AtomicBool>,
}

impl Observation {
    fn core_prefix(&self, seed: u64) -> Option<PathBuf> {
        Some(self.core_directory.as_ref()?.join(format!("seed-{seed}")))
    }
}

/// What the machine has observed in one run of a command, beside its events.
pub(crate) struct Facts {
    pub(crate) ending: Ending,
    pub(crate) not_checked: Vec<String>,
    /// Its work in system calls.
    pub(crate) cost: u64,
    /// The hash of its system calls and its output.
    pub(crate) hash: u64,
    pub(crate) stalls: Vec<Stall>,
    /// Whether a process has reported its source lines.
    pub(crate) has_traced_lines: bool,
    /// If it was observed so, the lines that describe its stalls, and its threads in the end.
    pub(crate) stall_lines: Vec<String>,
    pub(crate) thread_lines: Vec<String>,
    pub(crate) recorded: Option<RecordedRun>,
}

impl Facts {
    /// Returns those of a run that has done nothing but end.
    pub(crate) fn of_ending(ending: Ending) -> Self {
        Self {
            ending,
            not_checked: Vec::new(),
            cost: 0,
            hash: 0,
            stalls: Vec::new(),
            has_traced_lines: false,
            stall_lines: Vec::new(),
            thread_lines: Vec::new(),
            recorded: None,
        }
    }

    pub(crate) fn details(&self) -> Vec<String> {
        [&self.stall_lines[..], &self.thread_lines].concat()
    }
}

/// The start of a command that differs from its job's.
#[derive(Default)]
pub(crate) struct Variation<'a> {
    /// The number of its last arguments that are replaced, and their replacement.
    pub(crate) arguments: Option<(usize, &'a [String])>,
    pub(crate) variables: &'a [Variable],
    /// The seed of its random numbers, and the time since the Unix epoch at which it starts.
    pub(crate) entropy: Option<u64>,
    pub(crate) start: Option<Duration>,
    /// Whether the caller limits its time, and the job does not.
    pub(crate) has_own_timeout: bool,
    pub(crate) caches: Option<Caches>,
}

/// The caches through which runs of one job share their work, up to [`Supervisor::branch`].
#[derive(Clone, Default)]
pub(crate) struct Caches {
    prefix: PrefixCache,
    host: PrefixCache,
}

/// One attempt at a run, which its caller moves step by step.
pub(crate) struct Execution<'a> {
    job: &'a Job,
    schedule: &'a Schedule,
    observation: &'a Observation,
    pub(crate) supervisor: Supervisor,
    host: LoneMachine,
    /// The wall clock at its start.
    pub(crate) epoch: Duration,
    timeout: Option<Duration>,
    loops: WaitLoops,
    known_loops: usize,

    not_checked: Vec<String>,
    /// The first limit that has made a call fail or wait.
    reached_limit: Option<String>,
    stalls: Vec<Stall>,
    notes: VecDeque<OrderNote>,
    recorded: Option<RecordedRun>,
    hash: u64,
    /// Its work so far, in system calls.
    pub(crate) cost: u64,
}

impl Job {
    /// Runs it on a new machine. What it writes goes only to the sink.
    pub(crate) fn run(
        &self,
        schedule: &Schedule,
        observation: &Observation,
        input: Input,
        sink: Sink<'_>,
    ) -> Result<Facts, String> {
        let mut shown_steps = 0;
        self.execute(schedule, observation, &Variation::default(), input, |mut execution| {
            execution.supervisor.stall_threads(&schedule.stalling, observation.traces);
            execution.supervisor.delay_threads(schedule.delay);

            let mut steps = 0_u64;
            let ending = loop {
                let (mut events, ending) = execution.step()?;

                // An earlier attempt has passed on the events up to its end.
                steps += 1;
                if steps <= shown_steps {
                    events.clear();
                }
                shown_steps = shown_steps.max(steps);

                if let Some(ending) = events.into_iter().try_for_each(&mut *sink).err().or(ending) {
                    break ending;
                }
            };
            Ok(execution.finish(ending, sink))
        })
    }

    /// Starts it on a new machine, and lets `drive` run it. That gets a further execution if the first must start again.
    pub(crate) fn execute<T>(
        &self,
        schedule: &Schedule,
        observation: &Observation,
        variation: &Variation<'_>,
        input: Input,
        mut drive: impl FnMut(Execution<'_>) -> Result<T, String>,
    ) -> Result<T, String> {
        // The supervisor unwinds with a violation if it loses control of a process.
        let attempts = Attempts::new(input);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            attempts
                .loops
                .attempt(|| drive(self.start(schedule, observation, variation, &attempts)?))
        }));
        outcome.unwrap_or_else(|panic| match panic.downcast::<Violation>() {
            Ok(violation) => Err(violation.what),
            Err(panic) => resume_unwind(panic),
        })
    }

    /// Keeps paths of its project from every run. A copy has none.
    pub(super) fn hide(&mut self, paths: &[PathBuf]) {
        if let Some(project) = &mut self.project {
            project.hidden.extend(paths.iter().filter_map(|path| path.to_str()).map(String::from));
        }
    }

    fn start<'a>(
        &'a self,
        schedule: &'a Schedule,
        observation: &'a Observation,
        variation: &Variation<'_>,
        attempts: &Attempts,
    ) -> Result<Execution<'a>, String> {
        let mut host = LoneMachine::on_date(HOST_NAME, schedule.seed, schedule.date);
        let machine = host.machine();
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
        launch.traces_lines = schedule.traces_lines;
        launch.core_prefix = observation.core_prefix(schedule.seed);
        launch.is_recorded = observation.is_recorded;
        self.add_files(&mut launch);
        variation.apply(&mut launch);

        let supervisor =
            Supervisor::start(&launch, machine.volume().clone(), machine.network().clone())
                .map_err(|violation| violation.what)?;
        let recording = supervisor.recording().filter(|_| launch.is_recorded);
        Ok(Execution {
            job: self,
            schedule,
            observation,
            epoch: variation.start.unwrap_or_else(|| machine.now()),
            host,
            supervisor,
            timeout: (!variation.has_own_timeout).then_some(self.timeout),
            loops: attempts.loops.clone(),
            known_loops: attempts.loops.lines().len(),
            not_checked: Vec::new(),
            reached_limit: None,
            stalls: Vec::new(),
            notes: VecDeque::new(),
            recorded: recording.map(RecordedRun::new),
            hash: 0,
            cost: 0,
        })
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
}

/// Returns the seed of the scheduler in a run whose schedule has this seed.
pub(crate) fn scheduler_seed_of(seed: u64) -> u64 {
    LoneMachine::new(HOST_NAME, seed).machine().process_seed()
}

impl Variation<'_> {
    fn apply(&self, launch: &mut Launch) {
        launch.seed = self.entropy.unwrap_or(launch.seed);
        if let Some(Caches { prefix, host }) = self.caches.clone() {
            launch.prefix_cache = Some(prefix);
            launch.host_cache = Some(host);
        }

        let program = launch.program.as_mut().expect("a command has a program");
        if let Some((replaced, arguments)) = self.arguments {
            assert!(replaced < program.words.len(), "the program itself is not an argument");
            program.words.truncate(program.words.len() - replaced);
            program.words.extend_from_slice(arguments);
        }

        for Variable { name, value, separator } in self.variables {
            let prefix = format!("{name}=");
            let position = program.environment.iter().position(|entry| entry.starts_with(&prefix));
            let earlier = position.map(|position| program.environment.remove(position));
            program.environment.push(match (earlier, separator) {
                (Some(earlier), Some(separator)) if earlier != prefix => {
                    format!("{earlier}{separator}{value}")
                }
                _ => format!("{prefix}{value}"),
            });
        }
    }
}

impl Execution<'_> {
    /// Runs the next step. Returns its events, and the ending of the command if it has one.
    pub(crate) fn step(&mut self) -> Result<(Vec<Event>, Option<Ending>), String> {
        if self.observation.is_cancelled.load(Ordering::Relaxed) {
            return Err("the run was cancelled".into());
        }

        let uptime = self.host.machine().uptime();
        let mut step = self.supervisor.run(uptime, self.epoch + uptime, self.observation.traces);
        if step.failure.is_some() && self.loops.lines().len() > self.known_loops {
            return Err("the attempt was abandoned".into());
        }

        if let Some(recorded) = &mut self.recorded {
            recorded.add_step(&step);
        }
        self.hash = step.digest.unwrap_or(self.hash);
        self.cost += step.cost;
        self.not_checked.append(&mut step.gaps);
        self.stalls.extend(step.stalls.drain(..).take(MAX_STALLS - self.stalls.len()));
        self.notes.extend(step.order_notes.drain(..));
        self.notes.drain(..self.notes.len().saturating_sub(MAX_NOTES));

        self.reached_limit = self.reached_limit.take().or(step.reached_limit.take());

        // A command that hangs may be waiting for what a limit has refused it.
        let ending = self.ending_after(&step).map(|ending| match &self.reached_limit {
            Some(limit) if ending.is_hang() => {
                Ending::Exceeded(format!("has not ended after it {limit}"))
            }
            _ => ending,
        });
        step.events.extend(step.cores.into_iter().map(Event::Core));
        Ok((step.events, ending))
    }

    /// Returns the ending of a command that has had this step, or else moves the clock to its next.
    fn ending_after(&mut self, step: &Step) -> Option<Ending> {
        if let Some(failure) = &step.failure {
            let ending =
                if failure.property == RUNAWAY { Ending::Spinning } else { Ending::Exceeded };
            return Some(ending(failure.what.clone()));
        }
        match step.exit {
            Some(Exit::Code(code)) => return Some(Ending::Exited(code as u8)),
            Some(Exit::Signal { number, .. }) => return Some(Ending::Signaled(number as u8)),
            None => {}
        }

        match self.host.advance(step.deadline) {
            Ok(Some(uptime)) => self.timeout.filter(|limit| uptime > *limit).map(Ending::TimedOut),
            Ok(None) => Some(Ending::Deadlocked),
            Err(limit) => Some(Ending::Exceeded(format!("exceeds a limit: {}", limit.what))),
        }
    }

    /// Ends its processes. The sink gets the core files of those that still run.
    pub(crate) fn finish(mut self, ending: Ending, sink: Sink<'_>) -> Facts {
        let is_stopped = !matches!(ending, Ending::Exited(_) | Ending::Signaled(_));
        if is_stopped && let Some(prefix) = self.observation.core_prefix(self.schedule.seed) {
            for core in self.supervisor.write_cores(&prefix) {
                // The command already has its ending.
                let _ = sink(Event::Core(core));
            }
        }
        let threads = if ending.is_hang() && self.observation.describes_threads {
            self.supervisor.describe_threads()
        } else {
            Vec::new()
        };

        let heading = (!threads.is_empty()).then(|| "In the end:".into());
        let thread_lines = heading.iter().chain(&threads).map(|line| format!("  {line}")).collect();

        let mut not_checked = self.not_checked;
        for path in &self.job.copy.omitted {
            not_checked
                .push(format!("{path:?} is a socket, a FIFO or a device, and was not copied"));
        }
        not_checked.truncate(MAX_GAPS);

        Facts {
            ending,
            not_checked,
            cost: self.cost,
            hash: self.hash,
            stalls: self.stalls,
            has_traced_lines: self.supervisor.has_traced_lines(),
            stall_lines: describe(self.notes),
            thread_lines,
            recorded: self.recorded,
        }
    }
}

#[cfg(test)]
mod tests {
    use sim_linux::launch::target::UNSUPPORTED;

    use super::*;
    use crate::exec::{Command, input::RecordedInput};

    #[test]
    fn connection_without_a_server_is_one_refusal() {
        if UNSUPPORTED.is_some() {
            return;
        }
        let script = "for host in 127.0.0.1 127.0.0.1 10.0.0.2; do (: < /dev/tcp/$host/5432); done";
        let job = Command::new("bash").args(["-c", script]).prepare().unwrap();

        let mut refusals = Vec::new();
        let mut sink = |event| {
            if let Event::Refusal(text) = event {
                refusals.push(text);
            }
            Ok(())
        };
        let schedule = Schedule::listed(0, None, Vec::new());
        let input = RecordedInput::of(&[]).open(&Arc::default());
        job.run(&schedule, &Observation::default(), input, &mut sink).unwrap();

        let [refused, unrouted] = &refusals[..] else { panic!("{refusals:?}") };
        assert!(refused.starts_with("a connection to 127.0.0.1:5432 was refused: "), "{refused}");
        assert!(unrouted.starts_with("a connection to 10.0.0.2:5432 has no route: "), "{unrouted}");
    }
}
