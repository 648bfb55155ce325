//! `exec`: connects a command to this process's input, outputs and exit code.

mod arguments;
mod failure;
mod printer;
mod search;
mod verdict;

use std::{cell::RefCell, io, process::ExitCode, rc::Rc};

use harness::{Conclusion, Date, low_level::text::count};
use sim_linux::supervision::Input;

pub use self::arguments::Exec;
use self::{
    failure::create_tagged_directory,
    printer::{BROKEN_PIPE, Printer, details},
    search::{search, seeds_of},
    verdict::CommandVerdict,
};
use super::remark::remark;
use crate::{
    exec::{
        Ending,
        input::RecordedInput,
        job::{Facts, Observation},
        runner::NO_TEST,
        schedule::{DEFAULT_MAX_DELAY, Schedule},
        suite::{Preparation, Suite},
    },
    run::of_seed,
};

pub fn run(arguments: &Exec) -> Result<ExitCode, String> {
    // A mistake in these should not have to wait for a build.
    let seeds = seeds_of(arguments)?;
    let saved = arguments.stalls.as_deref().map(Schedule::read).transpose()?;
    let given_date = match (&saved, arguments.date) {
        (None, None) => Date::from_environment().map_err(|error| error.to_string())?,
        (_, date) => date,
    };
    arguments.debugger.check()?;

    // A command that runs in place must see the same directory as its repetition.
    if let Some(directory) = &arguments.cores {
        if directory.to_str().is_some_and(|name| name.parse::<u8>().is_ok()) {
            remark(
                "--cores names the directory for core files; the seed chooses the number of processor cores",
            );
        }
        create_tagged_directory(directory)
            .map_err(|error| format!("--cores: cannot create {directory:?}: {error}"))?;
    }
    let suite = prepare(arguments)?;

    // The default follows the build, which may create a certificate.
    let date = given_date.unwrap_or_else(Date::tomorrow);
    let max_delay = arguments.max_delay.unwrap_or(DEFAULT_MAX_DELAY);
    let schedule = saved.unwrap_or_else(|| Schedule::of_seed(*seeds.start(), date, max_delay));
    if let Some(date) = schedule.date.filter(|_| arguments.verbose) {
        remark(&format!("the date is {date}"));
    }

    let is_search = arguments.seeds.is_some() || arguments.time.is_some();
    let verdict = if is_search {
        search(arguments, &suite, seeds, date)?
    } else {
        run_once(arguments, &suite, &schedule)?
    };

    let mut verdict = verdict.with_build(&suite);
    if let Some(recorded) = verdict.recorded.take() {
        recorded.debug(arguments.debugger.request())?;
    }
    Ok(verdict.exit_code())
}

fn prepare(arguments: &Exec) -> Result<Suite, String> {
    let target = arguments.target();
    let preparation =
        Preparation { only: arguments.only.as_deref(), ..Preparation::new(&target, &remark) };
    let suite = preparation.prepare()?;

    if arguments.stalls.is_some() && suite.programs.len() > 1 {
        let names =
            Vec::from_iter(suite.programs.iter().filter_map(|program| program.name.as_deref()));
        return Err(format!(
            "a file of stalls belongs to one test program, so add --only with one of: {}",
            names.join(", ")
        ));
    }
    Ok(suite)
}

/// Runs the programs, and returns the verdict of the first that fails, or else of the last that has a test.
fn run_once(
    arguments: &Exec,
    suite: &Suite,
    schedule: &Schedule,
) -> Result<CommandVerdict, String> {
    let is_recorded = arguments.debugger.is_wanted();
    let observation = Observation {
        traces: arguments.calls || arguments.stalls.is_some() || is_recorded,
        describes_threads: true,
        core_directory: arguments.cores.clone(),
        is_recorded,
        ..Observation::default()
    };

    // Only an input that several programs share needs a recording, and so has a limit.
    let shared_input = RecordedInput::default();
    let input = || -> Input {
        if suite.programs.len() > 1 {
            shared_input.open(&observation.is_cancelled)
        } else {
            Rc::new(RefCell::new(io::stdin()))
        }
    };

    let mut printer = Printer::new(arguments.verbose, arguments.calls);
    let mut has_tests = false;
    let mut failure = None;
    let mut missed_stall = None;
    let mut recorded = None;
    for program in &suite.programs {
        if let Some(name) = &program.name {
            remark(&format!("running {name}"));
        }

        let sink = &mut |event| printer.pass_on(event);
        let mut record = of_seed::run(program, schedule, &observation, input(), sink)?;
        printer.end_run(schedule.seed, &record.facts);
        has_tests |= !record.lacks_tests();

        let ending = record.facts.ending.clone();
        if failure.is_none() && !(ending.is_success() && record.lacks_tests()) {
            recorded = record.facts.recorded.take();
        }
        let struck = schedule.check_struck(&record.facts.stalls);
        report_run(arguments, schedule, &struck, &record.facts);
        if ending.is_success() {
            missed_stall = missed_stall.or(struck.err());
            continue;
        }

        failure.get_or_insert(CommandVerdict::of_failure(suite, &record));
        if !suite.goes_on_after_failure || ending == BROKEN_PIPE {
            break;
        }
    }

    let mut verdict = match (failure, missed_stall) {
        (Some(failure), _) => failure,
        (None, _) if !has_tests && suite.failures.is_empty() => return Err(NO_TEST.into()),
        (None, Some(reason)) => CommandVerdict::without_verdict(&reason),
        (None, None) => CommandVerdict::of(Conclusion::Passed),
    };
    verdict.recorded = recorded;
    Ok(verdict)
}

/// Describes an ending that the exit code does not show, and the listed stalls. `struck` is whether all of those have struck.
fn report_run(arguments: &Exec, schedule: &Schedule, struck: &Result<(), String>, facts: &Facts) {
    // The verdict names a limit, and a stall that a pass has missed.
    let ending = &facts.ending;
    if !matches!(ending, Ending::Exited(_) | Ending::Exceeded(_)) && *ending != BROKEN_PIPE {
        remark(&ending.to_string());
    }

    if arguments.stalls.is_some() {
        match struck {
            Ok(()) => remark(&format!("{} struck", count(schedule.stalls().len(), "stall"))),
            Err(reason) if !ending.is_success() => remark(reason),
            Err(_) => {}
        }
        details(&facts.stall_lines);
    }
    details(&facts.thread_lines);
}
