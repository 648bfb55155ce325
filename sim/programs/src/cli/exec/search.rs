//! The progress and the verdict of a search.

use std::{ops::RangeInclusive, time::Instant};

use harness::{
    Date,
    interrupt::{self, Signal},
    low_level::text::count,
};

use super::{
    failure::{Report, command_with, search_flags, seed_flags},
    printer::{BROKEN_PIPE, Printer, remark},
};
use crate::{
    cli::arguments::Exec,
    exec::{
        Ending, Output,
        input::RecordedInput,
        job::Observation,
        parallel::job_count,
        schedule::DEFAULT_MAX_DELAY,
        search::{Observer, Outcome, Record, Search},
        suite::Suite,
    },
    supervision::Event,
};

struct Progress {
    printer: Printer,
    started: Instant,
}

impl Observer for Progress {
    fn begin_run(&mut self, passed: u64) {
        self.printer.progress(|| {
            let seconds = self.started.elapsed().as_secs();
            format!("{} so far, in {seconds} s", count(passed, "seed"))
        });
    }

    fn event(&mut self, event: Event) -> Result<(), Ending> {
        self.printer.pass_on(event)
    }

    fn end_run(&mut self, output: &Output) {
        self.printer.end_run(output);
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

/// Runs seeds until one fails, and returns the exit code.
pub(super) fn search(
    arguments: &Exec,
    suite: &Suite,
    seeds: RangeInclusive<u64>,
    date: Option<Date>,
) -> Result<u8, String> {
    let _signals = interrupt::catch_signals();
    let search = Search {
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
    let record =
        search.run(&suite.programs, seeds, &mut Progress { printer, started: Instant::now() })?;

    match &record.outcome {
        Outcome::Passed => {
            report_pass(suite, &record);
            Ok(0)
        }
        Outcome::Failed(failure) => {
            // After a pass, the seed's order must be the cause even of such an ending.
            let ending = &failure.run.output.ending;
            let is_first = record.passed == 0;
            // With `-x`, pytest-xdist reports a failed test as an interruption.
            let may_lack_verdict = is_first && !failure.identity.names_failure();
            if let Some(cause) = suite.obstacle(ending).filter(|_| may_lack_verdict) {
                remark(&format!("no verdict: {cause}"));
            } else {
                let may_always_fail = is_first && suite.runner.is_some();
                Report { arguments, search: &search, failure, may_always_fail }.print();
            }
            Ok(suite.exit_code(ending))
        }
        Outcome::Stopped { seed, ending } => {
            if *ending != BROKEN_PIPE {
                remark(&format!("seed {seed} failed: {ending}"));
            }
            Ok(suite.exit_code(ending))
        }
        Outcome::Interrupted(signal) => {
            report_interruption(arguments, date, &record, *signal);
            Ok(signal.exit_code())
        }
    }
}

fn report_pass(suite: &Suite, record: &Record) {
    if suite.programs.len() > 1 {
        let all = count(suite.programs.len(), "test program");
        remark(&format!("tests have run in {} of {all}", record.programs.len()));
    }
    remark(&format!("threads have stalled at {}", count(record.places.len(), "place")));
    remark(&format!("{} passed", count(record.passed, "seed")));
}

/// Prints the results so far, and the command that runs the seeds and the time that are left.
fn report_interruption(arguments: &Exec, date: Option<Date>, record: &Record, signal: Signal) {
    let Exec { seed, seeds, time, only, .. } = arguments;
    let mut flags = seed_flags(seed.unwrap_or(0) + record.passed, date);
    flags.extend(seeds.map(|seeds| format!(" --seeds {}", seeds - record.passed)));
    flags.extend(time.map(|limit| {
        format!(" --time {}s", limit.saturating_sub(record.started.elapsed()).as_secs().max(1))
    }));
    flags += &search_flags(arguments);

    remark(&format!("threads have stalled at {}", count(record.places.len(), "place")));
    remark(&format!(
        "interrupted by {signal} after {} passed, so there is no verdict",
        count(record.passed, "seed")
    ));
    remark(&format!("continue with: {}", command_with(arguments, only.as_deref(), &flags)));
}
