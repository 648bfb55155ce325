//! The shrinking of a failing run to the stalls that it needs.
//!
//! The stalls that follow the failure go first, because a test runner goes on to its other tests.
//!
//! A stall at every pass of one place is tried next. It names no thread and no pass, so it can stand for a list of which no part can be
//! removed, because each stall keeps the counts of the next.
//!
//! Otherwise delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002) removes most. What it leaves often only
//! adds to the length of another stall, or keeps the count of its passes. So smaller lists are then tried in variants.
//!
//! Several candidates run at once, and the first in their order that fails is adopted. So the result does not depend on their number.

use std::time::Instant;

use harness::interrupt;
use sim_linux::supervision::stall::{Occurrence, Place, Stall};

use crate::pool;

const MAX_RUNS: usize = 600;
/// The lengths of the stalls of a variant, in microseconds. Each outlasts all that follow.
const LENGTHS_US: [u64; 4] = [256_000, 64_000, 16_000, 4_000];
/// The number of further seeds that a variant gets. They decide which thread runs while another stalls.
const OTHER_SEEDS: u64 = 2;
/// The number of the last places that are tried at every pass. A failure usually follows its race closely.
const LAST_PLACES: usize = 8;
/// The least length of such a stall. The others' work in the window may include a few round trips.
const MIN_REPEATED_US: u64 = 2_000;
/// The number of its first and of its last passes that are then tried alone. One pass shows the race more clearly.
const OUTER_PASSES: usize = 6;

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
        if self.best.stalls.is_empty() || self.adopt_first([self.with_stalls(Vec::new())]).is_some()
        {
            return self.finish();
        }

        self.remove_tail();
        let all = self.best.stalls.clone();
        if !self.try_every_pass(&[]) {
            self.remove_head();
            self.remove_chunks();
            if !self.try_every_pass(&last_places(&all)) {
                self.shrink_by_variants(&all);
            }
        }
        self.finish()
    }

    /// Like [`shrink`](Self::shrink), but each stall stays one of a single pass, so that their total length is known.
    pub(crate) fn shrink_single_passes(mut self) -> Shrunk {
        let all = self.best.stalls.clone();
        self.remove_chunks();
        self.shrink_by_variants(&all);
        self.finish()
    }

    fn finish(self) -> Shrunk {
        Shrunk { candidate: self.best, is_done: !self.is_cut_short }
    }

    fn shrink_by_variants(&mut self, all: &[Stall]) {
        while self.best.stalls.len() > 1 && self.try_variants(all) {
            self.remove_chunks();
        }
    }

    /// Bisects for the shortest prefix of a long list. A prefix repeats the run up to its end, so the outcome is nearly monotonic.
    fn remove_tail(&mut self) {
        let mut too_few = 0;
        while self.best.stalls.len() > LAST_PLACES.max(too_few + 1) && !self.is_cut_short {
            let middle = (too_few + self.best.stalls.len()) / 2;
            if self.adopt_first([self.with_stalls(self.best.stalls[..middle].to_vec())]).is_none() {
                too_few = middle;
            }
        }
    }

    /// Tries the last stall of a long list alone, then the last two, and so on by doubling.
    fn remove_head(&mut self) {
        let Candidate { seed, stalls } = self.best.clone();
        if stalls.len() > LAST_PLACES {
            let lengths = (0..stalls.len().ilog2()).map(|doublings| 1 << doublings);
            let suffixes = lengths.map(|length| stalls[stalls.len() - length..].to_vec());
            self.adopt_first(suffixes.map(|stalls| Candidate { seed, stalls }));
        }
    }

    /// Tries each of the last places alone, at every pass, unless it is among `tried`. Returns whether one has the failure.
    fn try_every_pass(&mut self, tried: &[Stall]) -> bool {
        if self.best.stalls.len() < 2 {
            return false;
        }

        let mut places = last_places(&self.best.stalls);
        places.retain(|stall| tried.iter().all(|other| other.place != stall.place));
        let seed = self.best.seed;
        let alone = |stall: &Stall| Candidate { seed, stalls: vec![stall.clone()] };
        let Some(position) = self.adopt_first(places.iter().map(alone)) else { return false };

        let passes = self.best.stalls.clone();
        let is_outer =
            |index: &usize| *index < OUTER_PASSES || passes.len() - index <= OUTER_PASSES;

        // One pass may have to outlast the work that the others did during all of them.
        let length_us = passes.iter().map(|stall| stall.length_us).sum::<u64>().min(LENGTHS_US[0]);
        let outer = (0..passes.len()).filter(is_outer);
        let outer = outer.map(|index| alone(&Stall { length_us, ..passes[index].clone() }));
        if passes.len() > 1 && self.adopt_first(outer).is_none() {
            self.best = alone(&places[position]);
        }
        true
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
            let results = pool::map(&batch, self.jobs, |(_, candidate)| {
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

/// Returns a stall at every pass for each of the last places of some stalls. Those of calls and of generated code are shared by all code.
fn last_places(stalls: &[Stall]) -> Vec<Stall> {
    let mut places: Vec<Stall> = Vec::new();
    for Stall { place, length_us, .. } in stalls.iter().rev() {
        let is_specific = matches!(place, Place::Instruction { .. } | Place::Line { .. });
        let length_us = MIN_REPEATED_US.max(*length_us);
        if let Some(known) = places.iter_mut().find(|known| known.place == *place) {
            known.length_us = known.length_us.max(length_us);
        } else if is_specific && places.len() < LAST_PLACES {
            let place = place.clone();
            places.push(Stall {
                thread: None,
                place,
                after_calls: 0,
                pass: Occurrence::Every,
                length_us,
            });
        }
    }
    places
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
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Duration,
    };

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

    /// Shrinks a stall at each of 40 passes of ten lines, for a failure that needs some passes of line 5.
    fn shrink_lines(needed: &[u64]) -> Vec<String> {
        let line = |number, pass| format!("file=a.py line={number} pass={pass} us=100");
        let stall = |number: u64, pass: u64| line(number, pass).parse::<Stall>().unwrap();
        let trial = |candidate: &Candidate| {
            let strikes = |pass: &u64| {
                let is_due =
                    |own: &Stall| own.place == stall(5, 1).place && own.pass.includes(*pass);
                candidate.stalls.iter().any(is_due)
            };
            let struck = (1..=40).filter(strikes).map(|pass| stall(5, pass));
            needed.iter().all(strikes).then(|| struck.collect())
        };

        let stalls = (1..=40).flat_map(|pass| (1..=10).map(move |number| stall(number, pass)));
        let failed = Candidate { seed: 0, stalls: stalls.collect() };
        let deadline = Instant::now() + Duration::from_secs(3_600);
        let shrunk = Shrinker::new(failed, &trial, 1, deadline, &mut |_| {}).shrink();
        shrunk.candidate.stalls.iter().map(Stall::to_string).collect()
    }

    #[test]
    fn shrinking_replaces_many_passes_of_one_place_by_every_pass() {
        assert_eq!(shrink_lines(&[2, 9, 17]), ["file=a.py line=5 pass=every us=2000"]);
        assert_eq!(shrink_lines(&[2]), ["file=a.py line=5 pass=2 us=100"]);
    }

    #[test]
    fn shrinking_takes_few_runs_for_an_early_failure_in_a_long_list() {
        let runs = AtomicUsize::new(0);
        let trial = |candidate: &Candidate| {
            runs.fetch_add(1, Ordering::Relaxed);
            let is_needed = |stall: &Stall| stall.pass == Occurrence::Nth(150);
            candidate.stalls.iter().any(is_needed).then(|| candidate.stalls.clone())
        };
        let failed = Candidate { seed: 0, stalls: stalls(1_000) };
        let deadline = Instant::now() + Duration::from_secs(3_600);

        let shrunk = Shrinker::new(failed, &trial, 1, deadline, &mut |_| {}).shrink();
        assert_eq!(shrunk.candidate.stalls, stalls(150)[149..]);
        assert!(runs.into_inner() <= 12);
    }

    #[test]
    fn shrinking_that_reaches_its_limit_of_runs_is_not_done() {
        assert!(!shrink(200, 2, |pass| pass % 2 == 0).is_done);
    }
}
