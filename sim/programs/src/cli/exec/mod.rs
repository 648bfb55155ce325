//! `exec`: connects a command to this process's input, outputs and exit code.

mod input;
mod printer;
mod workers;

use std::{
    cell::RefCell,
    collections::BTreeSet,
    env, fs, io,
    num::NonZero,
    path::{Path, PathBuf},
    process::ExitCode,
    rc::Rc,
    sync::Arc,
    thread::available_parallelism,
    time::Instant,
};

use harness::low_level::text::count;

use self::{
    input::RecordedInput,
    printer::{BROKEN_PIPE, Printer, details, remark},
    workers::Workers,
};
use super::arguments::Exec;
use crate::{
    exec::{
        Command, DEFAULT_SHRINK_TIME, Ending,
        job::{Job, Observation, Run},
        schedule::Schedule,
        shrink::{Shrinker, describe},
    },
    text::shell_word,
};

/// The directory of saved stalls. It is hidden and tagged, so that no run sees it.
const SAVE_DIRECTORY: &str = ".orrery-sim";
/// Further jobs would only delay the first seed, whose output comes first.
const MAX_JOBS_PER_CORE: u64 = 4;
/// The number of distinct places that a search counts.
const MAX_PLACES: usize = 1 << 20;

pub(super) fn run(arguments: &Exec) -> Result<ExitCode, String> {
    let job = command_of(arguments)?.prepare()?;
    if let Some(directory) = &arguments.cores {
        create_tagged_directory(directory)
            .map_err(|error| format!("--cores: cannot create {directory:?}: {error}"))?;
    }

    let is_search = arguments.seeds.is_some() || arguments.time.is_some();
    let ending =
        if is_search { search(arguments, &Arc::new(job))? } else { run_once(arguments, &job)? };
    Ok(ending.exit_code().into())
}

fn run_once(arguments: &Exec, job: &Job) -> Result<Ending, String> {
    let schedule = match &arguments.stalls {
        Some(path) => Schedule::read(path)?,
        None => Schedule::of_seed(arguments.seed),
    };
    let observation = Observation {
        traces: arguments.calls || arguments.stalls.is_some(),
        describes_threads: true,
        core_directory: arguments.cores.clone(),
        ..Observation::default()
    };

    let mut printer = Printer::new(arguments.verbose, arguments.calls);
    let input = Rc::new(RefCell::new(io::stdin()));
    let mut run = job.run(&schedule, &observation, input, &mut |event| printer.pass_on(event))?;
    printer.end_run(&run.output);

    let ending = run.output.ending.clone();
    if !matches!(ending, Ending::Exited(_)) && ending != BROKEN_PIPE {
        remark(&ending.to_string());
    }

    let listed = schedule.stalls().len();
    if arguments.stalls.is_none() {
        run.notes.clear();
    } else if run.stalls.len() < listed {
        remark(&format!(
            "{} of {} struck; check the file, or search again if the program has changed",
            run.stalls.len(),
            count(listed, "stall")
        ));
    } else {
        remark(&format!("{} struck", count(listed, "stall")));
    }
    details(&describe(run));
    Ok(ending)
}

/// Runs seeds until one fails, and returns the ending of the last.
fn search(arguments: &Exec, job: &Arc<Job>) -> Result<Ending, String> {
    let last = match arguments.seeds {
        Some(seeds) => {
            arguments.seed.checked_add(seeds - 1).ok_or("the last seed must be below 2^64")?
        }
        None => u64::MAX,
    };
    let seeds = arguments.seed..=last;

    // A seed that runs ahead of a failure would leave its cores too.
    let cores = available_parallelism().map_or(1, NonZero::get) as u64;
    let jobs = arguments.jobs.unwrap_or(if arguments.cores.is_some() { 1 } else { cores });
    let jobs =
        jobs.min(MAX_JOBS_PER_CORE * cores).min(arguments.seeds.unwrap_or(u64::MAX)) as usize;

    let input = RecordedInput::default();
    let observation = Observation {
        traces: arguments.calls,
        core_directory: arguments.cores.clone(),
        ..Observation::default()
    };
    let mut workers = Workers::start(job, seeds.clone(), jobs, &observation, &input)?;

    let started = Instant::now();
    let mut printer = Printer::new(arguments.verbose, arguments.calls);
    let mut places = BTreeSet::new();
    let mut passed = 0_u64;
    for seed in seeds {
        let run = match workers.next_run(&mut |event| printer.pass_on(event))? {
            Ok(run) => run,
            Err(ending) => {
                if ending != BROKEN_PIPE {
                    remark(&format!("seed {seed} failed: {ending}"));
                }
                return Ok(ending);
            }
        };
        printer.end_run(&run.output);

        if !run.output.ending.is_success() {
            drop(workers);
            report_failure(arguments, job, &run, &input);
            return Ok(run.output.ending);
        }

        passed += 1;
        places.extend(
            run.stalls.into_iter().map(|stall| stall.place).take(MAX_PLACES - places.len()),
        );
        if arguments.time.is_some_and(|limit| started.elapsed() >= limit) {
            break;
        }
        printer.progress(|| {
            format!("{} so far, in {} s", count(passed, "seed"), started.elapsed().as_secs())
        });
    }

    remark(&format!("threads have stalled at {}", count(places.len(), "place")));
    remark(&format!("{} passed", count(passed, "seed")));
    Ok(Ending::Exited(0))
}

fn report_failure(arguments: &Exec, job: &Job, failed: &Run, input: &RecordedInput) {
    let seed = failed.output.seed;
    remark(&format!("seed {seed} failed: {}", failed.output.ending));

    // Each run of a command that exceeds a limit takes as long as that allows.
    let time = arguments.shrink_time.unwrap_or(DEFAULT_SHRINK_TIME);
    if !time.is_zero() && !matches!(failed.output.ending, Ending::Exceeded(_)) {
        let mut printer = Printer::new(false, false);
        let mut progress =
            |left| printer.progress(|| format!("shrinking: {} left", count(left, "stall")));

        match Shrinker::new(job, failed, time, &|| input.open(), &mut progress).shrink() {
            Some(race) => {
                remark(&race.summary());
                details(&race.lines);
                report_saved(arguments, seed, &race.schedule);
            }
            None => remark(
                "a list of its stalls does not repeat the failure, so try the seed again, also with --no-breakpoints",
            ),
        }
    }

    let flag = if arguments.no_breakpoints { " --no-breakpoints" } else { "" };
    let command = repeating_command(arguments, &format!("--seed {seed}{flag}"));
    remark(&format!("repeat it with: {command}"));
}

/// Saves the stalls to which a seed has shrunk, if there are any, and prints the command that runs them.
fn report_saved(arguments: &Exec, seed: u64, schedule: &Schedule) {
    if schedule.stalls().is_empty() {
        return;
    }

    let path: PathBuf = [SAVE_DIRECTORY, &format!("seed-{seed}.toml")].iter().collect();
    match create_tagged_directory(SAVE_DIRECTORY.as_ref())
        .and_then(|()| fs::write(&path, schedule.text()))
    {
        Ok(()) => {
            let command = repeating_command(arguments, &format!("--stalls {}", path.display()));
            remark(&format!("run only these with: {command}"));
        }
        Err(error) => remark(&format!("cannot save them as {}: {error}", path.display())),
    }
}

/// Creates a directory if it is missing, with the tag that keeps later runs from copying it.
fn create_tagged_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }

    fs::create_dir_all(directory)?;
    fs::write(directory.join("CACHEDIR.TAG"), "Signature: 8a477f597d28d172789f06886806bc55\n")
}

fn command_of(arguments: &Exec) -> Result<Command, String> {
    let (program, words) = arguments.command.split_first().expect("the command is required");
    let mut command = Command::new(program).args(words).directory(".");

    for variable in &arguments.env {
        command = match variable.split_once('=') {
            Some((name, value)) => command.env(name, value),
            None => {
                let value =
                    env::var(variable).map_err(|error| format!("--env {variable}: {error}"));
                command.env(variable, value?)
            }
        };
    }
    for path in &arguments.read_only {
        command = command.read_only(path);
    }
    if arguments.no_breakpoints {
        command = command.without_breakpoints();
    }
    if let Some(limit) = arguments.timeout {
        command = command.timeout(limit);
    }
    Ok(command)
}

/// Returns the command that runs the same program once. `source` has the flags that choose the run.
fn repeating_command(arguments: &Exec, source: &str) -> String {
    // Every field is named, so that a new flag cannot be dropped.
    let Exec {
        seed: _,
        seeds: _,
        time: _,
        jobs: _,
        shrink_time: _,
        stalls: _,
        no_breakpoints: _,
        env,
        read_only,
        timeout,
        calls: _,
        cores: _,
        verbose: _,
        command,
    } = arguments;

    let mut words = vec![format!("orrery-sim exec {source}")];
    words.extend(env.iter().map(|variable| format!("--env {}", shell_word(variable.as_ref()))));
    words.extend(read_only.iter().map(|path| format!("--read-only {}", shell_word(path))));
    words.extend(timeout.map(|limit| format!("--timeout {}ms", limit.as_millis())));
    words.push("--".into());
    words.extend(command.iter().map(|word| shell_word(word.as_ref())));
    words.join(" ")
}
