//! The runs and the sweeps of a [`Command`] in Rust.

use std::path::Path;

use harness::{Date, interrupt::Signal};
use sim_linux::supervision::Event;

use crate::{
    exec::{
        Command, Ending, Error, Output,
        input::RecordedInput,
        job::{Facts, Observation},
        program::Program,
        schedule::Schedule,
    },
    pool::job_count,
    search::{
        failed_seed::DEFAULT_SHRINK_TIME,
        sweep::{Observer, Stop, Sweep},
    },
};

/// The maximum size of the two outputs that an [`Output`] holds.
const MAX_OUTPUT_MEBIBYTES: usize = 64;
/// The number of seeds that one sweep takes from the caller's iterator, which may be endless.
const SEEDS_PER_SWEEP: usize = 256;

impl Command {
    /// Runs it with one seed, until its first process ends. More than 64 MiB of output stop it.
    ///
    /// # Errors
    ///
    /// Fails if it cannot start. A command that fails or hangs has an [`Output`].
    pub fn run(&self, seed: u64) -> Result<Output, Error> {
        self.capture(&Schedule::of_seed(seed, self.given_date()?, self.max_delay))
    }

    /// Runs it with the seed, the date and the stalls of a file that `orrery-sim exec` has saved.
    ///
    /// # Errors
    ///
    /// Fails if the file is invalid, if the command cannot start, or if it passes although one of the stalls has not struck.
    pub fn run_with_stalls(&self, path: impl AsRef<Path>) -> Result<Output, Error> {
        self.capture(&Schedule::read(path.as_ref()).map_err(Error)?)
    }

    /// Runs it with each seed in turn, and returns the first run that does not exit with 0.
    ///
    /// # Errors
    ///
    /// Fails if it cannot start, or if a limit of the simulation has ended a run or may have failed it.
    pub fn find_failure(
        &self,
        seeds: impl IntoIterator<Item = u64>,
    ) -> Result<Option<Output>, Error> {
        let program = Program::of_job(self.prepare().map_err(Error)?);
        let mut seeds = seeds.into_iter().peekable();
        while seeds.peek().is_some() {
            let batch = seeds.by_ref().take(SEEDS_PER_SWEEP).collect();
            let mut capture = Capture::default();
            let failed = match self.sweep(&program, batch, &mut capture)? {
                None => continue,
                Some(Stop::Failed(failed)) => failed,
                // Only a run of its own can end with the limit on its output.
                Some(Stop::Observer { seed, .. }) => return self.run(seed).map(Some),
                Some(Stop::Interrupted(signal)) => return Err(interrupted(signal)),
                Some(Stop::Error(error)) => return Err(Error(error)),
            };

            if let Some(limit) = failed.record.excuse() {
                let seed = failed.schedule.seed;
                return Err(Error(format!("seed {seed} has no verdict: {limit}")));
            }
            return Ok(Some(capture.into_output(&failed.schedule, failed.record.facts)));
        }
        Ok(None)
    }

    /// Shrinks the stalls of a failing seed for up to 30 seconds, and describes those that are left, with their source lines.
    ///
    /// # Errors
    ///
    /// Fails if it cannot start, if the seed passes, or if its failure does not repeat.
    pub fn explain(&self, seed: u64) -> Result<String, Error> {
        let program = Program::of_job(self.prepare().map_err(Error)?);
        let failure = match self.sweep(&program, vec![seed], &mut Discard)? {
            Some(Stop::Failed(failure)) => failure,
            Some(Stop::Interrupted(signal)) => return Err(interrupted(signal)),
            Some(Stop::Error(error)) => return Err(Error(error)),
            None | Some(Stop::Observer { .. }) => {
                return Err(Error(format!("seed {seed} passes, so there is nothing to explain")));
            }
        };

        let input = RecordedInput::of(&self.input);
        let race = failure.shrink(&input, job_count(None), DEFAULT_SHRINK_TIME, &mut |_| {});
        let race =
            race.ok_or_else(|| Error(format!("the failure of seed {seed} does not repeat")))?;
        Ok([vec![race.summary()], race.lines].concat().join("\n"))
    }

    fn given_date(&self) -> Result<Date, Error> {
        let given = self.date.map_or_else(Date::from_environment, |date| Ok(Some(date)));
        Ok(given.map_err(|error| Error(error.to_string()))?.unwrap_or_else(Date::tomorrow))
    }

    /// Runs one seed at a time, because the caller's other tests need the other cores.
    fn sweep(
        &self,
        program: &Program,
        seeds: Vec<u64>,
        observer: &mut dyn Observer,
    ) -> Result<Option<Stop>, Error> {
        let sweep = Sweep {
            date: self.given_date()?,
            max_delay: self.max_delay,
            time: None,
            jobs: 1,
            goes_on_after_failure: false,
            observation: Observation::default(),
            input: RecordedInput::of(&self.input),
        };
        let (_, stop) = sweep.run(std::slice::from_ref(program), seeds.into_iter(), observer);
        Ok(stop)
    }

    fn capture(&self, schedule: &Schedule) -> Result<Output, Error> {
        let job = self.prepare().map_err(Error)?;
        let observation = Observation::default();
        let input = RecordedInput::of(&self.input).open(&observation.is_cancelled);

        let mut capture = Capture::default();
        let facts = job
            .run(schedule, &observation, input, &mut |event| capture.event(event))
            .map_err(Error)?;
        if facts.ending.is_success() {
            schedule.check_struck(&facts.stalls).map_err(Error)?;
        }
        Ok(capture.into_output(schedule, facts))
    }
}

fn interrupted(signal: Signal) -> Error {
    Error(format!("interrupted by {signal}"))
}

/// Keeps the outputs of the latest run.
#[derive(Default)]
struct Capture {
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

impl Capture {
    fn into_output(self, schedule: &Schedule, facts: Facts) -> Output {
        Output {
            seed: schedule.seed,
            date: schedule.date,
            ending: facts.ending,
            stdout: self.stdout,
            stderr: self.stderr,
            not_checked: facts.not_checked,
            hash: facts.hash,
        }
    }
}

impl Observer for Capture {
    fn begin_run(&mut self, _: u64) {
        *self = Self::default();
    }

    fn event(&mut self, event: Event) -> Result<(), Ending> {
        match event {
            Event::Stdout(bytes) => self.stdout.extend(bytes),
            Event::Stderr(bytes) => self.stderr.extend(bytes),
            _ => {}
        }
        if self.stdout.len() + self.stderr.len() > MAX_OUTPUT_MEBIBYTES << 20 {
            let what = format!("has written more than {MAX_OUTPUT_MEBIBYTES} MiB of output");
            return Err(Ending::Exceeded(what));
        }
        Ok(())
    }
}

struct Discard;

impl Observer for Discard {
    fn begin_run(&mut self, _: u64) {}

    fn event(&mut self, _: Event) -> Result<(), Ending> {
        Ok(())
    }
}
