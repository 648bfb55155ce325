//! The shrinking of a failing run to the stalls that it needs.
//!
//! Delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002) removes most. What it leaves often only
//! adds to the length of another stall, or keeps the count of its passes. So smaller lists are then tried in variants.
//!
//! Several candidates run at once, and the first in their order that fails is adopted. So the result does not depend on their number.

use std::time::Instant;

use harness::interrupt;

use super::parallel;
use crate::supervision::stall::{Place, Stall};

const MAX_RUNS: usize = 600;
/// The lengths of the stalls of a variant, in microseconds. Each outlasts all that follow.
const LENGTHS_US: [u64; 4] = [256_000, 64_000, 16_000, 4_000];
/// The number of further seeds that a variant gets. They decide which thread runs while another stalls.
const OTHER_SEEDS: u64 = 2;

/// A seed of the order of threads, with a list of stalls.
#[derive(Clone)]
pub(crate) struct Candidate {
    pub(crate) seed: u64,
    pub(crate) stalls: Vec<Stall>,
}

/// Runs a candidate. If it has the failure that is being shrunk, returns the stalls that have struck.
pub(crate) type Trial<'a> = &'a (dyn Fn(&Candidate) -> Option<Vec<Stall>> + Sync);

pub(crate) struct Shrinker<'a> {
    trial: Trial<'a>,
    /// It gets the number of stalls that are left, before each batch of runs.
    progress: &'a mut dyn FnMut(usize),
    jobs: usize,
    deadline: Instant,
    best: Candidate,
    runs: usize,
    /// Whether a limit has kept a candidate from its run.
    is_cut_short: bool,
}

pub(crate) struct Shrunk {
    pub(crate) candidate: Candidate,
    pub(crate) is_done: bool,
}

impl<'a> Shrinker<'a> {
    pub(crate) fn new(
        failed: Candidate,
        trial: Trial<'a>,
        jobs: usize,
        deadline: Instant,
        progress: &'a mut dyn FnMut(usize),
    ) -> Self {
        Self { trial, progress, jobs, deadline, best: failed, runs: 0, is_cut_short: false }
    }

    pub(crate) fn shrink(mut self) -> Shrunk {
        let all = self.best.stalls.clone();
        if !all.is_empty() && self.adopt_first([self.with_stalls(Vec::new())]).is_none() {
            self.remove_chunks();
            while self.best.stalls.len() > 1 && self.try_variants(&all) {
                self.remove_chunks();
            }
        }
        Shrunk { candidate: self.best, is_done: !self.is_cut_short }
    }

    fn with_stalls(&self, stalls: Vec<Stall>) -> Candidate {
        Candidate { seed: self.best.seed, stalls }
    }

    /// Returns the stalls that have struck, if a candidate has the failure because of them.
    fn check(trial: Trial<'_>, candidate: &Candidate, best_seed: u64) -> Option<Vec<Stall>> {
        let struck = trial(candidate)?;

        // A seed that fails by itself would leave no stall that shows the race.
        let without_stalls = Candidate { seed: candidate.seed, stalls: Vec::new() };
        (candidate.seed == best_seed || trial(&without_stalls).is_none()).then_some(struck)
    }

    /// Adopts the first candidate that has the failure, and returns its position.
    fn adopt_first(&mut self, candidates: impl IntoIterator<Item = Candidate>) -> Option<usize> {
        let mut candidates = candidates.into_iter().enumerate().peekable();
        while candidates.peek().is_some() {
            if self.runs >= MAX_RUNS || Instant::now() >= self.deadline || self.is_cut_short {
                self.is_cut_short = true;
                return None;
            }
            (self.progress)(self.best.stalls.len());

            let batch =
                Vec::from_iter(candidates.by_ref().take(self.jobs.min(MAX_RUNS - self.runs)));
            let trial = self.trial;
            let best_seed = self.best.seed;
            let results = parallel::map(&batch, self.jobs, |(_, candidate)| {
                Self::check(trial, candidate, best_seed)
            });

            // A signal may also have reached the programs.
            if interrupt::received().is_some() {
                self.is_cut_short = true;
                return None;
            }
            for ((position, candidate), result) in batch.into_iter().zip(results) {
                self.runs += 1;
                if let Some(stalls) = result {
                    self.best = Candidate { seed: candidate.seed, stalls };
                    return Some(position);
                }
            }
        }
        None
    }

    /// Removes ever shorter runs of stalls. The last go first, because they change the counts of no other.
    fn remove_chunks(&mut self) {
        let mut length = self.best.stalls.len();
        while length > 1 {
            length = length.div_ceil(2);

            let mut end = self.best.stalls.len();
            while end > 0 && self.best.stalls.len() > length.min(end) {
                let best = self.best.clone();
                let without_chunk = |end: usize| {
                    let rest = [&best.stalls[..end.saturating_sub(length)], &best.stalls[end..]];
                    Candidate { seed: best.seed, stalls: rest.concat() }
                };
                let ends = (1..=end).rev().step_by(length);
                let Some(position) = self.adopt_first(ends.map(without_chunk)) else { break };
                end = end.saturating_sub((position + 1) * length).min(self.best.stalls.len());
            }
        }
    }

    /// Tries each stall alone, and then the list without each. Returns whether one of them has the failure.
    fn try_variants(&mut self, all: &[Stall]) -> bool {
        let Candidate { seed, stalls: best } = self.best.clone();
        let alone = best.iter().rev().map(|stall| vec![stall.clone()]);
        let without = |index: usize| [&best[..index], &best[index + 1..]].concat();
        let subsets = alone.clone().chain((0..best.len()).filter(|_| best.len() > 2).map(without));

        // Stalls that only add up to a delay are no more than one of their total length.
        let total_us: u64 = best.iter().map(|stall| stall.length_us).sum();
        let merged = alone.filter(|_| total_us > LENGTHS_US[0]).map(|mut stalls| {
            stalls[0].length_us = total_us;
            Candidate { seed, stalls }
        });

        // Each kind of variant is tried on all subsets before the next, which helps less often.
        let kinds: [fn(Vec<Stall>) -> Vec<Stall>; 3] =
            [falling, rising, |stalls| falling(unbound(stalls))];
        let seeds = (0..=OTHER_SEEDS).map(|offset| seed.wrapping_add(offset));
        let variants =
            seeds.flat_map(|seed| kinds.map(|kind| (seed, kind))).flat_map(|(seed, kind)| {
                subsets.clone().map(move |subset| Candidate { seed, stalls: kind(subset) })
            });

        let removed = all.iter().rev().filter(|stall| best.len() > 2 && !best.contains(stall));
        let removed = removed.map(|stall| Candidate { seed, stalls: falling(vec![stall.clone()]) });
        self.adopt_first(merged.chain(variants).chain(removed)).is_some()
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn stalls(count: u64) -> Vec<Stall> {
        (1..=count).map(|pass| format!("call=read pass={pass} us=100").parse().unwrap()).collect()
    }

    fn shrink(count: u64, jobs: usize, needed: impl Fn(u64) -> bool + Sync) -> Shrunk {
        let trial = |candidate: &Candidate| {
            let has = |pass| candidate.stalls.iter().any(|stall| stall.pass.last() == pass);
            (1..=count).filter(|pass| needed(*pass)).all(has).then(|| candidate.stalls.clone())
        };
        let failed = Candidate { seed: 0, stalls: stalls(count) };
        let deadline = Instant::now() + Duration::from_secs(3_600);
        Shrinker::new(failed, &trial, jobs, deadline, &mut |_| {}).shrink()
    }

    #[test]
    fn shrinking_keeps_the_needed_stalls_with_any_number_of_jobs() {
        for jobs in [1, 2, 7] {
            let shrunk = shrink(50, jobs, |pass| [3, 31].contains(&pass));
            let passes =
                Vec::from_iter(shrunk.candidate.stalls.iter().map(|stall| stall.pass.last()));

            assert_eq!(passes, [3, 31]);
            assert!(shrunk.is_done);
        }
    }

    #[test]
    fn shrinking_that_reaches_its_limit_of_runs_is_not_done() {
        assert!(!shrink(200, 2, |pass| pass % 2 == 0).is_done);
    }
}
