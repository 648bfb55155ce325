//! The state of shrinking. It runs a list of candidates, and keeps the first that shows the same failure.

use std::{
    collections::VecDeque,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use super::candidates::Shrinkable;
use crate::{
    check::violation::Violation,
    explore::sweep::caught,
    input::plan::Plan,
    interface::system::PlanOf,
    run::{EXIT, Verdict, property::HasProperties},
    util::{fresh_thread, interrupt, panics::panic_location},
    world::INVARIANT,
};

/// The number of leading words that distinguish one invariant violation from another.
const FIRST_WORDS: usize = 4;

/// The number of the latest candidates without the failure that slow shrinking remembers.
const MAX_PASSED: usize = 256;

/// The resource limits for shrinking.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// The time limit.
    pub time: Duration,
    /// The number of candidates to run in parallel.
    pub jobs: usize,
}

/// The result of shrinking.
#[derive(Clone, Debug)]
pub struct ShrinkResult<S> {
    /// The smallest failing scenario so far.
    pub scenario: S,
    /// The scenario's violation.
    pub violation: Violation,
    /// The number of scenarios run.
    pub runs: usize,
    /// Whether shrinking ran out of candidates, rather than out of time.
    pub is_done: bool,
}

/// The first failing scenario in a list of candidates.
struct Found<S> {
    index: usize,
    scenario: S,
    violation: Violation,
}

/// Returns the number of seeds to try a candidate with. Short scenarios are cheap to run, and a scripted or scheduled
/// one hardly depends on its seed.
fn seeds_to_try<C, A, W>(scenario: &Plan<C, A, W>) -> u64 {
    match scenario.operations.len() {
        _ if scenario.network.schedule.is_some() || !scenario.script.is_empty() => 1,
        0..=20 => 20,
        _ => 3,
    }
}

/// The best scenario so far, and the means to try others against it.
pub(super) struct Shrinker<'a, S: HasProperties, R, P> {
    /// Whether a candidate is within the fault budget. Any other is rejected without a run.
    pub(super) is_fair: fn(&PlanOf<S>) -> bool,
    pub(super) simpler_clusters: fn(&S::Setup, u32) -> Vec<S::Setup>,
    pub(super) run: &'a R,
    progress: &'a P,
    pub(super) best: ShrinkResult<PlanOf<S>>,
    deadline: Instant,
    pub(super) jobs: usize,
    /// The current limit on the number of seeds per candidate.
    pub(super) max_seeds: u64,
    pub(super) max_runs: usize,
    /// The candidates that have not shown the failure, if runs are too slow to repeat them.
    pub(super) passed: Option<Mutex<VecDeque<PlanOf<S>>>>,
}

impl<'a, S: HasProperties + Shrinkable, R, P> Shrinker<'a, S, R, P>
where
    PlanOf<S>: Sync + Send,
    R: Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    P: Fn(&ShrinkResult<PlanOf<S>>) + Sync,
{
    pub(super) fn new(
        scenario: &PlanOf<S>,
        violation: Violation,
        budget: Budget,
        run: &'a R,
        progress: &'a P,
    ) -> Self {
        Self {
            is_fair: |_| true,
            simpler_clusters: |_, _| Vec::new(),
            run,
            progress,
            best: ShrinkResult { scenario: scenario.clone(), violation, runs: 1, is_done: false },
            deadline: Instant::now() + budget.time,
            jobs: budget.jobs.max(1),
            max_seeds: u64::MAX,
            max_runs: usize::MAX,
            passed: None,
        }
    }

    /// Returns whether the time or the runs are used up, or a signal has interrupted the command.
    pub(super) fn is_exhausted(&self) -> bool {
        Instant::now() >= self.deadline
            || self.best.runs >= self.max_runs
            || interrupt::received().is_some()
    }

    /// Runs candidates in parallel. The first one that still violates the property becomes the best scenario; returns
    /// its index.
    pub(super) fn try_candidates(&mut self, scenarios: Vec<PlanOf<S>>) -> Option<usize> {
        let next = AtomicUsize::new(0);
        let runs = AtomicUsize::new(0);
        let found = Mutex::new(None::<Found<PlanOf<S>>>);

        // Workers take the candidates in order, and start none beyond one that has failed.
        let worker = || {
            loop {
                let index = next.fetch_add(1, Ordering::Relaxed);
                let is_first = |found: &Option<Found<_>>| {
                    found.as_ref().is_none_or(|first| index < first.index)
                };
                let is_needed = is_first(&found.lock().expect("lock is not poisoned"));
                let Some(scenario) = scenarios.get(index).filter(|_| is_needed) else { return };

                let Some((scenario, violation)) = self.fails(scenario, &runs) else { continue };

                // Another candidate may have failed meanwhile. The lower index wins, whichever finished first.
                let mut found = found.lock().expect("lock is not poisoned");
                if is_first(&found) {
                    *found = Some(Found { index, scenario, violation });
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..self.jobs.min(scenarios.len()) {
                drop(scope.spawn(worker));
            }
        });

        self.best.runs += runs.into_inner();
        let Found { index, scenario, violation } =
            found.into_inner().expect("lock is not poisoned")?;

        // The candidate may violate another property first. Keep reporting the original one.
        let property = self.best.violation.property;
        let violation = if violation.property == property {
            violation
        } else {
            let what = format!("violated after {}: {}", violation.property, violation.what);
            Violation { property, what, ..violation }
        };

        self.best.scenario = scenario;
        self.best.violation = violation;
        (self.progress)(&self.best);
        Some(index)
    }

    /// Returns the scenario and its violation if it still violates the property, possibly under another seed.
    fn fails(&self, scenario: &PlanOf<S>, runs: &AtomicUsize) -> Option<(PlanOf<S>, Violation)> {
        // A violation beyond the fault budget is not a bug, so the shrinker must not turn the failure into one.
        if scenario.check().is_err() || !(self.is_fair)(scenario) {
            return None;
        }

        // A change shifts the random choices of the run, so a candidate that still has the bug may miss it with this
        // seed and hit it with the next.
        (0..seeds_to_try(scenario).min(self.max_seeds)).find_map(|seed_offset| {
            if self.is_exhausted() {
                return None;
            }

            let mut scenario = scenario.clone();
            scenario.seed = scenario.seed.wrapping_add(seed_offset);
            if self.passed().is_some_and(|passed| passed.contains(&scenario)) {
                return None;
            }
            runs.fetch_add(1, Ordering::Relaxed);

            // Use a fresh thread, so that a run cannot depend on the runs before it.
            let run = || caught(|| (self.run)(&scenario, false)).violation;
            let violation = fresh_thread::run(run).ok().flatten();
            let violation = violation.filter(|it| is_same_failure(&self.best.violation, it));

            if let Some(mut passed) = self.passed().filter(|_| violation.is_none()) {
                passed.push_front(scenario.clone());
                passed.truncate(MAX_PASSED);
            }
            Some((scenario, violation?))
        })
    }

    fn passed(&self) -> Option<MutexGuard<'_, VecDeque<PlanOf<S>>>> {
        Some(self.passed.as_ref()?.lock().expect("lock is not poisoned"))
    }
}

/// Returns whether `other` is the same failure as `first`. Many bugs violate "invariant", so those are distinguished by
/// the lines of their panics, or else by the first words of their messages, ignoring numbers and names.
pub fn is_same_failure(first: &Violation, other: &Violation) -> bool {
    let is_invariant = first.property == INVARIANT;
    if other.property != first.property {
        return !is_invariant && other.also.contains(&first.property);
    }
    if first.property == EXIT {
        return cause_of_exit(&first.what) == cause_of_exit(&other.what);
    }
    if !is_invariant {
        return true;
    }

    match (panic_location(&first.what), panic_location(&other.what)) {
        (Some(first_location), Some(other_location)) => first_location == other_location,
        _ => first_words(&first.what).eq(first_words(&other.what)),
    }
}

/// Returns the code or the signal of a program's exit, and the wording of the last line of its log.
fn cause_of_exit(message: &str) -> (Option<&str>, Vec<&str>) {
    let sentence = message.split(". ").next().unwrap_or_default();
    let status = sentence.split(',').next().and_then(|clause| clause.rsplit(' ').next());
    let last_line = message.lines().rfind(|line| line.starts_with(' ')).unwrap_or_default();

    let words = last_line.split(|it: char| !it.is_alphanumeric());
    (
        status,
        words.filter(|word| !word.is_empty() && word.chars().all(char::is_alphabetic)).collect(),
    )
}

/// Returns the first words of a message that consist only of letters.
fn first_words(message: &str) -> impl Iterator<Item = &str> {
    let is_word = |word: &&str| word.chars().all(char::is_alphabetic);
    message.split_whitespace().filter(is_word).take(FIRST_WORDS)
}
