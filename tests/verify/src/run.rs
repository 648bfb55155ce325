//! Runs steps in their lanes.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    process::{Child, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use crate::{
    cargo::cargo,
    output::{log, update_status},
    steps::{Lane, Step},
    workspace::{OVERRIDES, ROOT},
};

/// The marker that a test prints when it is skipped.
const SKIPPED: &str = "SKIPPED";
/// The commands of one step that run at once. Tests of real processes mostly wait.
const QUEUE_WORKERS: usize = 2;

/// The result of a step.
#[derive(Default)]
pub struct Outcome {
    /// The commands that failed, for a shell.
    pub failed: Vec<String>,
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
        format!("{status} {name:<12} {seconds:>7.1} s {cpu:>7.1} s of CPU")
    }
}

/// Runs the lanes in parallel, and returns the outcomes in step order.
pub fn all(steps: &[Step], verbose: bool) -> Vec<(&Step, Outcome)> {
    let finished = AtomicUsize::new(0);
    let run = |(index, step): (usize, &Step)| {
        if verbose {
            log(&format!("starting {:<12} {}", step.name, step.script()));
        }
        update_status(|running| running.push(step.name));
        let outcome = run_step(step);
        update_status(|running| running.retain(|name| *name != step.name));
        let count = finished.fetch_add(1, Ordering::Relaxed) + 1;
        log(&format!("[{count:>2}/{}] {}", steps.len(), outcome.line(step.name)));
        (index, outcome)
    };
    let run_lane = |lane| -> Vec<_> {
        steps.iter().enumerate().filter(|(_, step)| step.lane == lane).map(run).collect()
    };
    let mut results: Vec<_> = thread::scope(|scope| {
        let spawn_lane = |(lane, niceness)| {
            scope.spawn(move || {
                // Linux applies this to the thread. Elsewhere all lanes get the same priority.
                let _ = rustix::process::nice(niceness);
                run_lane(lane)
            })
        };
        let lanes = Lane::PARALLEL.map(spawn_lane);
        lanes.into_iter().flat_map(|lane| lane.join().expect("no step panics")).collect()
    });
    results.extend(run_lane(Lane::Last));
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(index, outcome)| (&steps[index], outcome)).collect()
}

fn run_step(step: &Step) -> Outcome {
    let started = Instant::now();
    let mut total = run_command(step, &step.commands[0]);
    if total.passed() {
        let next = AtomicUsize::new(1);
        let drain_queue = || -> Vec<_> {
            let queue =
                std::iter::from_fn(|| step.commands.get(next.fetch_add(1, Ordering::Relaxed)));
            queue.map(|command| run_command(step, command)).collect()
        };
        thread::scope(|scope| {
            let workers = [(); QUEUE_WORKERS].map(|()| scope.spawn(drain_queue));
            for outcome in workers.into_iter().flat_map(|it| it.join().expect("no step panics")) {
                total.failed.extend(outcome.failed);
                total.skipped.extend(outcome.skipped);
                total.cpu += outcome.cpu;
            }
        });
    }
    Outcome { elapsed: started.elapsed(), ..total }
}

/// Runs a command, and shows its output if it fails.
fn run_command(step: &Step, args: &str) -> Outcome {
    let (succeeded, text, cpu) = run_cargo(step, args)
        .unwrap_or_else(|error| (false, format!("failed to run cargo: {error}"), Duration::ZERO));
    let mut outcome = Outcome { skipped: skips(&text), cpu, ..Outcome::default() };
    if !succeeded || !step.evidence.is_in(&text) {
        log(&text);
        if succeeded {
            log("the step did nothing: it ran no test");
        }
        outcome.failed.push(step.shell(args));
    }
    outcome
}

/// Returns whether cargo succeeded, its output and its CPU time.
fn run_cargo(step: &Step, args: &str) -> io::Result<(bool, String, Duration)> {
    // A file, not a pipe: a process that a test left behind could keep a pipe open.
    let mut output = tempfile::tempfile()?;
    let share = |file: &File| file.try_clone().map(Stdio::from);
    let mut command = cargo();
    // The target directories in the arguments are relative to the workspace.
    command.args(args.split(' ')).current_dir(ROOT);
    command.stdin(Stdio::null()).stdout(share(&output)?).stderr(share(&output)?);
    for name in OVERRIDES {
        command.env_remove(name);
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

/// Returns the lines that report a skipped check. The test runner's marks may precede them.
fn skips(text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| line.contains(SKIPPED));
    lines.map(|line| line.trim_start_matches(['.', 'i']).trim().to_string()).collect()
}
