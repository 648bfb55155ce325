//! `exec`: connects a command to this process's input, outputs and exit code.

mod failure;
mod input;
mod printer;
mod runner;
mod search;
mod suite;
mod workers;

use std::{cell::RefCell, io, process::ExitCode, rc::Rc};

use harness::{Date, low_level::text::count};

pub(super) use self::runner::run_as_hook;
use self::{
    failure::{create_tagged_directory, describe_start},
    input::RecordedInput,
    printer::{BROKEN_PIPE, Printer, details, remark},
    runner::{NO_TEST, Tally},
    search::{search, seeds_of},
    suite::Suite,
};
use super::arguments::Exec;
use crate::{
    exec::{
        Ending,
        job::{Observation, Run},
        schedule::Schedule,
        shrink::describe,
    },
    supervision::Input,
};

pub(super) fn run(arguments: &Exec) -> Result<ExitCode, String> {
    // A mistake in these should not have to wait for a build.
    let seeds = seeds_of(arguments)?;
    let saved = arguments.stalls.as_deref().map(Schedule::read).transpose()?;
    let given_date = match (&saved, arguments.date) {
        (None, None) => Date::from_environment().map_err(|error| error.to_string())?,
        (_, date) => date,
    };

    // A command that runs in place must see the same directory as its repetition.
    if let Some(directory) = &arguments.cores {
        if directory.to_str().is_some_and(|name| name.parse::<u8>().is_ok()) {
            printer::remark(
                "--cores names the directory for core files; the seed chooses the number of processor cores",
            );
        }
        create_tagged_directory(directory)
            .map_err(|error| format!("--cores: cannot create {directory:?}: {error}"))?;
    }
    let suite = Suite::prepare(arguments)?;

    // The default follows the build, which may create a certificate. A seed that is named without a date must repeat its run on any day.
    let date = given_date.or_else(|| arguments.seed.is_none().then(Date::tomorrow));
    let schedule = saved.unwrap_or_else(|| Schedule::of_seed(*seeds.start(), date));
    if let Some(date) = schedule.date.filter(|_| arguments.verbose) {
        remark(&format!("the date is {date}"));
    }

    let is_search = arguments.seeds.is_some() || arguments.time.is_some();
    let code = if is_search {
        search(arguments, &suite, seeds, date)?
    } else {
        suite.exit_code(&run_once(arguments, &suite, &schedule)?)
    };
    Ok(code.into())
}

/// Runs the programs until one fails, and returns the ending of the last.
fn run_once(arguments: &Exec, suite: &Suite, schedule: &Schedule) -> Result<Ending, String> {
    let observation = Observation {
        traces: arguments.calls || arguments.stalls.is_some(),
        describes_threads: true,
        core_directory: arguments.cores.clone(),
        ..Observation::default()
    };

    // Only an input that several programs share needs a recording, and so has a limit.
    let recorded = RecordedInput::default();
    let input = || -> Input {
        if suite.programs.len() > 1 { recorded.open() } else { Rc::new(RefCell::new(io::stdin())) }
    };

    let mut printer = Printer::new(arguments.verbose, arguments.calls);
    let mut has_tests = false;
    for program in &suite.programs {
        if let Some(name) = &program.name {
            remark(&format!("running {name}"));
        }

        let mut tally = Tally::new(suite.runner);
        let run = program.job.run(schedule, &observation, input(), &mut |event| {
            tally.read(&event);
            printer.pass_on(event)
        })?;
        printer.end_run(&run.output);
        has_tests |= !tally.is_empty();

        let ending = run.output.ending.clone();
        report_run(arguments, schedule, run);
        if !ending.is_success() {
            return Ok(ending);
        }
    }

    if has_tests { Ok(Ending::Exited(0)) } else { Err(NO_TEST.into()) }
}

/// Describes an ending that the exit code does not show, and the listed stalls.
fn report_run(arguments: &Exec, schedule: &Schedule, mut run: Run) {
    let ending = &run.output.ending;
    if !matches!(ending, Ending::Exited(_)) && *ending != BROKEN_PIPE {
        remark(&ending.to_string());
    }

    if arguments.seed.is_some() && schedule.date.is_none() && !ending.is_success() {
        remark(&describe_start(&run.output));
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
}
