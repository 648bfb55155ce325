//! Hunts: searches that run fresh scenarios until one fails, and count the events that they cover.
//!
//! Scenarios run in batches, so a search is deterministic for any number of jobs.

use std::{
    collections::BTreeSet,
    marker::PhantomData,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use super::sweep::{caught, thread_cpu};
use crate::{
    check::violation::Violation,
    interface::system::ScenarioOf,
    record::tally::Tally,
    run::{Verdict, property::HasProperties},
    util::random::Random,
};

/// The number of scenarios that are generated together.
const BATCH: usize = 64;

/// The parameters of a search.
#[derive(Clone, Copy, Debug)]
pub struct Hunt {
    /// The seed, which determines the entire search.
    pub seed: u64,
    /// The maximum number of scenarios to run.
    pub runs: u64,
    /// The number of scenarios to run in parallel.
    pub jobs: usize,
}

/// The result of a search.
pub struct HuntResult<S> {
    /// The number of scenarios run.
    pub runs: u64,
    /// The first failing scenario, its 1-based run number, and its violation.
    pub failed: Option<(S, u64, Violation)>,
    /// The coverage.
    pub kept: Corpus<S>,
    /// The CPU time spent generating, running and checking scenarios.
    pub cpu: Duration,
}

/// The coverage of a search: the counters that its runs have hit.
#[derive(Debug)]
pub struct Corpus<S> {
    seen: BTreeSet<String>,
    scenario: PhantomData<S>,
}

impl<S> Default for Corpus<S> {
    fn default() -> Self {
        Self { seen: BTreeSet::new(), scenario: PhantomData }
    }
}

impl<S: Clone> Corpus<S> {
    /// Returns the number of distinct counters hit.
    pub fn len(&self) -> usize {
        self.seen.len()
    }

    /// Returns whether no counter has been hit.
    pub fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }
}

/// Searches until a scenario fails or the budget of runs is spent. `fresh` generates the scenario of a seed. `progress`
/// receives the number of runs so far and the number of distinct counters hit.
pub fn hunt<S: HasProperties>(
    config: Hunt,
    fresh: impl Fn(u64) -> ScenarioOf<S>,
    run: impl Fn(&ScenarioOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(u64, usize),
) -> HuntResult<ScenarioOf<S>>
where
    ScenarioOf<S>: Sync + Send,
{
    let mut random = Random::new(config.seed, "hunt");
    let before = thread_cpu();
    let mut total =
        HuntResult { runs: 0, failed: None, kept: Corpus::default(), cpu: Duration::ZERO };

    while total.runs < config.runs && total.failed.is_none() {
        let remaining = usize::try_from(config.runs - total.runs).unwrap_or(BATCH);
        let batch: Vec<_> =
            (0..BATCH.min(remaining)).map(|_| fresh(random.random_range(0..u64::MAX))).collect();
        let results = run_all(&batch, config.jobs, &run);

        // How many runs follow a failure depends on the number of jobs, so only their CPU time counts.
        for (scenario, result) in batch.into_iter().zip(results) {
            total.cpu += result.cpu;
            if total.failed.is_some() {
                continue;
            }
            total.runs += 1;
            total.kept.seen.extend(result.tally.names());
            total.failed = result.violation.map(|violation| (scenario, total.runs, violation));
        }
        progress(total.runs, total.kept.seen.len());
    }

    total.cpu += thread_cpu().saturating_sub(before);
    total
}

/// The parts of a verdict that the search needs.
struct RunResult {
    violation: Option<Violation>,
    tally: Tally,
    cpu: Duration,
}

/// Runs scenarios in parallel, each on a fresh thread. No scenario starts after one has failed, so the results are
/// those of a prefix of `all`, in its order.
fn run_all<S: HasProperties, I: Sync>(
    all: &[I],
    jobs: usize,
    run: &(impl Fn(&I, bool) -> Verdict<S> + Sync),
) -> Vec<RunResult> {
    let run_one = |scenario: &I| -> RunResult {
        let before = thread_cpu();
        let Verdict { violation, tally, cpu_beside, .. } = caught(|| run(scenario, false));
        RunResult { violation, tally, cpu: thread_cpu().saturating_sub(before) + cpu_beside }
    };

    let next = AtomicUsize::new(0);
    let work = || {
        let mut results = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(scenario) = all.get(index) else { return results };

            let result = std::thread::scope(|scope| scope.spawn(|| run_one(scenario)).join());
            let result = result.expect("a run's panic is a violation");
            if result.violation.is_some() {
                // Moving the shared index past the end stops every worker.
                next.fetch_max(all.len(), Ordering::Relaxed);
            }
            results.push((index, result));
        }
    };

    let mut results: Vec<(usize, RunResult)> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("workers do not panic"))
            .collect()
    });
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
