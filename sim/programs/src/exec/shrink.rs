//! The shrinking of a failing run to the stalls that it needs.
//!
//! Delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002) removes most. What it leaves often only
//! adds to the length of another stall, or keeps the count of its passes. So smaller lists are then tried in variants.

use std::time::{Duration, Instant};

use harness::{interrupt, low_level::text::count};

use super::{
    job::{Job, Observation, Run},
    outcome::Ending,
    schedule::Schedule,
};
use crate::supervision::{
    Input,
    stall::{NoteKind, Place, Stall},
};

const MAX_RUNS: usize = 600;
/// The lengths of the stalls of a variant, in microseconds. Each outlasts all that follow.
const LENGTHS_US: [u64; 4] = [256_000, 64_000, 16_000, 4_000];
/// The number of further seeds that a variant gets. They decide which thread runs while another stalls.
const OTHER_SEEDS: u64 = 2;
/// The number of stalls that a report describes, and that of switches if there is none.
const MAX_DESCRIBED_STALLS: usize = 6;
const MAX_DESCRIBED_SWITCHES: usize = 10;

/// A failure, with the stalls that it needs.
pub(crate) struct Race {
    pub(crate) schedule: Schedule,
    /// Whether shrinking has ended before its time.
    pub(crate) is_done: bool,
    /// The lines that describe the stalls, and then the threads if they wait forever.
    pub(crate) lines: Vec<String>,
}

pub(crate) struct Shrinker<'a> {
    job: &'a Job,
    input: &'a dyn Fn() -> Input,
    /// It gets the number of stalls that are left, before each run.
    progress: &'a mut dyn FnMut(usize),
    ending: Ending,
    best: Schedule,
    runs: usize,
    started: Instant,
    time: Duration,
}

impl<'a> Shrinker<'a> {
    pub(crate) fn new(
        job: &'a Job,
        failed: &Run,
        time: Duration,
        input: &'a dyn Fn() -> Input,
        progress: &'a mut dyn FnMut(usize),
    ) -> Self {
        Self {
            job,
            input,
            progress,
            ending: failed.output.ending.clone(),
            best: Schedule::listed(failed.output.seed, failed.output.date, failed.stalls.clone()),
            runs: 0,
            started: Instant::now(),
            time,
        }
    }

    /// Returns `None` if a list of stalls does not repeat the failure.
    pub(crate) fn shrink(mut self) -> Option<Race> {
        let all = self.best.stalls().to_vec();
        if !all.is_empty() && !self.try_stalls(Vec::new()) {
            self.remove_chunks();
            while self.best.stalls().len() > 1 && self.try_variants(&all) {
                self.remove_chunks();
            }
        }

        let observation =
            Observation { traces: true, describes_threads: true, ..Observation::default() };
        let explained = self.run(&self.best, &observation)?;
        Some(Race { is_done: self.has_time(), lines: describe(explained), schedule: self.best })
    }

    fn has_time(&self) -> bool {
        self.started.elapsed() < self.time && interrupt::received().is_none()
    }

    fn is_exhausted(&self) -> bool {
        !self.has_time() || self.runs >= MAX_RUNS
    }

    /// Returns the run of a schedule, if it has the failure.
    fn run(&self, schedule: &Schedule, observation: &Observation) -> Option<Run> {
        let run = self.job.run(schedule, observation, (self.input)(), &mut |_| Ok(())).ok()?;
        (run.output.ending == self.ending).then_some(run)
    }

    /// Returns the stalls that have struck in a run, if it has the failure and the budget allows it.
    fn fails(&mut self, seed: u64, stalls: Vec<Stall>) -> Option<Vec<Stall>> {
        if self.is_exhausted() {
            return None;
        }
        self.runs += 1;
        (self.progress)(self.best.stalls().len());
        let run =
            self.run(&Schedule::listed(seed, self.best.date, stalls), &Observation::default());

        // A signal may also have reached the program.
        run.filter(|_| interrupt::received().is_none()).map(|run| run.stalls)
    }

    fn try_stalls(&mut self, stalls: Vec<Stall>) -> bool {
        self.try_schedule(self.best.seed, stalls)
    }

    /// Adopts a schedule that has the failure.
    fn try_schedule(&mut self, seed: u64, stalls: Vec<Stall>) -> bool {
        let Some(struck) = self.fails(seed, stalls) else { return false };

        // A seed that fails by itself would leave no stall that shows the race.
        if seed != self.best.seed
            && (self.fails(seed, Vec::new()).is_some() || interrupt::received().is_some())
        {
            return false;
        }
        self.best = Schedule::listed(seed, self.best.date, struck);
        true
    }

    /// Removes ever shorter runs of stalls. The last go first, because they change the counts of no other.
    fn remove_chunks(&mut self) {
        let mut length = self.best.stalls().len();
        while length > 1 {
            length = length.div_ceil(2);

            let mut end = self.best.stalls().len();
            while end > 0 {
                let start = end.saturating_sub(length);
                let mut rest = self.best.stalls().to_vec();
                rest.drain(start..end);
                if !rest.is_empty() {
                    self.try_stalls(rest);
                }
                end = start.min(self.best.stalls().len());
            }
        }
    }

    /// Tries each stall alone, and then the list without each. Returns whether one of them has the failure.
    fn try_variants(&mut self, all: &[Stall]) -> bool {
        let best = self.best.stalls().to_vec();
        let mut subsets: Vec<_> = best.iter().rev().map(|stall| vec![stall.clone()]).collect();
        for index in (0..best.len()).filter(|_| best.len() > 2) {
            subsets.push([&best[..index], &best[index + 1..]].concat());
        }

        // Each kind of variant is tried on all subsets before the next, which helps less often.
        let seed = self.best.seed;
        let seeds = (0..=OTHER_SEEDS).map(|offset| seed.wrapping_add(offset));
        let kinds: [fn(Vec<Stall>) -> Vec<Stall>; 3] =
            [falling, rising, |stalls| falling(unbound(stalls))];
        for seed in seeds {
            for kind in kinds {
                if subsets.iter().any(|subset| self.try_schedule(seed, kind(subset.clone()))) {
                    return true;
                }
            }
        }

        let mut removed = all.iter().rev().filter(|stall| !best.contains(stall));
        best.len() > 2 && removed.any(|stall| self.try_stalls(falling(vec![stall.clone()])))
    }
}

/// Makes each stall outlast those that follow it.
fn falling(mut stalls: Vec<Stall>) -> Vec<Stall> {
    let unused = LENGTHS_US.len().saturating_sub(stalls.len()).min(1);
    for (stall, length_us) in stalls.iter_mut().zip(&LENGTHS_US[unused..]) {
        stall.length_us = *length_us;
    }
    stalls
}

/// Makes each stall outlast those that precede it. A single one gets the greatest length.
fn rising(mut stalls: Vec<Stall>) -> Vec<Stall> {
    for (stall, length_us) in stalls.iter_mut().rev().zip(LENGTHS_US) {
        stall.length_us = length_us;
    }
    stalls
}

/// Lets each stall at an instruction strike the first thread to reach it. A runtime's threads trade their tasks.
fn unbound(mut stalls: Vec<Stall>) -> Vec<Stall> {
    for stall in stalls.iter_mut().filter(|stall| matches!(stall.place, Place::Instruction { .. }))
    {
        stall.thread = None;
        stall.after_calls = 0;
    }
    stalls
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
