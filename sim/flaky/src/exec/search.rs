//! The search for a seed that fails. Each seed runs all programs of a suite, each on a machine of its own.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use harness::{Date, interrupt::Signal};
use sim_linux::supervision::{Event, stall::Place};

use super::{
    input::RecordedInput,
    job::{Observation, Run},
    outcome::{Ending, Output},
    program::Program,
    runner::NO_TEST,
    schedule::Schedule,
    summary::{Identity, Summary},
    workers::{Next, Workers},
};

/// The number of distinct places that a search counts.
const MAX_PLACES: usize = 1 << 20;

/// Follows the runs of a search, in the order of their seeds.
pub(crate) trait Observer {
    /// A run begins, after this many seeds have passed.
    fn begin_run(&mut self, passed: u64);
    /// Takes an event of the run. An error stops the search, with that ending.
    fn event(&mut self, event: Event) -> Result<(), Ending>;
    fn end_run(&mut self, _output: &Output) {}
}

pub(crate) struct Search {
    pub(crate) date: Date,
    pub(crate) max_delay: Duration,
    /// The real time after which no seed starts.
    pub(crate) time: Option<Duration>,
    pub(crate) jobs: usize,
    /// Whether the other programs of a seed run after one has failed.
    pub(crate) goes_on_after_failure: bool,
    pub(crate) observation: Observation,
    pub(crate) input: RecordedInput,
}

pub(crate) struct Failure {
    pub(crate) program: Program,
    pub(crate) run: Run,
    pub(crate) identity: Identity,
    /// The connections that have found no server.
    pub(crate) refusals: Vec<String>,
}

pub(crate) enum Outcome {
    /// All seeds have passed, as far as the time has allowed.
    Passed,
    Failed(Box<Failure>),
    /// The observer has stopped the run of this seed.
    Stopped {
        seed: u64,
        ending: Ending,
    },
    Interrupted(Signal),
}

/// The result of a search.
pub(crate) struct Record {
    pub(crate) outcome: Outcome,
    pub(crate) passed: u64,
    /// The places at which threads have stalled in the runs that passed.
    pub(crate) places: BTreeSet<Place>,
    /// The programs that have run a test.
    pub(crate) programs: Vec<Program>,
    pub(crate) started: Instant,
}

impl Search {
    /// Runs seeds until one fails.
    pub(crate) fn run(
        &self,
        programs: &[Program],
        seeds: impl Iterator<Item = u64> + Clone + Send + 'static,
        observer: &mut dyn Observer,
    ) -> Result<Record, String> {
        let mut record = Record {
            outcome: Outcome::Passed,
            passed: 0,
            places: BTreeSet::new(),
            programs: programs.to_vec(),
            started: Instant::now(),
        };

        // A filter leaves most programs of a build without a test. The first seed shows which, and the others skip those.
        let first_count = if programs.len() > 1 { 1 } else { usize::MAX };
        record.outcome = self.run_seeds(seeds.clone().take(first_count), &mut record, observer)?;
        if matches!(record.outcome, Outcome::Passed) && programs.len() > 1 && self.has_time(&record)
        {
            record.outcome = self.run_seeds(seeds.skip(1), &mut record, observer)?;
        }
        Ok(record)
    }

    fn has_time(&self, record: &Record) -> bool {
        self.time.is_none_or(|limit| record.started.elapsed() < limit)
    }

    fn run_seeds(
        &self,
        seeds: impl Iterator<Item = u64> + Clone + Send + 'static,
        record: &mut Record,
        observer: &mut dyn Observer,
    ) -> Result<Outcome, String> {
        let programs = record.programs.clone();
        let mut workers = self.start_workers(seeds.clone(), &programs)?;

        for seed in seeds {
            let mut failure = None;
            record.programs.clear();
            for program in &programs {
                observer.begin_run(record.passed);

                let mut summary = Summary::new(program.runner.clone());
                let next = workers.next_run(&mut |event| {
                    summary.read(&event);
                    observer.event(event)
                })?;
                let run = match next {
                    Next::Run(run) => *run,
                    Next::Interrupted(signal) => return Ok(Outcome::Interrupted(signal)),
                    Next::Stopped(ending) => return Ok(Outcome::Stopped { seed, ending }),
                };
                observer.end_run(&run.output);

                if run.output.ending.is_success() {
                    record.programs.extend((!summary.is_empty()).then(|| program.clone()));
                    let places = run.stalls.into_iter().map(|stall| stall.place);
                    record.places.extend(places.take(MAX_PLACES - record.places.len()));
                    continue;
                }

                let identity = summary.identity(&run.output.ending);
                let refusals = summary.refusals;
                failure.get_or_insert(Failure {
                    program: program.clone(),
                    run,
                    identity,
                    refusals,
                });
                if !self.goes_on_after_failure {
                    break;
                }
            }

            if let Some(failure) = failure {
                return Ok(Outcome::Failed(Box::new(failure)));
            }
            if record.programs.is_empty() && record.passed == 0 {
                return Err(NO_TEST.into());
            }
            record.passed += 1;
            if !self.has_time(record) {
                break;
            }
        }
        Ok(Outcome::Passed)
    }

    fn start_workers(
        &self,
        seeds: impl Iterator<Item = u64> + Clone + Send + 'static,
        programs: &[Program],
    ) -> Result<Workers, String> {
        let jobs: Vec<_> = programs.iter().map(|program| program.job.clone()).collect();
        let date = self.date;
        let max_delay = self.max_delay;
        let runs = seeds.flat_map(move |seed| {
            jobs.clone().into_iter().map(move |job| (job, Schedule::of_seed(seed, date, max_delay)))
        });

        let count = runs.clone().take(self.jobs).count();
        Workers::start(runs, count, self.goes_on_after_failure, &self.observation, &self.input)
    }
}
