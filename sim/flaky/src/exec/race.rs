//! The stalls that the failure of a seed needs, and their description.

use std::time::{Duration, Instant};

use harness::low_level::text::count;
use sim_linux::supervision::stall::{MAX_DESCRIBED_STALLS, NoteKind, Occurrence};

use super::{
    debugging::RecordedRun,
    input::RecordedInput,
    job::{Observation, Run},
    outcome::Output,
    schedule::Schedule,
    search::Failure,
    shrink::{Candidate, Shrinker},
    summary::Summary,
};

/// The number of switches that a report describes if there is no stall.
const MAX_DESCRIBED_SWITCHES: usize = 10;
/// The number of seeds in which a failure is sought without the tracer. An order of threads that needs no stall is a common one.
const UNTRACED_SEEDS: u64 = 8;

/// A failure, with the stalls that it needs.
pub(crate) struct Race {
    pub(crate) schedule: Schedule,
    /// Whether shrinking has ended before its limits.
    pub(crate) is_done: bool,
    /// The lines that describe the stalls, and then the threads if they wait forever.
    pub(crate) lines: Vec<String>,
}

impl Failure {
    /// Shrinks it for some real time. Returns `None` if a list of stalls does not repeat it.
    pub(crate) fn shrink(
        &self,
        input: &RecordedInput,
        jobs: usize,
        time: Duration,
        progress: &mut dyn FnMut(usize),
    ) -> Option<Race> {
        let schedule_of = |candidate: &Candidate| {
            Schedule::listed(candidate.seed, self.run.output.date, candidate.stalls.clone())
                .with_lines(self.run.has_traced_lines)
        };
        let trial = |candidate: &Candidate| {
            Some(self.repeat(&schedule_of(candidate), &Observation::default(), input)?.stalls)
        };
        let failed = Candidate { seed: self.run.output.seed, stalls: self.run.stalls.clone() };
        let shrunk = Shrinker::new(failed, &trial, jobs, deadline_after(time), progress).shrink();

        let mut schedule = schedule_of(&shrunk.candidate);
        if schedule.traces_lines && schedule.stalls().is_empty() {
            schedule = self.without_tracer(input).unwrap_or(schedule);
        }
        let observation =
            Observation { traces: true, describes_threads: true, ..Observation::default() };
        let explained = self.repeat(&schedule, &observation, input)?;
        Some(Race { schedule, is_done: shrunk.is_done, lines: describe(explained) })
    }

    /// Records the run of a schedule for a debugger. Returns `None` if it does not have this failure.
    pub(crate) fn record(&self, schedule: &Schedule, input: &RecordedInput) -> Option<RecordedRun> {
        let observation = Observation { traces: true, is_recorded: true, ..Observation::default() };
        self.repeat(schedule, &observation, input)?.recorded
    }

    /// Returns a schedule that has this failure without a stall and without a tracer, which shifts the order of threads.
    fn without_tracer(&self, input: &RecordedInput) -> Option<Schedule> {
        let Output { seed, date, .. } = self.run.output;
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
    ) -> Option<Run> {
        let mut summary = Summary::new(self.program.runner.clone());
        let mut read = |event| {
            summary.read(&event);
            Ok(())
        };
        let run = self.program.job.run(schedule, observation, input.open(), &mut read).ok()?;
        self.identity.covers(&summary.identity(&run.output.ending)).then_some(run)
    }
}

/// Returns the moment after some real time. An instant cannot hold every duration.
pub(crate) fn deadline_after(time: Duration) -> Instant {
    const TEN_YEARS: Duration = Duration::from_secs(10 * 365 * 86_400);
    Instant::now() + time.min(TEN_YEARS)
}

/// Lists each stall with what has run meanwhile, or else the last switch at each place.
pub(crate) fn describe(run: Run) -> Vec<String> {
    let mut stalls: Vec<(u32, Vec<String>)> = Vec::new();
    let mut switches = Vec::new();
    for note in run.notes {
        match note.kind {
            NoteKind::Stall(thread) => stalls.push((thread, vec![note.text])),
            NoteKind::Meanwhile(thread) => {
                if let Some((_, lines)) = stalls.iter_mut().rfind(|(stalled, _)| *stalled == thread)
                {
                    lines.push(format!("     {}", note.text));
                }
            }
            NoteKind::Switch(place) => {
                switches.retain(|(earlier, _)| *earlier != place);
                switches.push((place, format!("  {}", note.text)));
            }
        }
    }

    let older = switches.len().saturating_sub(MAX_DESCRIBED_SWITCHES);
    let mut lines: Vec<_> = switches.into_iter().skip(older).map(|(_, line)| line).collect();
    let stalls = merge_repetitions(stalls.into_iter().map(|(_, lines)| lines));
    let earlier = stalls.len().saturating_sub(MAX_DESCRIBED_STALLS);
    lines.extend((earlier > 0).then(heading_of_last_stalls));
    lines.extend(stalls.into_iter().skip(earlier).flatten());

    lines.extend((!run.threads.is_empty()).then(|| "  In the end:".into()));
    lines.extend(run.threads.iter().map(|line| format!("  {line}")));
    lines
}

fn heading_of_last_stalls() -> String {
    format!("  (the last {MAX_DESCRIBED_STALLS} follow)")
}

/// Returns whether a line of a description is true only while its stalls are in their order.
pub(crate) fn is_heading_of_last_stalls(line: &str) -> bool {
    line == heading_of_last_stalls()
}

/// Numbers the descriptions of stalls, and merges those of one thread at one place. The longest has the most of the race.
fn merge_repetitions(stalls: impl Iterator<Item = Vec<String>>) -> Vec<Vec<String>> {
    let mut merged: Vec<(Vec<String>, usize)> = Vec::new();
    for lines in stalls {
        let Some((known, times)) = merged.iter_mut().find(|(known, _)| known[0] == lines[0]) else {
            merged.push((lines, 1));
            continue;
        };
        *times += 1;
        if lines.len() >= known.len() {
            *known = lines;
        }
    }

    let numbered = merged.into_iter().zip(1..).map(|((mut lines, times), number)| {
        let times = if times > 1 { format!(" ({times} times)") } else { String::new() };
        lines[0] = format!("  {number}. {}{times}", lines[0]);
        lines
    });
    numbered.collect()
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
