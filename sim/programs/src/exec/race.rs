//! The stalls that the failure of a seed needs, and their description.

use std::time::{Duration, Instant};

use harness::low_level::text::count;

use super::{
    input::RecordedInput,
    job::{Observation, Run},
    schedule::Schedule,
    search::Failure,
    shrink::{Candidate, Shrinker},
    summary::Summary,
};
use crate::supervision::stall::NoteKind;

/// The number of stalls that a report describes, and that of switches if there is none.
const MAX_DESCRIBED_STALLS: usize = 6;
const MAX_DESCRIBED_SWITCHES: usize = 10;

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

        let schedule = schedule_of(&shrunk.candidate);
        let observation =
            Observation { traces: true, describes_threads: true, ..Observation::default() };
        let explained = self.repeat(&schedule, &observation, input)?;
        Some(Race { schedule, is_done: shrunk.is_done, lines: describe(explained) })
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
            NoteKind::Stall(thread) => {
                stalls.push((thread, vec![format!("  {}. {}", stalls.len() + 1, note.text)]))
            }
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
    let earlier = stalls.len().saturating_sub(MAX_DESCRIBED_STALLS);
    lines.extend((earlier > 0).then(|| format!("  (the last {MAX_DESCRIBED_STALLS} follow)")));
    lines.extend(stalls.into_iter().skip(earlier).flat_map(|(_, lines)| lines));

    lines.extend((!run.threads.is_empty()).then(|| "  In the end:".into()));
    lines.extend(run.threads.iter().map(|line| format!("  {line}")));
    lines
}

impl Race {
    /// Returns the sentence that precedes its lines.
    pub(crate) fn summary(&self) -> String {
        let stalls = self.schedule.stalls().len();
        match stalls {
            0 if self.lines.is_empty() => "the failure needs no stall".into(),
            0 => "the failure needs no stall, only the seed's order of threads:".into(),
            _ if self.is_done => format!("the failure needs {}:", count(stalls, "stall")),
            _ => format!(
                "the failure needs {}, or fewer with more time to shrink:",
                count(stalls, "stall")
            ),
        }
    }
}
