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
const KEPT: usize = 200;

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
        let rare = ((bits * bits) << 32) / events.max(1);
        self.rarest.insert((rare, self.runs), scenario.clone());
        if self.rarest.len() > KEPT {
            self.rarest.pop_first();
        }
    }

    /// Picks a random scenario from the corpus.
    fn pick(&self, random: &mut Random) -> Option<&S> {
        let place = random.random_range(0..self.rarest.len().max(1));
        self.rarest.values().nth(place)
    }
}

/// Searches until a scenario fails or the budget of runs is spent. `fresh` generates the scenario of a seed. `progress`
/// receives the number of runs so far and the number of distinct counters hit.
pub fn hunt<S: Judged + Bred>(
    what: Hunt,
    fresh: impl Fn(u64) -> ScenarioOf<S>,
    run: impl Fn(&ScenarioOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(u64, usize),
) -> Hunted<ScenarioOf<S>>
where
    ScenarioOf<S>: Sync + Send,
{
    let mut random = Random::new(what.seed, "hunt");
    let before = thread_cpu();
    let mut hunted = Hunted { runs: 0, failed: None, kept: Kept::default(), cpu: Duration::ZERO };
    while hunted.runs < what.runs && hunted.failed.is_none() {
        let left = usize::try_from(what.runs - hunted.runs).unwrap_or(BATCH);
        let some: Vec<ScenarioOf<S>> = (0..BATCH.min(left))
            .map(|place| {
                let new = fresh(random.random_range(0..u64::MAX));
                match hunted.kept.pick(&mut random) {
                    Some(kept) if place % 2 == 1 => breed::<S>(kept, &new, &mut random),
                    _ => new,
                }
            })
            .collect();
        let came = run_all::<S>(&some, what.jobs, &run);
        for (scenario, came) in some.into_iter().zip(came) {
            hunted.cpu += came.cpu;
            if hunted.failed.is_some() {
                continue;
            }
            hunted.runs += 1;
            hunted.kept.add(&scenario, &came.tally, came.events);
            hunted.failed = came.violation.map(|violation| (scenario, hunted.runs, violation));
        }
        progress(hunted.runs, hunted.kept.len());
    }
    hunted.cpu += thread_cpu().saturating_sub(before);
    hunted
}

/// The parts of a verdict that the search needs.
struct Came {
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
) -> Vec<Came>
where
    ScenarioOf<S>: Sync,
{
    let next = AtomicUsize::new(0);
    let one = |scenario: &ScenarioOf<S>| -> Came {
        let before = thread_cpu();
        let Verdict { violation, tally, events, cpu_beside, .. } = caught(|| run(scenario, false));
        Came { violation, tally, events, cpu: thread_cpu().saturating_sub(before) + cpu_beside }
    };
    let work = || {
        let mut done = Vec::new();
        loop {
            let place = next.fetch_add(1, Ordering::Relaxed);
            let Some(scenario) = all.get(place) else { return done };
            let came = std::thread::scope(|scope| scope.spawn(|| one(scenario)).join());
            let came = came.expect("a run's panic is a violation");
            if came.violation.is_some() {
                next.fetch_max(all.len(), Ordering::Relaxed);
            }
            done.push((place, came));
        }
    };
    let mut came = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(work)).collect();
        let done =
            workers.into_iter().flat_map(|worker| worker.join().expect("workers do not panic"));
        done.collect::<Vec<(usize, Came)>>()
    });
    came.sort_by_key(|(place, _)| *place);
    came.into_iter().map(|(_, came)| came).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_kept_for_what_is_rare_in_it_and_for_its_length() {
        let mut kept = Kept::default();
        for _ in 0..KEPT {
            kept.add(&"usual", &Tally::of_events(&["a"]), 10);
        }
        kept.add(&"long", &Tally::of_events(&["a", "b"]), 1_000);
        kept.add(&"rare", &Tally::of_events(&["a", "c"]), 10);
        kept.add(&"rarer", &Tally::of_events(&["a", "d", "e"]), 10);
        let best: Vec<&str> = kept.rarest.values().rev().take(4).copied().collect();
        assert_eq!(best, ["rarer", "rare", "long", "usual"]);
        assert_eq!((kept.len(), kept.rarest.len()), (5, KEPT));
    }

    #[test]
    fn each_that_is_kept_is_picked() {
        let (mut kept, mut random) = (Kept::default(), Random::new(1, "hunt"));
        assert_eq!(kept.pick(&mut random), None);
        ["one", "other"].iter().for_each(|one| kept.add(one, &Tally::of_events(&["a"]), 1));
        let others = (0..1_000).filter(|_| kept.pick(&mut random) == Some(&"other")).count();
        assert!((400..600).contains(&others), "expected about half, got {others} of 1000");
    }
}
