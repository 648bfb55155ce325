//! The progress and the verdict of a search.

use std::{ops::RangeInclusive, time::Instant};

use harness::{
    Conclusion, Date,
    interrupt::{self, Signal},
    low_level::text::count,
};
use sim_linux::supervision::Event;

use super::{
    arguments::Exec,
    failure::{SeedReport, command_with, search_flags, seed_flags},
    printer::{BROKEN_PIPE, Printer},
    verdict::CommandVerdict,
};
use crate::{
    cli::remark::remark,
    exec::{
        Ending,
        debugging::RecordedRun,
        input::RecordedInput,
        job::Observation,
        schedule::{DEFAULT_MAX_DELAY, Schedule},
        suite::Suite,
    },
    pool::job_count,
    run::record::Record,
    search::{
        failed_seed::FailedSeed,
        sweep::{Observer, Passes, Stop, Sweep},
    },
};

struct Follower {
    printer: Printer,
    started: Instant,
}

impl Observer for Follower {
    fn begin_run(&mut self, passed: u64) {
        self.printer.progress(|| {
            let seconds = self.started.elapsed().as_secs();
            format!("{} so far, in {seconds} s", count(passed, "seed"))
        });
    }

    fn event(&mut self, event: Event) -> Result<(), Ending> {
        self.printer.pass_on(event)
    }

    fn end_run(&mut self, seed: u64, record: &Record) {
        self.printer.end_run(seed, &record.facts);
    }
}

pub(super) fn seeds_of(arguments: &Exec) -> Result<RangeInclusive<u64>, String> {
    let first = arguments.seed.unwrap_or(0);
    let last = match arguments.seeds {
        Some(seeds) => first.checked_add(seeds - 1).ok_or("the last seed must be below 2^64")?,
        None => u64::MAX,
    };
    Ok(first..=last)
}

/// Runs seeds until one fails.
pub(super) fn search(
    arguments: &Exec,
    suite: &Suite,
    seeds: RangeInclusive<u64>,
    date: Date,
) -> Result<CommandVerdict, String> {
    let _signals = interrupt::catch_signals();
    let sweep = Sweep {
        date,
        max_delay: arguments.max_delay.unwrap_or(DEFAULT_MAX_DELAY),
        time: arguments.time,
        // A seed that runs ahead of a failure would leave its cores too.
        jobs: job_count(arguments.jobs.or(arguments.cores.as_ref().map(|_| 1))),
        goes_on_after_failure: suite.goes_on_after_failure,
        observation: Observation {
            traces: arguments.calls,
            core_directory: arguments.cores.clone(),
            ..Observation::default()
        },
        input: RecordedInput::default(),
    };
    let printer = Printer::new(arguments.verbose, arguments.calls);
    let follower = &mut Follower { printer, started: Instant::now() };
    let (passes, stop) = sweep.run(&suite.programs, seeds, follower);

    match stop {
        None => {
            report_pass(suite, &passes);
            Ok(CommandVerdict::of(Conclusion::Passed))
        }
        Some(Stop::Failed(failure)) => judge(arguments, suite, &sweep, &failure, passes.seeds == 0),
        Some(Stop::Observer { seed, ending }) => {
            if ending != BROKEN_PIPE {
                remark(&format!("seed {seed} failed: {ending}"));
            }
            Ok(CommandVerdict::of_ending(suite, &ending))
        }
        Some(Stop::Interrupted(signal)) => {
            report_interruption(arguments, date, &passes, signal);
            Ok(CommandVerdict::of(Conclusion::Interrupted(signal)))
        }
        Some(Stop::Error(error)) => Err(error),
    }
}

/// Reports a seed that has not passed, and shrinks it if it is a finding. `is_first` is whether no seed has passed before.
fn judge(
    arguments: &Exec,
    suite: &Suite,
    sweep: &Sweep,
    failure: &FailedSeed,
    is_first: bool,
) -> Result<CommandVerdict, String> {
    let record = &failure.record;
    let ending = &record.facts.ending;

    // After a pass, the seed's order must be the cause even of such an ending. With `-x`, pytest-xdist reports a failed test as an
    // interruption.
    let may_lack_verdict = is_first && !record.names_failure();
    if let Some(cause) = suite.obstacle(ending).filter(|_| may_lack_verdict) {
        remark(&format!("no verdict: {cause}"));
        return Ok(CommandVerdict::of_ending(suite, ending));
    }

    let mut verdict = CommandVerdict::of_failure(suite, record);
    let may_always_fail = is_first && suite.runner.is_some();
    let report = SeedReport { arguments, sweep, failure, may_always_fail };
    if record.excuse().is_some() {
        report.print_repetition();
        return Ok(verdict);
    }

    let shrunk = report.print();
    if arguments.debugger.is_wanted() {
        verdict.recorded = record_failure(sweep, failure, shrunk)?;
    }
    Ok(verdict)
}

/// Records a failure for the debugger, with the stalls to which it has shrunk, or else those of its seed. A signal cancels that.
fn record_failure(
    sweep: &Sweep,
    failure: &FailedSeed,
    shrunk: Option<Schedule>,
) -> Result<Option<RecordedRun>, String> {
    if interrupt::received().is_some() {
        return Ok(None);
    }

    let seed = failure.schedule.seed;
    let schedule = shrunk.unwrap_or_else(|| failure.schedule.clone());
    match failure.record(&schedule, &sweep.input) {
        _ if interrupt::received().is_some() => Ok(None),
        None => Err(format!(
            "the failure of seed {seed} has not repeated in the run for the debugger; if a file of the host has just changed, try again"
        )),
        recorded => Ok(recorded),
    }
}

fn report_pass(suite: &Suite, passes: &Passes) {
    if suite.programs.len() > 1 {
        let all = count(suite.programs.len(), "test program");
        remark(&format!("tests have run in {} of {all}", passes.programs.len()));
    }
    remark(&format!("threads have stalled at {}", count(passes.places.len(), "place")));
    remark(&format!("{} passed", count(passes.seeds, "seed")));
}

/// Prints the results so far, and the command that runs the seeds and the time that are left.
fn report_interruption(arguments: &Exec, date: Date, passes: &Passes, signal: Signal) {
    let Exec { seed, seeds, time, only, .. } = arguments;
    let mut flags = seed_flags(seed.unwrap_or(0) + passes.seeds, date);
    flags.extend(seeds.map(|seeds| format!(" --seeds {}", seeds - passes.seeds)));
    flags.extend(time.map(|limit| {
        format!(" --time {}s", limit.saturating_sub(passes.started.elapsed()).as_secs().max(1))
    }));
    flags += &search_flags(arguments);

    remark(&format!("threads have stalled at {}", count(passes.places.len(), "place")));
    remark(&format!(
        "interrupted by {signal} after {} passed, so there is no verdict",
        count(passes.seeds, "seed")
    ));
    remark(&format!("continue with: {}", command_with(arguments, only.as_deref(), &flags)));
}
