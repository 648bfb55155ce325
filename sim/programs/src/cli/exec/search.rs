//! The search for a seed that fails. Each seed runs all programs of the suite, each on a machine of its own.

use std::{
    collections::BTreeSet, num::NonZero, ops::RangeInclusive, thread::available_parallelism,
    time::Instant,
};

use harness::{
    Date,
    interrupt::{self, Signal},
    low_level::text::count,
};

use super::{
    failure::{Failure, command_with, search_flags, seed_flags},
    input::RecordedInput,
    printer::{BROKEN_PIPE, Printer, remark},
    runner::{NO_TEST, Tally},
    suite::{Program, Suite},
    workers::{Next, Workers},
};
use crate::{
    cli::arguments::Exec,
    exec::{
        Ending,
        job::{Observation, Run},
        schedule::Schedule,
    },
    supervision::stall::Place,
};

/// Further jobs would only delay the first seed, whose output comes first.
const MAX_JOBS_PER_CORE: u64 = 4;
/// The number of distinct places that a search counts.
const MAX_PLACES: usize = 1 << 20;

/// The result of some seeds.
enum Outcome {
    /// They have passed, as far as the time has allowed. These programs have tests.
    Passed(Vec<Program>),
    Failed(Ending),
    Interrupted(Signal),
}

struct Search<'a> {
    arguments: &'a Exec,
    suite: &'a Suite,
    date: Option<Date>,
    input: RecordedInput,
    printer: Printer,
    started: Instant,
    places: BTreeSet<Place>,
    passed: u64,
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
    let mut search = Search {
        arguments,
        suite,
        date,
        input: RecordedInput::default(),
        printer: Printer::new(arguments.verbose, arguments.calls),
        started: Instant::now(),
        places: BTreeSet::new(),
        passed: 0,
    };

    // A filter leaves most programs of a build without a test. The first seed shows which, and the others skip those.
    let (first, last) = seeds.into_inner();
    let last_of_all = if suite.programs.len() > 1 { first } else { last };
    let mut outcome = search.run(first..=last_of_all, &suite.programs)?;
    if let Outcome::Passed(programs) = &outcome
        && last_of_all < last
        && search.has_time()
    {
        outcome = search.run(last_of_all + 1..=last, programs)?;
    }

    let programs = match outcome {
        Outcome::Passed(programs) => programs,
        Outcome::Failed(ending) => return Ok(suite.exit_code(&ending)),
        Outcome::Interrupted(signal) => {
            search.report_interruption(signal);
            return Ok(signal.exit_code());
        }
    };
    if suite.programs.len() > 1 {
        let all = count(suite.programs.len(), "test program");
        remark(&format!("tests have run in {} of {all}", programs.len()));
    }
    remark(&format!("threads have stalled at {}", count(search.places.len(), "place")));
    remark(&format!("{} passed", count(search.passed, "seed")));
    Ok(0)
}

impl Search<'_> {
    fn has_time(&self) -> bool {
        self.arguments.time.is_none_or(|limit| self.started.elapsed() < limit)
    }

    fn run(&mut self, seeds: RangeInclusive<u64>, programs: &[Program]) -> Result<Outcome, String> {
        let mut workers = self.start_workers(seeds.clone(), programs)?;
        let mut with_tests = Vec::new();

        for seed in seeds {
            with_tests.clear();
            for program in programs {
                self.report_progress();

                let mut tally = Tally::new(self.suite.runner);
                let passed_on = workers.next_run(&mut |event| {
                    tally.read(&event);
                    self.printer.pass_on(event)
                })?;
                let run = match passed_on {
                    Next::Run(run) => *run,
                    Next::Interrupted(signal) => return Ok(Outcome::Interrupted(signal)),
                    Next::Stopped(BROKEN_PIPE) => return Ok(Outcome::Failed(BROKEN_PIPE)),
                    Next::Stopped(ending) => {
                        remark(&format!("seed {seed} failed: {ending}"));
                        return Ok(Outcome::Failed(ending));
                    }
                };
                self.printer.end_run(&run.output);

                if !run.output.ending.is_success() {
                    drop(workers);
                    self.report(program, &run);
                    return Ok(Outcome::Failed(run.output.ending));
                }
                if !tally.is_empty() {
                    with_tests.push(program.clone());
                }
                self.count_places(run);
            }

            if with_tests.is_empty() && self.passed == 0 {
                return Err(NO_TEST.into());
            }
            self.passed += 1;
            if !self.has_time() {
                break;
            }
        }
        Ok(Outcome::Passed(with_tests))
    }

    fn start_workers(
        &self,
        seeds: RangeInclusive<u64>,
        programs: &[Program],
    ) -> Result<Workers, String> {
        let jobs: Vec<_> = programs.iter().map(|program| program.job.clone()).collect();
        let date = self.date;
        let runs = seeds.flat_map(move |seed| {
            jobs.clone().into_iter().map(move |job| (job, Schedule::of_seed(seed, date)))
        });

        // A seed that runs ahead of a failure would leave its cores too.
        let cores = available_parallelism().map_or(1, NonZero::get) as u64;
        let default = if self.arguments.cores.is_some() { 1 } else { cores };
        let wanted = self.arguments.jobs.unwrap_or(default).min(MAX_JOBS_PER_CORE * cores);
        let workers = runs.clone().take(wanted as usize).count();

        let observation = Observation {
            traces: self.arguments.calls,
            core_directory: self.arguments.cores.clone(),
            ..Observation::default()
        };
        Workers::start(runs, workers, &observation, &self.input)
    }

    fn count_places(&mut self, run: Run) {
        let places = run.stalls.into_iter().map(|stall| stall.place);
        self.places.extend(places.take(MAX_PLACES - self.places.len()));
    }

    fn report_progress(&mut self) {
        self.printer.progress(|| {
            let seconds = self.started.elapsed().as_secs();
            format!("{} so far, in {seconds} s", count(self.passed, "seed"))
        });
    }

    /// Prints the results so far, and the command that runs the seeds and the time that are left.
    fn report_interruption(&self, signal: Signal) {
        let Exec { seed, seeds, time, only, .. } = self.arguments;
        let mut flags = seed_flags(seed.unwrap_or(0) + self.passed, self.date);
        flags.extend(seeds.map(|seeds| format!(" --seeds {}", seeds - self.passed)));
        flags.extend(time.map(|limit| {
            format!(" --time {}s", limit.saturating_sub(self.started.elapsed()).as_secs().max(1))
        }));
        flags += &search_flags(self.arguments);

        remark(&format!("threads have stalled at {}", count(self.places.len(), "place")));
        remark(&format!(
            "interrupted by {signal} after {} passed, so there is no verdict",
            count(self.passed, "seed")
        ));
        remark(&format!(
            "continue with: {}",
            command_with(self.arguments, only.as_deref(), &flags)
        ));
    }

    fn report(&self, program: &Program, run: &Run) {
        // After a pass, the seed's order must be the cause even of such an ending.
        let is_first = self.passed == 0;
        if let Some(cause) = self.suite.obstacle(&run.output.ending).filter(|_| is_first) {
            return remark(&format!("no verdict: {cause}"));
        }

        let may_always_fail = is_first && self.suite.runner.is_some();
        Failure { arguments: self.arguments, program, run, may_always_fail }.report(&self.input);
    }
}
