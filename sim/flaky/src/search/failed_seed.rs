//! The seed at which a sweep has stopped, and the stalls that its failure needs.

use std::time::Duration;

use harness::low_level::text::count;
use sim_linux::supervision::stall::Occurrence;

use crate::{
    exec::{
        debugging::RecordedRun,
        input::RecordedInput,
        job::Observation,
        program::Program,
        schedule::Schedule,
        shrink::{Candidate, Shrinker},
    },
    pool::deadline_after,
    run::{of_seed, record::Record},
};

/// The real time after which shrinking starts no further run.
pub(crate) const DEFAULT_SHRINK_TIME: Duration = Duration::from_secs(30);
/// The number of seeds in which a failure is sought without the tracer. An order of threads that needs no stall is a common one.
const UNTRACED_SEEDS: u64 = 8;

pub(crate) struct FailedSeed {
    pub(crate) program: Program,
    pub(crate) schedule: Schedule,
    pub(crate) record: Record,
}

/// A failure, with the stalls that it needs.
pub(crate) struct Race {
    pub(crate) schedule: Schedule,
    /// Whether shrinking has ended before its limits.
    is_done: bool,
    /// The lines that describe the stalls, and then the threads if they wait forever.
    pub(crate) lines: Vec<String>,
}

impl FailedSeed {
    /// Shrinks it for some real time. Returns `None` if a list of stalls does not repeat it.
    pub(crate) fn shrink(
        &self,
        input: &RecordedInput,
        jobs: usize,
        time: Duration,
        progress: &mut dyn FnMut(usize),
    ) -> Option<Race> {
        let facts = &self.record.facts;
        let schedule_of = |candidate: &Candidate| {
            Schedule::listed(candidate.seed, self.schedule.date, candidate.stalls.clone())
                .with_lines(facts.has_traced_lines)
        };
        let trial = |candidate: &Candidate| {
            Some(self.repeat(&schedule_of(candidate), &Observation::default(), input)?.facts.stalls)
        };
        let failed = Candidate { seed: self.schedule.seed, stalls: facts.stalls.clone() };
        let shrunk = Shrinker::new(failed, &trial, jobs, deadline_after(time), progress).shrink();

        let mut schedule = schedule_of(&shrunk.candidate);
        if schedule.traces_lines && schedule.stalls().is_empty() {
            schedule = self.without_tracer(input).unwrap_or(schedule);
        }
        let observation =
            Observation { traces: true, describes_threads: true, ..Observation::default() };
        let explained = self.repeat(&schedule, &observation, input)?;
        Some(Race { schedule, is_done: shrunk.is_done, lines: explained.facts.details() })
    }

    /// Records the run of a schedule for a debugger. Returns `None` if it does not have this failure.
    pub(crate) fn record(&self, schedule: &Schedule, input: &RecordedInput) -> Option<RecordedRun> {
        let observation = Observation { traces: true, is_recorded: true, ..Observation::default() };
        self.repeat(schedule, &observation, input)?.facts.recorded
    }

    /// Returns a schedule that has this failure without a stall and without a tracer, which shifts the order of threads.
    fn without_tracer(&self, input: &RecordedInput) -> Option<Schedule> {
        let Schedule { seed, date, .. } = self.schedule;
        let mut schedules = (0..UNTRACED_SEEDS)
            .map(|offset| Schedule::listed(seed.wrapping_add(offset), date, Vec::new()));
        schedules.find(|schedule| self.repeat(schedule, &Observation::default(), input).is_some())
    }

    /// Returns the run of a schedule, if it has this failure.
    fn repeat(
        &self,
        schedule: &Schedule,
        observation: &Observation,
        input: &RecordedInput,
    ) -> Option<Record> {
        let input = input.open(&observation.is_cancelled);
        let record = of_seed::run(&self.program, schedule, observation, input, &mut |_| Ok(()));
        record.ok().filter(|record| record.repeats(&self.record))
    }
}

impl Race {
    /// Returns the sentence that precedes its lines.
    pub(crate) fn summary(&self) -> String {
        let stalls = self.schedule.stalls().len();
        match stalls {
            0 if self.schedule.traces_lines => {
                "the failure needs no stall, but only occurs while source lines are traced; if the test inspects tracing or speed, use --no-breakpoints".into()
            }
            0 if self.lines.is_empty() => "the failure needs no stall".into(),
            0 => "the failure needs no stall, only the seed's order of threads:".into(),
            1 if self.schedule.stalls()[0].pass == Occurrence::Every => {
                "the failure needs 1 stall, at every pass of its place:".into()
            }
            _ if self.is_done => format!("the failure needs {}:", count(stalls, "stall")),
            _ => format!(
                "the failure needs {}, or fewer with more time to shrink:",
                count(stalls, "stall")
            ),
        }
    }
}
