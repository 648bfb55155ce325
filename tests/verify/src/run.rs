//! Runs steps in their lanes.

use std::{
    collections::BTreeMap,
    env,
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    process::{Child, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use crate::{
    cargo::cargo,
    output::{NAME_WIDTH, log, update_status},
    skips,
    step::{Lane, Step, Tier},
    workspace::{OVERRIDES, ROOT, TOOLS},
};

/// The directory with the output of the latest failure of each step.
const FAILURES: &str = "target/verify/failures";
/// The niceness of the lanes that yield to the tests that have timeouts. The simulation yields to the others too: it can keep
/// every core busy, so it should be the one that is left at the end.
const BACKGROUND_LANES: [(Lane, i32); 5] = [
    (Lane::SimulationLints, 15),
    (Lane::Loom, 15),
    (Lane::Fuzzer, 15),
    (Lane::Async, 15),
    (Lane::Simulation, 17),
];

/// The flags that apply to each step.
#[derive(Clone, Copy)]
pub struct Options {
    pub verbose: bool,
    pub deny_skips: bool,
}

/// The result of a step.
#[derive(Default)]
pub struct Outcome {
    /// The commands that failed, for a shell.
    pub failed: Vec<String>,
    /// The file with their output.
    pub output: Option<String>,
    /// The checks that the step reported as skipped on this machine.
    pub skipped: Vec<String>,
    pub elapsed: Duration,
    /// The CPU time of all its processes. Zero on a system without `/proc`.
    pub cpu: Duration,
}

impl Outcome {
    pub fn passed(&self) -> bool {
        self.failed.is_empty()
    }

    /// Formats the verdict and the times.
    pub fn line(&self, name: &str) -> String {
        let status = if self.passed() { "PASS" } else { "FAIL" };
        let seconds = self.elapsed.as_secs_f64();
        let cpu = self.cpu.as_secs_f64();
        format!("{status} {name:<NAME_WIDTH$} {seconds:>7.1} s {cpu:>7.1} s of CPU")
    }
}

/// Runs steps, and returns their outcomes by name. A step has none if a failure kept it from running.
pub fn all(steps: &[&Step], options: Options) -> BTreeMap<String, Outcome> {
    let run = Run { steps, options, outcomes: Mutex::default() };
    if run.lane(Lane::Source) && run.parallel_lanes() {
        run.lane(Lane::Last);
    }
    run.outcomes.into_inner().expect("no step panics")
}

struct Run<'a> {
    steps: &'a [&'a Step],
    options: Options,
    outcomes: Mutex<BTreeMap<String, Outcome>>,
}

impl Run<'_> {
    /// Runs the lanes of each build directory in a thread. Returns whether the test programs could be built.
    fn parallel_lanes(&self) -> bool {
        // A lane that yields also yields to the user's other programs, and hardly advances beside a busy one. The tests of
        // the default tier do not need that.
        let must_yield = self.steps.iter().any(|step| {
            step.tier > Tier::Default && matches!(step.lane, Lane::Tests | Lane::Tools)
        });

        thread::scope(|scope| {
            for (lane, niceness) in BACKGROUND_LANES {
                scope.spawn(move || {
                    if must_yield {
                        // Linux applies this to the thread. Elsewhere all lanes get the same priority.
                        let _ = rustix::process::nice(niceness);
                    }
                    self.lane(lane);
                });
            }

            self.lane(Lane::Lints);
            let is_built = self.lane(Lane::Build);
            if is_built {
                self.lane(Lane::Tests);
                self.lane(Lane::Tools);
            }
            is_built
        })
    }

    /// Runs the steps of a lane, and returns whether all passed.
    fn lane(&self, lane: Lane) -> bool {
        let queue = Vec::from_iter(self.steps.iter().filter(|step| step.lane == lane));
        let next = AtomicUsize::new(0);
        // The checks of the source mostly use one core, and tests of real processes mostly wait.
        let workers = if matches!(lane, Lane::Source | Lane::Tests) { 2 } else { 1 };

        thread::scope(|scope| {
            for _ in 0..workers {
                scope.spawn(|| {
                    while let Some(step) = queue.get(next.fetch_add(1, Ordering::Relaxed)) {
                        self.step(step);
                    }
                });
            }
        });

        let outcomes = self.outcomes.lock().expect("no step panics");
        queue.iter().all(|step| outcomes[&step.name].passed())
    }

    fn step(&self, step: &Step) {
        if self.options.verbose {
            log(&format!("starting {:<NAME_WIDTH$} {}", step.name, step.script()));
        }
        update_status(|running| running.push(step.name.clone()));
        let outcome = run_commands(step, self.options);
        update_status(|running| running.retain(|name| *name != step.name));

        let mut outcomes = self.outcomes.lock().expect("no step panics");
        let count = outcomes.len() + 1;
        log(&format!("[{count:>2}/{}] {}", self.steps.len(), outcome.line(&step.name)));
        outcomes.insert(step.name.clone(), outcome);
    }
}

/// Runs the commands of a step. Shows and saves the output of those that fail.
fn run_commands(step: &Step, options: Options) -> Outcome {
    let started = Instant::now();
    let mut outcome = Outcome::default();
    let mut failures = String::new();
    for args in &step.commands {
        let (succeeded, text, cpu) = run_cargo(step, args).unwrap_or_else(|error| {
            (false, format!("failed to run cargo: {error}"), Duration::ZERO)
        });
        outcome.skipped.extend(skips::in_output(&text).map(String::from));
        outcome.cpu += cpu;

        if let Err(reason) = check(step, args, options, succeeded, &text) {
            failures += &format!("{text}\n{reason}\n");
            outcome.failed.push(step.shell(args));
        }
    }

    if !outcome.passed() {
        log(&failures);
        match save_failure(step, &failures) {
            Ok(path) => outcome.output = Some(path),
            Err(error) => log(&format!("cannot save the output in {FAILURES}: {error}")),
        }
    }
    Outcome { elapsed: started.elapsed(), ..outcome }
}

/// Checks the result of one command.
fn check(
    step: &Step,
    args: &str,
    options: Options,
    succeeded: bool,
    output: &str,
) -> Result<(), String> {
    if !succeeded {
        return Err("the command failed".into());
    }
    if let Some(missing) = step.evidence.missing_from(args, output) {
        return Err(missing);
    }
    if options.deny_skips {
        skips::check(output)?;
    }
    Ok(())
}

/// Writes the output to a file, and returns its path. A later pass keeps the file, so that a flaky test leaves a trace.
fn save_failure(step: &Step, output: &str) -> io::Result<String> {
    let path = format!("{FAILURES}/{}.log", step.name);
    fs::create_dir_all(ROOT.join(FAILURES))?;
    fs::write(ROOT.join(&path), output)?;
    Ok(path)
}

/// Returns whether cargo succeeded, its output and its CPU time.
fn run_cargo(step: &Step, args: &str) -> io::Result<(bool, String, Duration)> {
    // A file, not a pipe: a process that a test left behind could keep a pipe open.
    let mut output = tempfile::tempfile()?;
    let share = |file: &File| file.try_clone().map(Stdio::from);
    let mut command = cargo();
    // The target directories in the arguments are relative to the workspace.
    command.args(args.split_whitespace()).current_dir(&*ROOT);
    command.stdin(Stdio::null()).stdout(share(&output)?).stderr(share(&output)?);
    for name in OVERRIDES {
        command.env_remove(name);
    }
    if step.lane == Lane::Fuzzer {
        let path = env::var_os("PATH").unwrap_or_default();
        let directories = env::split_paths(&path).chain([ROOT.join(TOOLS).join("bin")]);
        command.env("PATH", env::join_paths(directories).map_err(io::Error::other)?);
    }

    let mut child = command.envs(step.env).spawn()?;
    let cpu = cpu_at_exit(&child).unwrap_or_default();
    let succeeded = child.wait()?.success();
    let mut bytes = Vec::new();
    output.rewind()?;
    output.read_to_end(&mut bytes)?;
    Ok((succeeded, String::from_utf8_lossy(&bytes).into_owned(), cpu))
}

/// Waits for a process without reaping it, and returns its CPU time, including that of its descendants.
fn cpu_at_exit(child: &Child) -> Option<Duration> {
    waitid(WaitId::Pid(Pid::from_child(child)), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)
        .ok()?;
    let stat = fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
    // utime, stime, cutime and cstime follow the name, in hundredths of a second.
    let fields = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    let ticks: u64 = fields.map(|field| field.parse::<u64>().ok()).sum::<Option<_>>()?;
    Some(Duration::from_millis(10 * ticks))
}
