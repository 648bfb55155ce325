//! Shrinking: minimizes a failing scenario while it still violates the same property.
//!
//! Delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002) removes
//! operations, faults, changes and message fates. The fates are first made an explicit schedule, so that none depends
//! on what was removed. Between removals, the rest is simplified: fewer nodes, perfect clocks, shorter times.
//! Candidates run in parallel, but the first failing one in list order wins, so the result does not depend on the
//! number of jobs unless time runs out.

use std::{
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use super::sweep::caught;
use crate::{
    check::violation::Violation,
    input::{
        network::{Fate, Sent},
        scenario::{Action as _, Operation, Scenario},
    },
    interface::system::{DoneOf, ScenarioOf, System},
    run::{Verdict, clients::AUDITOR, property::Judged},
    world::INVARIANT,
};

/// The number of leading words that distinguish one invariant violation from another.
const FIRST_WORDS: usize = 4;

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
pub struct Shrunk<S> {
    /// The smallest failing scenario so far.
    pub scenario: S,
    /// The scenario's violation.
    pub violation: Violation,
    /// The number of scenarios run.
    pub runs: usize,
    /// Whether shrinking ran out of candidates, rather than out of time.
    pub is_done: bool,
}

/// A system whose scenarios can be shrunk.
pub trait Simpler: System {
    /// Returns whether a scenario is within the system's fault budget, so that its guarantees apply. A violation
    /// outside the budget, such as after losing a majority, does not indicate a bug.
    fn is_fair(scenario: &ScenarioOf<Self>) -> bool {
        let _ = scenario;
        true
    }

    /// Returns simpler cluster configurations, simplest first. `named` is the highest node that the scenario refers to.
    fn simpler_clusters(setup: &Self::Setup, named: u32) -> Vec<Self::Setup> {
        let _ = (setup, named);
        Vec::new()
    }

    /// Returns variants of the operations with simpler keys or values. Each must be strictly simpler by some measure,
    /// or shrinking does not terminate.
    fn simpler_operations(all: &[Operation<Self::Action>]) -> Vec<Vec<Operation<Self::Action>>> {
        let _ = all;
        Vec::new()
    }
}

/// Accessors for one of a scenario's lists, from which items can be removed.
struct ListAccess<C, A, W> {
    count: fn(&Scenario<C, A, W>) -> usize,
    take: fn(&mut Scenario<C, A, W>, Range<usize>),
}

/// The first failing scenario in a list of candidates.
struct Found<S> {
    index: usize,
    scenario: S,
    violation: Violation,
}

/// Returns the number of seeds to try a candidate with. Short scenarios are cheap to run, and a scripted or scheduled
/// one hardly depends on its seed.
fn seeds_to_try<C, A, W>(scenario: &Scenario<C, A, W>) -> u64 {
    match scenario.operations.len() {
        _ if scenario.network.schedule.is_some() || !scenario.script.is_empty() => 1,
        0..=20 => 20,
        _ => 3,
    }
}

struct Shrinker<'a, S: Judged, R, P> {
    run: &'a R,
    progress: &'a P,
    best: Shrunk<ScenarioOf<S>>,
    deadline: Instant,
    jobs: usize,
    /// The current limit on the number of seeds per candidate.
    max_seeds: u64,
}

/// Shrinks a failing scenario. `run` runs a scenario; its second argument is `keep_text`. `progress` receives each
/// improvement. Returns `None` if the scenario does not fail.
pub fn shrink<S: Judged + Simpler>(
    scenario: &ScenarioOf<S>,
    budget: Budget,
    run: impl Fn(&ScenarioOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(&Shrunk<ScenarioOf<S>>) + Sync,
) -> Option<Shrunk<ScenarioOf<S>>>
where
    ScenarioOf<S>: Sync + Send,
{
    let first = caught(|| run(scenario, true));
    let violation = first.violation?;
    let best = Shrunk { scenario: scenario.clone(), violation, runs: 1, is_done: false };
    let deadline = Instant::now() + budget.time;
    let mut shrinker = Shrinker::<S, _, _> {
        run: &run,
        progress: &progress,
        best,
        deadline,
        jobs: budget.jobs.max(1),
        max_seeds: u64::MAX,
    };
    if scenario.script.is_empty() && scenario.network.schedule.is_none() {
        let mut independent = scenario.clone();
        independent.operations =
            first.history.iter().enumerate().filter_map(to_independent_operation::<S>).collect();
        shrinker.try_candidates(vec![independent]);
        // Operations on other keys are usually irrelevant.
        if let Some(key) = &shrinker.best.violation.key.clone() {
            let only_this_key = |from: &ScenarioOf<S>| {
                let mut scenario = from.clone();
                scenario.operations.retain(|operation| operation.action.key() == key);
                scenario
            };
            shrinker.try_candidates(vec![
                only_this_key(&shrinker.best.scenario),
                only_this_key(scenario),
            ]);
        }
        shrinker.shrink_to_fixed_point();
        // The scenario is small now, so replace the network's randomness with an explicit schedule.
        let mut scheduled = shrinker.best.scenario.clone();
        scheduled.network.schedule = Some(caught(|| run(&scheduled, true)).sent);
        shrinker.try_candidates(vec![scheduled]);
    }
    shrinker.shrink_to_fixed_point();
    shrinker.merge_clients();
    Some(shrinker.best)
}

/// Converts an operation into an independent one, with its own client and its original start time.
fn to_independent_operation<S: System>(
    (index, done): (usize, &DoneOf<S>),
) -> Option<Operation<S::Action>> {
    let (after_us, client) = (done.invoked_us, u32::try_from(index).ok()?);
    (done.client != AUDITOR).then(|| Operation {
        client,
        after_us,
        node: done.node,
        action: done.action.clone(),
    })
}

impl<S: Judged + Simpler, R, P> Shrinker<'_, S, R, P>
where
    ScenarioOf<S>: Sync + Send,
    R: Fn(&ScenarioOf<S>, bool) -> Verdict<S> + Sync,
    P: Fn(&Shrunk<ScenarioOf<S>>) + Sync,
{
    /// Shrinks to a fixed point. Coarse cuts of all lists come before fine cuts of any, because they need few runs and
    /// shorten all later ones.
    fn shrink_to_fixed_point(&mut self) {
        for (pieces, seeds) in [(8, 1), (16, 3)] {
            self.max_seeds = seeds;
            self.cut(pieces);
        }
        self.simplify();
        self.max_seeds = u64::MAX;
        loop {
            let before = self.best.scenario.clone();
            self.cut(usize::MAX);
            self.simplify();
            if before == self.best.scenario {
                self.try_candidates(renumbered(&before));
            }
            self.best.is_done = !self.is_timed_out() && before == self.best.scenario;
            if self.best.is_done || self.is_timed_out() {
                return;
            }
        }
    }

    /// Removes items from every list, splitting each into at most about `pieces` chunks.
    fn cut(&mut self, pieces: usize) {
        // A script refers to operations by index.
        if self.best.scenario.script.is_empty() {
            let operations = ListAccess {
                count: |s| s.operations.len(),
                take: |s, range| drop(s.operations.drain(range)),
            };
            self.remove_chunks(&operations, pieces);
        }
        self.shorten();
        let changes = ListAccess {
            count: |s| s.changes.len(),
            take: |s, range| drop(s.changes.drain(range)),
        };
        self.remove_chunks(&changes, pieces);
        let faults =
            ListAccess { count: |s| s.faults.len(), take: |s, range| drop(s.faults.drain(range)) };
        self.remove_chunks(&faults, pieces);
        self.shrink_schedule(pieces);
    }

    /// Moves as many operations as possible to one client. This pass is last, because a client's operations are
    /// sequential, and each then becomes necessary to delay the next.
    fn merge_clients(&mut self) {
        if !has_few_operations(&self.best.scenario) {
            return;
        }
        for index in 0..self.best.scenario.operations.len() {
            let mut merged = self.best.scenario.clone();
            merged.operations[index].client = 0;
            let mut at_once = merged.clone();
            at_once.operations[index].after_us = 0;
            self.try_candidates(vec![at_once, merged]);
        }
    }

    fn is_timed_out(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Removes unneeded chunks of a list: first all of it, then halves, and so on until there would be over `pieces`
    /// chunks.
    fn remove_chunks(&mut self, parts: &ListAccess<S::Setup, S::Action, S::Wish>, pieces: usize) {
        let mut size = (parts.count)(&self.best.scenario);
        while size > 0
            && size >= (parts.count)(&self.best.scenario) / pieces
            && !self.is_timed_out()
        {
            // Start at the end, because later items depend on earlier ones.
            let mut end = (parts.count)(&self.best.scenario);
            while end > 0 && !self.is_timed_out() {
                let ends: Vec<usize> =
                    (0..self.jobs).map_while(|n| end.checked_sub(n * size)).collect();
                let without = |end: &usize| {
                    let mut scenario = self.best.scenario.clone();
                    (parts.take)(&mut scenario, end.saturating_sub(size)..*end);
                    scenario
                };
                let candidates = ends.iter().filter(|end| **end > 0).map(without).collect();
                end = match self.try_candidates(candidates) {
                    Some(index) => ends[index].saturating_sub(size),
                    None => end.saturating_sub(size * ends.len()),
                };
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Shrinks the network schedule: first removes all ordinary deliveries at once, then the other fates in chunks.
    fn shrink_schedule(&mut self, pieces: usize) {
        if self.best.scenario.network.schedule.is_none() {
            return;
        }
        let mut faults_only = self.best.scenario.clone();
        faults_only.network.schedule.iter_mut().for_each(|schedule| {
            schedule.retain(|sent| !matches!(sent.fate, Fate::Arrives(_)));
        });
        self.try_candidates(vec![faults_only]);
        self.remove_chunks(
            &ListAccess {
                count: |s| s.network.schedule.as_ref().map_or(0, Vec::len),
                take: |s, range| {
                    s.network
                        .schedule
                        .iter_mut()
                        .for_each(|schedule| drop(schedule.drain(range.clone())));
                },
            },
            pieces,
        );
    }

    /// Moves healing earlier, which skips the operations that have not started by then.
    fn shorten(&mut self) {
        while !self.is_timed_out() {
            let candidates = [1, 2, 4, 6, 7].map(|eighths| {
                let mut scenario = self.best.scenario.clone();
                scenario.heal_at_ms = scenario.heal_at_ms * eighths / 8;
                scenario
            });
            if self.best.scenario.heal_at_ms < 8
                || self.try_candidates(candidates.to_vec()).is_none()
            {
                return;
            }
        }
    }

    /// Applies the simplifications in one pass, without retrying rejected ones after each success.
    fn simplify(&mut self) {
        let mut rejected = 0;
        while !self.is_timed_out() {
            let simpler = simpler::<S>(&self.best.scenario).into_iter().skip(rejected);
            let Some(index) = self.try_candidates(simpler.collect()) else { return };
            rejected += index;
        }
    }

    /// Runs candidates in parallel. The first one that still violates the property becomes the best scenario; returns
    /// its index.
    fn try_candidates(&mut self, scenarios: Vec<ScenarioOf<S>>) -> Option<usize> {
        let (next, runs) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let found = Mutex::new(None::<Found<ScenarioOf<S>>>);
        let worker = || {
            loop {
                let index = next.fetch_add(1, Ordering::Relaxed);
                let is_first = |found: &Option<Found<_>>| {
                    found.as_ref().is_none_or(|first| index < first.index)
                };
                let is_needed = is_first(&found.lock().expect("lock is not poisoned"));
                let Some(scenario) = scenarios.get(index).filter(|_| is_needed) else { return };
                let Some((scenario, violation)) = self.fails(scenario, &runs) else { continue };
                let mut found = found.lock().expect("lock is not poisoned");
                if is_first(&found) {
                    *found = Some(Found { index, scenario, violation });
                }
            }
        };
        std::thread::scope(|scope| {
            (0..self.jobs.min(scenarios.len())).for_each(|_| drop(scope.spawn(worker)));
        });
        self.best.runs += runs.into_inner();
        let Found { index, scenario, violation } =
            found.into_inner().expect("lock is not poisoned")?;
        // Keep reporting the original property.
        let property = self.best.violation.property;
        let violation = match violation.property == property {
            true => violation,
            false => {
                let what = format!("violated after {}: {}", violation.property, violation.what);
                Violation { property, what, ..violation }
            }
        };
        (self.best.scenario, self.best.violation) = (scenario, violation);
        (self.progress)(&self.best);
        Some(index)
    }

    /// Returns the scenario and its violation if it still violates the property, possibly under another seed.
    fn fails(
        &self,
        scenario: &ScenarioOf<S>,
        runs: &AtomicUsize,
    ) -> Option<(ScenarioOf<S>, Violation)> {
        if scenario.check().is_err() || !S::is_fair(scenario) {
            return None;
        }
        (0..seeds_to_try(scenario).min(self.max_seeds)).find_map(|seed_offset| {
            if self.is_timed_out() {
                return None;
            }
            let mut scenario = scenario.clone();
            scenario.seed = scenario.seed.wrapping_add(seed_offset);
            runs.fetch_add(1, Ordering::Relaxed);
            // Use a fresh thread, so that a run cannot depend on the runs before it.
            let run = || caught(|| (self.run)(&scenario, false)).violation;
            let violation = std::thread::scope(|scope| scope.spawn(run).join()).ok().flatten()?;
            is_same_failure(&self.best.violation, &violation).then_some((scenario, violation))
        })
    }
}

/// Returns whether `other` is the same failure as `first`. Many bugs violate "invariant", so those are distinguished by
/// the first words of their messages, ignoring numbers and names.
fn is_same_failure(first: &Violation, other: &Violation) -> bool {
    let words = |violation: &Violation| -> Vec<String> {
        let is_word = |word: &&str| word.chars().all(char::is_alphabetic);
        violation
            .what
            .split_whitespace()
            .filter(is_word)
            .take(FIRST_WORDS)
            .map(str::to_string)
            .collect()
    };
    match other.property == first.property {
        true => first.property != INVARIANT || words(first) == words(other),
        false => first.property != INVARIANT && other.also.contains(&first.property),
    }
}

/// Returns whether the scenario is small enough to shrink one operation at a time.
fn has_few_operations<C, A, W>(scenario: &Scenario<C, A, W>) -> bool {
    scenario.operations.len() <= 20 && scenario.script.is_empty()
}

/// Returns the variants of a small scenario that lack one operation, with every plausible renumbering of the schedule.
/// Messages are numbered per link, and the removed operation may have sent one or two before a scheduled one.
fn renumbered<C: Clone, A: Clone, W: Clone>(
    scenario: &Scenario<C, A, W>,
) -> Vec<Scenario<C, A, W>> {
    let is_small = has_few_operations(scenario);
    let schedule = scenario.network.schedule.as_ref().filter(|fates| is_small && fates.len() <= 5);
    let Some(schedule) = schedule else { return Vec::new() };
    let mut schedules = vec![Vec::new()];
    for sent in schedule {
        let numbers = (sent.after.saturating_sub(2)..=sent.after).rev();
        let longer = |after| {
            schedules.iter().map(move |before| [&before[..], &[Sent { after, ..*sent }]].concat())
        };
        schedules = numbers.flat_map(longer).collect();
    }
    let mut all = Vec::new();
    for schedule in schedules {
        for index in 0..scenario.operations.len() {
            let mut smaller = scenario.clone();
            smaller.operations.remove(index);
            smaller.network.schedule = Some(schedule.clone());
            all.push(smaller);
        }
    }
    all
}

/// Returns simplifications of a scenario, the most aggressive first.
fn simpler<S: Simpler>(scenario: &ScenarioOf<S>) -> Vec<ScenarioOf<S>> {
    let mut all = Vec::new();
    let mut add_variant = |change: &dyn Fn(&mut ScenarioOf<S>)| {
        let mut simpler = scenario.clone();
        change(&mut simpler);
        if simpler != *scenario {
            all.push(simpler);
        }
    };
    let operations = scenario.operations.iter().map(|operation| operation.node);
    let faults = scenario.faults.iter().flat_map(|fault| fault.kind.nodes());
    let cut_off = scenario.cut_off.iter().copied();
    let named = operations.chain(faults).chain(cut_off).max().unwrap_or(1);
    for cluster in S::simpler_clusters(&scenario.cluster, named) {
        add_variant(&|s| s.cluster = cluster.clone());
    }
    add_variant(&|s| s.stale = None);
    add_variant(&|s| s.cut_off.clear());
    add_variant(&|s| s.network.links.clear());
    add_variant(&|s| s.operations.iter_mut().for_each(|operation| operation.after_us = 0));
    add_variant(&|s| s.operations.iter_mut().for_each(|operation| operation.after_us /= 2));
    for index in 0..scenario.faults.len() {
        add_variant(&|s| s.faults[index].at_ms = 0);
        add_variant(&|s| s.faults[index].at_ms /= 2);
        add_variant(&|s| s.faults[index].for_ms /= 2);
    }
    for index in 0..scenario.changes.len() {
        add_variant(&|s| s.changes[index].at_ms /= 2);
    }
    // Simplify individual operations only when few remain.
    if has_few_operations(scenario) {
        for operations in S::simpler_operations(&scenario.operations) {
            add_variant(&|s| s.operations.clone_from(&operations));
        }
        for index in 0..scenario.operations.len() {
            add_variant(&|s| s.operations[index].node = 1);
            add_variant(&|s| s.operations[index].after_us = 0);
            add_variant(&|s| s.operations[index].after_us /= 2);
        }
    }
    all
}
