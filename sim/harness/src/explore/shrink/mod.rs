//! Shrinking: minimizes a failing scenario while it still violates the same property.
//!
//! Delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002) removes
//! operations, faults, changes and message fates. The fates are first made an explicit schedule, so that none depends
//! on what was removed. Between removals, the rest is simplified: fewer nodes, perfect clocks, shorter times.
//! Candidates run in parallel, but the first failing one in list order wins, so the result does not depend on the
//! number of jobs unless time runs out.

mod candidates;
pub(crate) mod frugal;

use std::{
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

pub use self::candidates::Simpler;
use self::candidates::{TunedPlan, has_few_operations, renumbered, simpler};
use super::sweep::caught;
use crate::{
    check::violation::Violation,
    input::{
        fault::FaultKind,
        network::Fate,
        plan::Plan,
        scenario::{Action as _, Operation, Setup},
    },
    interface::system::{PlanOf, RecordedOperationOf, ScenarioOf, System},
    run::{Verdict, clients::AUDITOR, property::HasProperties},
    util::panics::panic_location,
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

/// Accessors for one of a scenario's lists, from which items can be removed.
struct ListAccess<C, A, W> {
    count: fn(&Plan<C, A, W>) -> usize,
    take: fn(&mut Plan<C, A, W>, Range<usize>),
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

struct Shrinker<'a, S: HasProperties, C, R, P> {
    is_fair: fn(&TunedPlan<S, C>) -> bool,
    simpler_clusters: fn(&C, u32) -> Vec<C>,
    run: &'a R,
    progress: &'a P,
    best: ShrinkResult<TunedPlan<S, C>>,
    deadline: Instant,
    jobs: usize,
    /// The current limit on the number of seeds per candidate.
    max_seeds: u64,
    max_runs: usize,
}

/// Shrinks a failing scenario. `run` runs a scenario; its second argument is `keep_text`. `progress` receives each
/// improvement. Returns `None` if the scenario does not fail.
pub fn shrink<S: HasProperties + Simpler>(
    scenario: &ScenarioOf<S>,
    budget: Budget,
    run: impl Fn(&ScenarioOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(&ShrinkResult<ScenarioOf<S>>) + Sync,
) -> Option<ShrinkResult<ScenarioOf<S>>>
where
    ScenarioOf<S>: Sync + Send,
{
    let unwrapped = |ShrinkResult { scenario: plan, violation, runs, is_done }: ShrinkResult<
        PlanOf<S>,
    >| { ShrinkResult { scenario: plan.scenario, violation, runs, is_done } };
    let run = |plan: &PlanOf<S>, keep_text| run(plan, keep_text);
    let progress = |shrunk: &ShrinkResult<_>| progress(&unwrapped(shrunk.clone()));
    shrink_plan(&scenario.clone().into(), budget, run, progress).map(unwrapped)
}

/// Like [`shrink`], for a plan. If it aims faults, first call [`pinned`](crate::run::pinned).
pub fn shrink_plan<S: HasProperties + Simpler>(
    scenario: &PlanOf<S>,
    budget: Budget,
    run: impl Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(&ShrinkResult<PlanOf<S>>) + Sync,
) -> Option<ShrinkResult<PlanOf<S>>>
where
    PlanOf<S>: Sync + Send,
{
    shrink_tuned(scenario, budget, |plan| S::is_fair(plan), S::simpler_clusters, run, progress)
}

/// Like [`shrink_plan`], for a cluster that has [further settings](crate::run::Run::tune) beside the system's setup.
/// `is_fair` and `simpler_clusters` replace the methods of [`Simpler`].
pub fn shrink_tuned<S: HasProperties + Simpler, C: Setup>(
    scenario: &TunedPlan<S, C>,
    budget: Budget,
    is_fair: fn(&TunedPlan<S, C>) -> bool,
    simpler_clusters: fn(&C, u32) -> Vec<C>,
    run: impl Fn(&TunedPlan<S, C>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(&ShrinkResult<TunedPlan<S, C>>) + Sync,
) -> Option<ShrinkResult<TunedPlan<S, C>>>
where
    TunedPlan<S, C>: Sync + Send,
{
    let first = caught(|| run(scenario, true));
    let mut shrinker =
        Shrinker::<S, C, _, _>::new(scenario, first.violation?, budget, &run, &progress);
    shrinker.is_fair = is_fair;
    shrinker.simpler_clusters = simpler_clusters;
    if scenario.script.is_empty() && scenario.network.schedule.is_none() {
        let mut independent = scenario.clone();
        independent.operations =
            first.history.iter().enumerate().filter_map(to_independent_operation::<S>).collect();
        // The operations now name the nodes that they went to, and a stall would divert every one of their many clients.
        let mut undiverted = independent.clone();
        for fault in &mut undiverted.faults {
            if let FaultKind::Stall(node) = fault.kind {
                fault.kind = FaultKind::Pause(node);
            }
        }
        let undiverted = Some(undiverted).filter(|plan| *plan != independent);
        shrinker.try_candidates([independent].into_iter().chain(undiverted).collect());
        // Operations on other keys are usually irrelevant.
        if let Some(key) = &shrinker.best.violation.key.clone() {
            let only_this_key = |from: &TunedPlan<S, C>| {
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
    (index, done): (usize, &RecordedOperationOf<S>),
) -> Option<Operation<S::Action>> {
    let after_us = done.invoked_us;
    let client = u32::try_from(index).ok()?;
    (done.client != AUDITOR).then(|| Operation {
        client,
        after_us,
        node: done.node,
        action: done.action.clone(),
    })
}

impl<'a, S: HasProperties + Simpler, C: Setup, R, P> Shrinker<'a, S, C, R, P>
where
    TunedPlan<S, C>: Sync + Send,
    R: Fn(&TunedPlan<S, C>, bool) -> Verdict<S> + Sync,
    P: Fn(&ShrinkResult<TunedPlan<S, C>>) + Sync,
{
    fn new(
        scenario: &TunedPlan<S, C>,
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
        }
    }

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
            self.best.is_done = !self.is_exhausted() && before == self.best.scenario;
            if self.best.is_done || self.is_exhausted() {
                return;
            }
        }
    }

    /// Removes items from every list, splitting each into at most about `pieces` chunks.
    fn cut(&mut self, pieces: usize) {
        self.cut_operations(pieces);
        self.shorten();
        self.cut_faults(pieces);
    }

    fn cut_operations(&mut self, pieces: usize) {
        // A script refers to operations by index.
        if self.best.scenario.script.is_empty() {
            let operations = ListAccess {
                count: |s| s.operations.len(),
                take: |s, range| drop(s.operations.drain(range)),
            };
            self.remove_chunks(&operations, pieces);
        }
    }

    /// Removes administrative steps, faults and the fates of messages.
    fn cut_faults(&mut self, pieces: usize) {
        let changes = ListAccess {
            count: |s| s.changes.len(),
            take: |s, range| drop(s.changes.drain(range)),
        };
        self.remove_chunks(&changes, pieces);
        let faults =
            ListAccess { count: |s| s.faults.len(), take: |s, range| drop(s.faults.drain(range)) };
        self.remove_chunks(&faults, pieces);
        let planned = ListAccess {
            count: |s| s.extension.faults.len(),
            take: |s, range| drop(s.extension.faults.drain(range)),
        };
        self.remove_chunks(&planned, pieces);
        let fates = ListAccess {
            count: |s| s.extension.fates.len(),
            take: |s, range| drop(s.extension.fates.drain(range)),
        };
        self.remove_chunks(&fates, pieces);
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

    fn is_exhausted(&self) -> bool {
        Instant::now() >= self.deadline || self.best.runs >= self.max_runs
    }

    /// Removes unneeded chunks of a list: first all of it, then halves, and so on until there would be over `pieces`
    /// chunks.
    fn remove_chunks(&mut self, parts: &ListAccess<C, S::Action, S::Wish>, pieces: usize) {
        let mut size = (parts.count)(&self.best.scenario);
        while size > 0
            && size >= (parts.count)(&self.best.scenario) / pieces
            && !self.is_exhausted()
        {
            // Start at the end, because later items depend on earlier ones.
            let mut end = (parts.count)(&self.best.scenario);
            while end > 0 && !self.is_exhausted() {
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
        for schedule in faults_only.network.schedule.iter_mut() {
            schedule.retain(|sent| !matches!(sent.fate, Fate::Arrives(_)));
        }
        self.try_candidates(vec![faults_only]);
        self.remove_chunks(
            &ListAccess {
                count: |s| s.network.schedule.as_ref().map_or(0, Vec::len),
                take: |s, range| {
                    for schedule in s.network.schedule.iter_mut() {
                        drop(schedule.drain(range.clone()));
                    }
                },
            },
            pieces,
        );
    }

    /// Moves healing earlier, which skips the operations that have not started by then.
    fn shorten(&mut self) {
        while !self.is_exhausted() {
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
        while !self.is_exhausted() {
            let simpler = simpler::<S, C>(&self.best.scenario, self.simpler_clusters)
                .into_iter()
                .skip(rejected);
            let Some(index) = self.try_candidates(simpler.collect()) else { return };
            rejected += index;
        }
    }

    /// Runs candidates in parallel. The first one that still violates the property becomes the best scenario; returns
    /// its index.
    fn try_candidates(&mut self, scenarios: Vec<TunedPlan<S, C>>) -> Option<usize> {
        let next = AtomicUsize::new(0);
        let runs = AtomicUsize::new(0);
        let found = Mutex::new(None::<Found<TunedPlan<S, C>>>);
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
            for _ in 0..self.jobs.min(scenarios.len()) {
                drop(scope.spawn(worker));
            }
        });
        self.best.runs += runs.into_inner();
        let Found { index, scenario, violation } =
            found.into_inner().expect("lock is not poisoned")?;
        // Keep reporting the original property.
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
    fn fails(
        &self,
        scenario: &TunedPlan<S, C>,
        runs: &AtomicUsize,
    ) -> Option<(TunedPlan<S, C>, Violation)> {
        if scenario.check().is_err() || !(self.is_fair)(scenario) {
            return None;
        }
        (0..seeds_to_try(scenario).min(self.max_seeds)).find_map(|seed_offset| {
            if self.is_exhausted() {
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
/// the lines of their panics, or else by the first words of their messages, ignoring numbers and names.
pub(crate) fn is_same_failure(first: &Violation, other: &Violation) -> bool {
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
    if other.property == first.property {
        let locations = panic_location(&first.what).zip(panic_location(&other.what));
        first.property != INVARIANT
            || locations.map_or_else(|| words(first) == words(other), |(one, other)| one == other)
    } else {
        first.property != INVARIANT && other.also.contains(&first.property)
    }
}

released_names!(shrink);
