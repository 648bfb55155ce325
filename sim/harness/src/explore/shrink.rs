//! Makes a scenario that fails as small as it can be, while it violates the same property.
//!
//! Parts are taken away as delta debugging does it (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing
//! Input", 2002): operations, faults, changes, and the choices of the network, each of which is on a schedule by then,
//! so that none depends on what was taken away. Between that, what is left is made simpler: fewer nodes, true clocks,
//! shorter times. Several attempts run at a time, and the first one in order counts: however many those are, the result
//! is the same, unless time runs out.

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
    check::{property::Judged, violation::Violation},
    run::{Verdict, clients::AUDITOR},
    scenario::{Action as _, Operation, Scenario},
    system::{DoneOf, ScenarioOf, System},
    world::{
        INVARIANT,
        network::{Fate, Sent},
    },
};

/// So many words tell one violated invariant from another.
const FIRST_WORDS: usize = 4;

/// How much may be spent.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// How long it may take.
    pub time: Duration,
    /// How many attempts run at a time.
    pub jobs: usize,
}

/// A scenario that fails, and how it came to be.
#[derive(Clone, Debug)]
pub struct Shrunk<S> {
    /// The smallest scenario so far.
    pub scenario: S,
    /// What it violates.
    pub violation: Violation,
    /// How many scenarios were run.
    pub runs: usize,
    /// Whether nothing was left to try.
    pub is_done: bool,
}

/// A system whose scenarios can be made simpler.
pub trait Simpler: System {
    /// Whether what the system promises holds in such a scenario: a cluster of which a majority dies promises nothing,
    /// and to find that it keeps no promise then says nothing of a mistake.
    fn is_fair(scenario: &ScenarioOf<Self>) -> bool {
        let _ = scenario;
        true
    }

    /// Clusters that are simpler than this one, the simplest first, for so many nodes as operations and faults name.
    fn simpler_clusters(setup: &Self::Setup, named: u32) -> Vec<Self::Setup> {
        let _ = (setup, named);
        Vec::new()
    }

    /// The same operations with simpler keys or values. Each list has to be simpler by some measure, or shrinking has no end.
    fn simpler_operations(all: &[Operation<Self::Action>]) -> Vec<Vec<Operation<Self::Action>>> {
        let _ = all;
        Vec::new()
    }
}

/// Parts of a scenario, as a list of which some can be taken away.
struct Parts<C, A, W> {
    count: fn(&Scenario<C, A, W>) -> usize,
    take: fn(&mut Scenario<C, A, W>, Range<usize>),
}

/// The first of some scenarios that fails.
struct Found<S> {
    place: usize,
    scenario: S,
    violation: Violation,
}

/// With how many seeds a scenario is tried. Short ones are run in no time, and chance has seldom much to do with them.
fn tries<C, A, W>(scenario: &Scenario<C, A, W>) -> u64 {
    match scenario.operations.len() {
        _ if scenario.network.schedule.is_some() || !scenario.script.is_empty() => 1,
        0..=20 => 20,
        _ => 3,
    }
}

struct Shrinking<'a, S: Judged, R, P> {
    run: &'a R,
    progress: &'a P,
    best: Shrunk<ScenarioOf<S>>,
    until: Instant,
    jobs: usize,
    /// With how many seeds a scenario is tried at most, for now.
    most_seeds: u64,
}

/// Shrinks a scenario that fails: `run` runs one, and keeps what it tells if it is told to. `progress` sees each
/// scenario that is smaller than those before. None: it does not fail.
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
    let until = Instant::now() + budget.time;
    let mut shrinking = Shrinking::<S, _, _> {
        run: &run,
        progress: &progress,
        best,
        until,
        jobs: budget.jobs.max(1),
        most_seeds: u64::MAX,
    };
    if scenario.script.is_empty() && scenario.network.schedule.is_none() {
        let mut spread = scenario.clone();
        spread.operations = first.history.iter().enumerate().filter_map(at_its_time::<S>).collect();
        shrinking.first_of(vec![spread]);
        // Mostly operations on other keys have no part in it.
        if let Some(key) = &shrinking.best.violation.key.clone() {
            let of_key = |from: &ScenarioOf<S>| {
                let mut scenario = from.clone();
                scenario.operations.retain(|operation| operation.action.key() == key);
                scenario
            };
            shrinking.first_of(vec![of_key(&shrinking.best.scenario), of_key(scenario)]);
        }
        shrinking.go_on();
        // Little is left, and chance decides less and less.
        let mut scheduled = shrinking.best.scenario.clone();
        scheduled.network.schedule = Some(caught(|| run(&scheduled, true)).sent);
        shrinking.first_of(vec![scheduled]);
    }
    shrinking.go_on();
    shrinking.merge_clients();
    Some(shrinking.best)
}

/// An operation that waits for no other one: it has a client of its own, and begins when it did.
fn at_its_time<S: System>((place, done): (usize, &DoneOf<S>)) -> Option<Operation<S::Action>> {
    let (after_us, client) = (done.invoked_us, u32::try_from(place).ok()?);
    (done.client != AUDITOR).then(|| Operation {
        client,
        after_us,
        node: done.node,
        action: done.action.clone(),
    })
}

impl<S: Judged + Simpler, R, P> Shrinking<'_, S, R, P>
where
    ScenarioOf<S>: Sync + Send,
    R: Fn(&ScenarioOf<S>, bool) -> Verdict<S> + Sync,
    P: Fn(&Shrunk<ScenarioOf<S>>) + Sync,
{
    /// Until nothing gets smaller. Large cuts of all kinds come before small ones of any kind: they take few runs, and
    /// make all later runs shorter.
    fn go_on(&mut self) {
        for (pieces, seeds) in [(8, 1), (16, 3)] {
            self.most_seeds = seeds;
            self.cut(pieces);
        }
        self.simplify();
        self.most_seeds = u64::MAX;
        loop {
            let before = self.best.scenario.clone();
            self.cut(usize::MAX);
            self.simplify();
            if before == self.best.scenario {
                self.first_of(renumbered(&before));
            }
            self.best.is_done = !self.is_over() && before == self.best.scenario;
            if self.best.is_done || self.is_over() {
                return;
            }
        }
    }

    /// Takes away parts of all kinds, with each list cut into about so many pieces at most.
    fn cut(&mut self, pieces: usize) {
        // A script names operations by their places.
        if self.best.scenario.script.is_empty() {
            let operations = Parts {
                count: |s| s.operations.len(),
                take: |s, some| drop(s.operations.drain(some)),
            };
            self.take_away(&operations, pieces);
        }
        self.shorten();
        let changes =
            Parts { count: |s| s.changes.len(), take: |s, some| drop(s.changes.drain(some)) };
        self.take_away(&changes, pieces);
        let faults =
            Parts { count: |s| s.faults.len(), take: |s, some| drop(s.faults.drain(some)) };
        self.take_away(&faults, pieces);
        self.settle_messages(pieces);
    }

    /// One client does as much as it can. That comes last: its operations wait for each other, and then each is needed to
    /// delay the next.
    fn merge_clients(&mut self) {
        if !has_few_operations(&self.best.scenario) {
            return;
        }
        for place in 0..self.best.scenario.operations.len() {
            let mut merged = self.best.scenario.clone();
            merged.operations[place].client = 0;
            let mut at_once = merged.clone();
            at_once.operations[place].after_us = 0;
            self.first_of(vec![at_once, merged]);
        }
    }

    fn is_over(&self) -> bool {
        Instant::now() >= self.until
    }

    /// Takes away what is not needed: first all, then halves, and so on, until what is left has too many pieces.
    fn take_away(&mut self, parts: &Parts<S::Setup, S::Action, S::Wish>, pieces: usize) {
        let mut size = (parts.count)(&self.best.scenario);
        while size > 0 && size >= (parts.count)(&self.best.scenario) / pieces && !self.is_over() {
            // From the end: what is late rests on what is early.
            let mut end = (parts.count)(&self.best.scenario);
            while end > 0 && !self.is_over() {
                let ends: Vec<usize> =
                    (0..self.jobs).map_while(|n| end.checked_sub(n * size)).collect();
                let without = |end: &usize| {
                    let mut scenario = self.best.scenario.clone();
                    (parts.take)(&mut scenario, end.saturating_sub(size)..*end);
                    scenario
                };
                let some = ends.iter().filter(|end| **end > 0).map(without).collect();
                end = match self.first_of(some) {
                    Some(place) => ends[place].saturating_sub(size),
                    None => end.saturating_sub(size * ends.len()),
                };
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// The network's choices: first those that are nothing special, then one by one.
    fn settle_messages(&mut self, pieces: usize) {
        if self.best.scenario.network.schedule.is_none() {
            return;
        }
        let mut special = self.best.scenario.clone();
        special.network.schedule.iter_mut().for_each(|schedule| {
            schedule.retain(|sent| !matches!(sent.fate, Fate::Arrives(_)));
        });
        self.first_of(vec![special]);
        self.take_away(
            &Parts {
                count: |s| s.network.schedule.as_ref().map_or(0, Vec::len),
                take: |s, some| {
                    s.network
                        .schedule
                        .iter_mut()
                        .for_each(|schedule| drop(schedule.drain(some.clone())));
                },
            },
            pieces,
        );
    }

    /// Heals sooner: what clients did not begin by then is left out.
    fn shorten(&mut self) {
        while !self.is_over() {
            let some = [1, 2, 4, 6, 7].map(|eighths| {
                let mut scenario = self.best.scenario.clone();
                scenario.heal_at_ms = scenario.heal_at_ms * eighths / 8;
                scenario
            });
            if self.best.scenario.heal_at_ms < 8 || self.first_of(some.to_vec()).is_none() {
                return;
            }
        }
    }

    /// Makes what is left simpler, in one pass: what was in vain is not tried again after each success.
    fn simplify(&mut self) {
        let mut in_vain = 0;
        while !self.is_over() {
            let simpler = simpler::<S>(&self.best.scenario).into_iter().skip(in_vain);
            let Some(place) = self.first_of(simpler.collect()) else { return };
            in_vain += place;
        }
    }

    /// Runs scenarios, several at a time: the place of the first one that still violates the property. It is the
    /// smallest one then.
    fn first_of(&mut self, scenarios: Vec<ScenarioOf<S>>) -> Option<usize> {
        let (next, runs) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let found = Mutex::new(None::<Found<ScenarioOf<S>>>);
        let look = || {
            loop {
                let place = next.fetch_add(1, Ordering::Relaxed);
                let is_first = |found: &Option<Found<_>>| {
                    found.as_ref().is_none_or(|first| place < first.place)
                };
                let is_needed = is_first(&found.lock().expect("nobody panics"));
                let Some(scenario) = scenarios.get(place).filter(|_| is_needed) else { return };
                let Some((scenario, violation)) = self.fails(scenario, &runs) else { continue };
                let mut found = found.lock().expect("nobody panics");
                if is_first(&found) {
                    *found = Some(Found { place, scenario, violation });
                }
            }
        };
        std::thread::scope(|scope| {
            (0..self.jobs.min(scenarios.len())).for_each(|_| drop(scope.spawn(look)));
        });
        self.best.runs += runs.into_inner();
        let Found { place, scenario, violation } = found.into_inner().expect("nobody panics")?;
        // It is told as what it was at first.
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
        Some(place)
    }

    /// Whether a scenario violates the property, and how. Where chance decides of messages, with other dice perhaps.
    fn fails(
        &self,
        scenario: &ScenarioOf<S>,
        runs: &AtomicUsize,
    ) -> Option<(ScenarioOf<S>, Violation)> {
        if scenario.check().is_err() || !S::is_fair(scenario) {
            return None;
        }
        (0..tries(scenario).min(self.most_seeds)).find_map(|more| {
            if self.is_over() {
                return None;
            }
            let mut scenario = scenario.clone();
            scenario.seed = scenario.seed.wrapping_add(more);
            runs.fetch_add(1, Ordering::Relaxed);
            // A fresh thread: what one does must not depend on what ran before it.
            let run = || caught(|| (self.run)(&scenario, false)).violation;
            let violation = std::thread::scope(|scope| scope.spawn(run).join()).ok().flatten()?;
            is_same(&self.best.violation, &violation).then_some((scenario, violation))
        })
    }
}

/// Whether a run failed as the first one did. Several mistakes violate "invariant": what is said of it tells them apart, but
/// for the numbers and names in it.
fn is_same(first: &Violation, other: &Violation) -> bool {
    let words = |of: &Violation| -> Vec<String> {
        let is_word = |word: &&str| word.chars().all(char::is_alphabetic);
        of.what.split_whitespace().filter(is_word).take(FIRST_WORDS).map(str::to_string).collect()
    };
    match other.property == first.property {
        true => first.property != INVARIANT || words(first) == words(other),
        false => first.property != INVARIANT && other.also.contains(&first.property),
    }
}

/// Whether its operations can be looked at one by one.
fn has_few_operations<C, A, W>(scenario: &Scenario<C, A, W>) -> bool {
    scenario.operations.len() <= 20 && scenario.script.is_empty()
}

/// A small scenario without one of its operations, in all the ways in which its schedule may have to follow. A message is
/// known by its number on its link, and the operation may have sent one or two before it.
fn renumbered<C: Clone, A: Clone, W: Clone>(
    scenario: &Scenario<C, A, W>,
) -> Vec<Scenario<C, A, W>> {
    let is_small = has_few_operations(scenario);
    let schedule = scenario.network.schedule.as_ref().filter(|few| is_small && few.len() <= 5);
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
        for place in 0..scenario.operations.len() {
            let mut smaller = scenario.clone();
            smaller.operations.remove(place);
            smaller.network.schedule = Some(schedule.clone());
            all.push(smaller);
        }
    }
    all
}

/// Scenarios that are simpler than this one, those that are simpler by far first.
fn simpler<S: Simpler>(scenario: &ScenarioOf<S>) -> Vec<ScenarioOf<S>> {
    let mut all = Vec::new();
    let mut with = |change: &dyn Fn(&mut ScenarioOf<S>)| {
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
        with(&|s| s.cluster = cluster.clone());
    }
    with(&|s| s.stale = None);
    with(&|s| s.cut_off.clear());
    with(&|s| s.network.links.clear());
    with(&|s| s.operations.iter_mut().for_each(|operation| operation.after_us = 0));
    with(&|s| s.operations.iter_mut().for_each(|operation| operation.after_us /= 2));
    for place in 0..scenario.faults.len() {
        with(&|s| s.faults[place].at_ms = 0);
        with(&|s| s.faults[place].at_ms /= 2);
        with(&|s| s.faults[place].for_ms /= 2);
    }
    for place in 0..scenario.changes.len() {
        with(&|s| s.changes[place].at_ms /= 2);
    }
    // One by one only where few are left.
    if has_few_operations(scenario) {
        for operations in S::simpler_operations(&scenario.operations) {
            with(&|s| s.operations.clone_from(&operations));
        }
        for place in 0..scenario.operations.len() {
            with(&|s| s.operations[place].node = 1);
            with(&|s| s.operations[place].after_us = 0);
            with(&|s| s.operations[place].after_us /= 2);
        }
    }
    all
}
