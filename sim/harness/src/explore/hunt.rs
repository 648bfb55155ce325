//! Coverage-guided search: keeps a corpus of short scenarios that hit many rare events, and mutates them.
//!
//! Bugs hide where several rare events coincide. The runs that hit the most rare events are long, and find fewer bugs
//! per unit of time, so the score is rarity relative to length. Every second scenario is freshly generated, to keep the
//! corpus diverse. Scenarios are generated and scored in batches, so a search is deterministic for any number of jobs.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use super::{
    breed::{Bred, breed},
    sweep::{caught, thread_cpu},
};
use crate::{
    check::{property::Judged, violation::Violation},
    record::tally::Tally,
    run::Verdict,
    system::ScenarioOf,
    util::random::Random,
};

/// The number of scenarios generated between updates of the corpus.
const BATCH: usize = 16;
/// The size of the corpus. A smaller one yields mutants that are too similar.
const CORPUS_SIZE: usize = 200;

/// The parameters of a coverage-guided search.
#[derive(Clone, Copy, Debug)]
pub struct Hunt {
    /// The seed, which determines the entire search.
    pub seed: u64,
    /// The maximum number of scenarios to run.
    pub runs: u64,
    /// The number of scenarios to run in parallel.
    pub jobs: usize,
}

/// The result of a coverage-guided search.
pub struct Hunted<S> {
    /// The number of scenarios run.
    pub runs: u64,
    /// The first failing scenario, its 1-based run number, and its violation.
    pub failed: Option<(S, u64, Violation)>,
    /// The coverage and the corpus.
    pub kept: Kept<S>,
    /// The CPU time spent generating, running and checking scenarios.
    pub cpu: Duration,
}

/// The corpus: the scenarios with the rarest coverage for their length, and the coverage so far.
#[derive(Debug)]
pub struct Kept<S> {
    /// The number of runs that hit each counter.
    seen: BTreeMap<String, u32>,
    runs: u32,
    /// The scenarios, ordered by score and then by run number.
    rarest: BTreeMap<(u64, u32), S>,
}

impl<S> Default for Kept<S> {
    fn default() -> Self {
        Self { seen: BTreeMap::new(), runs: 0, rarest: BTreeMap::new() }
    }
}

impl<S: Clone> Kept<S> {
    /// Returns the number of distinct counters hit.
    pub fn len(&self) -> usize {
        self.seen.len()
    }

    /// Returns whether no counter has been hit.
    pub fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }

    fn add(&mut self, scenario: &S, tally: &Tally, events: u64) {
        self.runs += 1;
        let mut bits = 0;
        for name in tally.names() {
            let seen = self.seen.entry(name).or_default();
            *seen += 1;
            bits += u64::from((self.runs / *seen).ilog2());
        }
        let score = ((bits * bits) << 32) / events.max(1);
        self.rarest.insert((score, self.runs), scenario.clone());
        if self.rarest.len() > CORPUS_SIZE {
            self.rarest.pop_first();
        }
    }

    /// Picks a random scenario from the corpus.
    fn pick(&self, random: &mut Random) -> Option<&S> {
        let index = random.random_range(0..self.rarest.len().max(1));
        self.rarest.values().nth(index)
    }
}

/// Searches until a scenario fails or the budget of runs is spent. `fresh` generates the scenario of a seed. `progress`
/// receives the number of runs so far and the number of distinct counters hit.
pub fn hunt<S: Judged + Bred>(
    config: Hunt,
    fresh: impl Fn(u64) -> ScenarioOf<S>,
    run: impl Fn(&ScenarioOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(u64, usize),
) -> Hunted<ScenarioOf<S>>
where
    ScenarioOf<S>: Sync + Send,
{
    let mut random = Random::new(config.seed, "hunt");
    let before = thread_cpu();
    let mut hunted = Hunted { runs: 0, failed: None, kept: Kept::default(), cpu: Duration::ZERO };
    while hunted.runs < config.runs && hunted.failed.is_none() {
        let remaining = usize::try_from(config.runs - hunted.runs).unwrap_or(BATCH);
        let batch: Vec<ScenarioOf<S>> = (0..BATCH.min(remaining))
            .map(|index| {
                let new = fresh(random.random_range(0..u64::MAX));
                match hunted.kept.pick(&mut random) {
                    Some(kept) if index % 2 == 1 => breed::<S>(kept, &new, &mut random),
                    _ => new,
                }
            })
            .collect();
        let result = run_all::<S>(&batch, config.jobs, &run);
        for (scenario, result) in batch.into_iter().zip(result) {
            hunted.cpu += result.cpu;
            if hunted.failed.is_some() {
                continue;
            }
            hunted.runs += 1;
            hunted.kept.add(&scenario, &result.tally, result.events);
            hunted.failed = result.violation.map(|violation| (scenario, hunted.runs, violation));
        }
        progress(hunted.runs, hunted.kept.len());
    }
    hunted.cpu += thread_cpu().saturating_sub(before);
    hunted
}

/// The parts of a verdict that the search needs.
struct RunResult {
    violation: Option<Violation>,
    tally: Tally,
    events: u64,
    cpu: Duration,
}

/// Runs scenarios in parallel, each on a fresh thread. No scenario starts after one has failed.
fn run_all<S: Judged>(
    all: &[ScenarioOf<S>],
    jobs: usize,
    run: &(impl Fn(&ScenarioOf<S>, bool) -> Verdict<S> + Sync),
) -> Vec<RunResult>
where
    ScenarioOf<S>: Sync,
{
    let next = AtomicUsize::new(0);
    let one = |scenario: &ScenarioOf<S>| -> RunResult {
        let before = thread_cpu();
        let Verdict { violation, tally, events, cpu_beside, .. } = caught(|| run(scenario, false));
        RunResult {
            violation,
            tally,
            events,
            cpu: thread_cpu().saturating_sub(before) + cpu_beside,
        }
    };
    let work = || {
        let mut done = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(scenario) = all.get(index) else { return done };
            let result = std::thread::scope(|scope| scope.spawn(|| one(scenario)).join());
            let result = result.expect("a run's panic is a violation");
            if result.violation.is_some() {
                next.fetch_max(all.len(), Ordering::Relaxed);
            }
            done.push((index, result));
        }
    };
    let mut result = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(work)).collect();
        let done =
            workers.into_iter().flat_map(|worker| worker.join().expect("workers do not panic"));
        done.collect::<Vec<(usize, RunResult)>>()
    });
    result.sort_by_key(|(index, _)| *index);
    result.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corpus_ranks_runs_by_rarity_relative_to_length() {
        let mut kept = Kept::default();
        for _ in 0..CORPUS_SIZE {
            kept.add(&"usual", &Tally::of_events(&["a"]), 10);
        }
        kept.add(&"long", &Tally::of_events(&["a", "b"]), 1_000);
        kept.add(&"rare", &Tally::of_events(&["a", "c"]), 10);
        kept.add(&"rarer", &Tally::of_events(&["a", "d", "e"]), 10);
        let best: Vec<&str> = kept.rarest.values().rev().take(4).copied().collect();
        assert_eq!(best, ["rarer", "rare", "long", "usual"]);
        assert_eq!((kept.len(), kept.rarest.len()), (5, CORPUS_SIZE));
    }

    #[test]
    fn corpus_picks_scenarios_uniformly() {
        let (mut kept, mut random) = (Kept::default(), Random::new(1, "hunt"));
        assert_eq!(kept.pick(&mut random), None);
        ["one", "other"].iter().for_each(|one| kept.add(one, &Tally::of_events(&["a"]), 1));
        let others = (0..1_000).filter(|_| kept.pick(&mut random) == Some(&"other")).count();
        assert!((400..600).contains(&others), "expected about half, got {others} of 1000");
    }
}
