//! The search of `exec`: consecutive seeds, until one fails. Each seed runs all programs of a suite, each on a machine of its own.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::Ordering,
        mpsc::{Receiver, RecvTimeoutError, SyncSender},
    },
    time::{Duration, Instant},
};

use harness::{
    Date,
    interrupt::{self, Signal},
};
use sim_linux::supervision::{Event, stall::Place};

use super::failed_seed::FailedSeed;
use crate::{
    exec::{
        Ending, input::RecordedInput, job::Observation, program::Program, runner::NO_TEST,
        schedule::Schedule,
    },
    pool,
    run::{of_seed, record::Record},
};

/// The number of distinct places that a sweep counts.
const MAX_PLACES: usize = 1 << 20;
/// An output is sent in pieces of this size, so that the number of waiting messages bounds their memory.
const MAX_PIECE_BYTES: usize = 16 << 10;
/// The interval at which a waiting sweep polls for a signal.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Follows the runs of a sweep, in the order of their seeds.
pub(crate) trait Observer {
    /// A run begins, after this many seeds have passed.
    fn begin_run(&mut self, passed: u64);
    /// Takes an event of the run. An error stops the sweep, with that ending.
    fn event(&mut self, event: Event) -> Result<(), Ending>;
    fn end_run(&mut self, _seed: u64, _record: &Record) {}
}

pub(crate) struct Sweep {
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

/// The reason for which a sweep has no pass.
pub(crate) enum Stop {
    Failed(Box<FailedSeed>),
    /// The observer has stopped the run of this seed.
    Observer {
        seed: u64,
        ending: Ending,
    },
    Interrupted(Signal),
    /// A command could not start, the simulator has lost control of it, or it has no test.
    Error(String),
}

/// The seeds of a sweep that have passed.
pub(crate) struct Passes {
    pub(crate) seeds: u64,
    /// The places at which threads have stalled in their runs.
    pub(crate) places: BTreeSet<Place>,
    /// The programs that have run a test.
    pub(crate) programs: Vec<Program>,
    pub(crate) started: Instant,
}

enum Message {
    Event(Event),
    End(Box<Result<Record, String>>),
}

impl Sweep {
    /// Runs seeds until one fails. There is no stop if all have passed, as far as the time has allowed.
    pub(crate) fn run(
        &self,
        programs: &[Program],
        seeds: impl Iterator<Item = u64> + Clone + Send,
        observer: &mut dyn Observer,
    ) -> (Passes, Option<Stop>) {
        let mut passes = Passes {
            seeds: 0,
            places: BTreeSet::new(),
            programs: programs.to_vec(),
            started: Instant::now(),
        };

        // A filter leaves most programs of a build without a test. The first seed shows which, and the others skip those.
        let first_count = if programs.len() > 1 { 1 } else { usize::MAX };
        let mut result = self.run_seeds(seeds.clone().take(first_count), &mut passes, observer);
        if result.is_ok() && programs.len() > 1 && self.has_time(&passes) {
            result = self.run_seeds(seeds.skip(1), &mut passes, observer);
        }
        (passes, result.err())
    }

    fn schedule(&self, seed: u64) -> Schedule {
        Schedule::of_seed(seed, self.date, self.max_delay)
    }

    fn has_time(&self, passes: &Passes) -> bool {
        self.time.is_none_or(|limit| passes.started.elapsed() < limit)
    }

    fn run_seeds(
        &self,
        seeds: impl Iterator<Item = u64> + Clone + Send,
        passes: &mut Passes,
        observer: &mut dyn Observer,
    ) -> Result<(), Stop> {
        let programs = &passes.programs.clone();
        let observation = Observation { is_cancelled: Arc::default(), ..self.observation.clone() };

        // The jobs do not wait for the reader to see a failure. A later run would leave its core files too.
        let failed = OnceLock::new();
        let runs = seeds
            .clone()
            .flat_map(|seed| programs.iter().map(move |program| (seed, program)))
            .take_while(|(seed, _)| {
                failed.get().is_none_or(|failed| self.goes_on_after_failure && seed == failed)
            });

        let run = |(seed, program): (u64, &Program), sender: &SyncSender<Message>| {
            let input = self.input.open(&observation.is_cancelled);
            let sink = &mut |event| send(sender, event);
            let record = of_seed::run(program, &self.schedule(seed), &observation, input, sink);
            if !record.as_ref().is_ok_and(|record| record.facts.ending.is_success()) {
                failed.get_or_init(|| seed);
            }

            // Without a reader, the sweep has ended.
            let _ = sender.send(Message::End(Box::new(record)));
        };

        let read = |channels| {
            let result = self.read_seeds(seeds, programs, &channels, passes, observer);
            observation.is_cancelled.store(true, Ordering::Relaxed);
            result
        };
        pool::stream(runs, self.jobs, run, read)
            .unwrap_or_else(|error| Err(Stop::Error(format!("cannot start a thread: {error}"))))
    }

    fn read_seeds(
        &self,
        seeds: impl Iterator<Item = u64>,
        programs: &[Program],
        channels: &Receiver<Receiver<Message>>,
        passes: &mut Passes,
        observer: &mut dyn Observer,
    ) -> Result<(), Stop> {
        for seed in seeds {
            let mut failure = None;
            passes.programs.clear();
            for program in programs {
                observer.begin_run(passes.seeds);
                let record = read_run(channels, seed, observer)?;
                observer.end_run(seed, &record);

                if record.facts.ending.is_success() {
                    passes.add_run(program, record);
                    continue;
                }

                let schedule = self.schedule(seed);
                failure.get_or_insert(FailedSeed { program: program.clone(), schedule, record });
                if !self.goes_on_after_failure {
                    break;
                }
            }

            if let Some(failure) = failure {
                return Err(Stop::Failed(Box::new(failure)));
            }
            if passes.programs.is_empty() && passes.seeds == 0 {
                return Err(Stop::Error(NO_TEST.into()));
            }
            passes.seeds += 1;
            if !self.has_time(passes) {
                break;
            }
        }
        Ok(())
    }
}

impl Passes {
    fn add_run(&mut self, program: &Program, record: Record) {
        if !record.lacks_tests() {
            self.programs.push(program.clone());
        }
        let places = record.facts.stalls.into_iter().map(|stall| stall.place);
        self.places.extend(places.take(MAX_PLACES - self.places.len()));
    }
}

/// Passes on the events of the next run, and returns its record.
fn read_run(
    channels: &Receiver<Receiver<Message>>,
    seed: u64,
    observer: &mut dyn Observer,
) -> Result<Record, Stop> {
    let lost = || Stop::Error(format!("the job of seed {seed} has crashed"));
    let channel = channels.recv().map_err(|_| lost())?;
    loop {
        let result = match channel.recv_timeout(POLL_INTERVAL) {
            Ok(Message::End(record)) => Some(record.map_err(Stop::Error)),
            Ok(Message::Event(event)) => {
                observer.event(event).err().map(|ending| Err(Stop::Observer { seed, ending }))
            }
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(Err(lost())),
        };

        // The signal may also have reached the programs or the reader of our output, so it outranks any other end.
        if let Some(signal) = interrupt::received() {
            return Err(Stop::Interrupted(signal));
        }
        if let Some(result) = result {
            return result;
        }
    }
}

fn send(sender: &SyncSender<Message>, event: Event) -> Result<(), Ending> {
    let split = |bytes: &[u8], stream: fn(Vec<u8>) -> Event| {
        bytes.chunks(MAX_PIECE_BYTES).map(|piece| stream(piece.to_vec())).collect()
    };
    let pieces = match event {
        Event::Stdout(bytes) => split(&bytes, Event::Stdout),
        Event::Stderr(bytes) => split(&bytes, Event::Stderr),
        other => vec![other],
    };

    let sent = pieces.into_iter().try_for_each(|piece| sender.send(Message::Event(piece)));
    sent.map_err(|_| Ending::Exceeded("was cancelled".into()))
}
