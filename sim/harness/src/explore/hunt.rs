//! Guided search: scenarios that show much that is rare, and are short, are kept, and others are bred from these.
//!
//! A mistake hides where several rare things meet. Runs that show most of them are long, and cost so much that they find
//! less in the same time: so what counts is how rare a run is for its length. Every other scenario is a fresh one: what is
//! kept would become all alike. Scenarios are made and judged a batch at a time: the same hunt gives the same scenarios,
//! however many of them run at once.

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

/// So many scenarios are made before the next ones can learn from them.
const BATCH: usize = 16;
/// So many are kept. With fewer of them, what is bred is too much alike.
const KEPT: usize = 200;

/// What to hunt.
#[derive(Clone, Copy, Debug)]
pub struct Hunt {
    /// Decides all.
    pub seed: u64,
    /// So many scenarios are run.
    pub runs: u64,
    /// So many at a time.
    pub jobs: usize,
}

/// What a hunt came to.
pub struct Hunted<S> {
    /// How many scenarios were run.
    pub runs: u64,
    /// The first one that fails, which run it was, and what it violates.
    pub failed: Option<(S, u64, Violation)>,
    /// What was seen, and what others are bred from.
    pub kept: Kept<S>,
    /// CPU time of making, running and judging the scenarios.
    pub cpu: Duration,
}

/// What was counted, and the runs that showed most of what is rare, for their lengths.
#[derive(Debug)]
pub struct Kept<S> {
    /// In how many runs each thing was counted.
    seen: BTreeMap<String, u32>,
    runs: u32,
    /// By how rare they are, and then by their numbers.
    rarest: BTreeMap<(u64, u32), S>,
}

impl<S> Default for Kept<S> {
    fn default() -> Self {
        Self { seen: BTreeMap::new(), runs: 0, rarest: BTreeMap::new() }
    }
}

impl<S: Clone> Kept<S> {
    /// How many things were counted.
    pub fn len(&self) -> usize {
        self.seen.len()
    }

    /// Whether nothing was.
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

    /// One of them.
    fn pick(&self, random: &mut Random) -> Option<&S> {
        let place = random.random_range(0..self.rarest.len().max(1));
        self.rarest.values().nth(place)
    }
}

/// Hunts until something fails, or all was run. `fresh` makes the scenario of a seed. `progress` is told how many
/// scenarios were run, and how many things were seen.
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

/// What a run came to.
struct Came {
    violation: Option<Violation>,
    tally: Tally,
    events: u64,
    cpu: Duration,
}

/// Runs scenarios, several at a time, each on a fresh thread. None begins once one has failed.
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
        let done = workers.into_iter().flat_map(|worker| worker.join().expect("nobody panics"));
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
        assert!((400..600).contains(&others), "a half, and not {others} of 1000");
    }
}
