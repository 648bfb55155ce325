//! Shrinking for runs that are slow. Its budget is a number of runs, and it tries the cuts that gain the most for one run first.

use std::sync::Mutex;

use super::{
    candidates::{Shrinkable, TunedPlan, independent_operations},
    rounds::without_tail,
    shrinker::{Budget, ShrinkResult, Shrinker},
};
use crate::{
    explore::sweep::caught,
    input::scenario::{Action as _, Setup},
    interface::system::PlanOf,
    run::{Verdict, property::HasProperties},
};

/// The number of seeds that a candidate gets once no cut succeeds with one. A cut shifts the random choices of a run.
const LATE_SEEDS: u64 = 3;

/// Like [`shrink_plan`](super::shrink_plan), within about `max_runs` runs.
pub(crate) fn shrink_frugally<S: HasProperties + Shrinkable>(
    plan: &PlanOf<S>,
    budget: Budget,
    max_runs: usize,
    run: impl Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(&ShrinkResult<PlanOf<S>>) + Sync,
) -> Option<ShrinkResult<PlanOf<S>>>
where
    PlanOf<S>: Sync + Send,
{
    let first = caught(|| run(plan, false));
    let mut shrinker =
        Shrinker::<S, _, _, _>::new(plan, first.violation.clone()?, budget, &run, &progress);
    shrinker.max_runs = max_runs;
    shrinker.passed = Some(Mutex::default());
    shrinker.max_seeds = 1;

    // An operation that starts at a fixed time stays where it is when others are removed.
    let mut independent = plan.clone();
    independent.operations = independent_operations::<S>(&first.history);

    // All that follows the violation goes at once. The rest of such a run is in the prefix cache.
    let truncated =
        plan.extension.paced.then(|| without_tail(&independent, evident_at_us(&first))).flatten();
    let mut candidates = truncated.into_iter().chain([independent]);
    if candidates.any(|candidate| shrinker.try_candidates(vec![candidate]).is_some()) {
        shrinker.keep_suspects();
    }

    if plan.extension.paced {
        shrinker.cut_rounds();
        shrinker.cut_fault_types();
    }

    // Cut with one seed for each candidate, and spend more only on what is left.
    shrinker.cut_until_stable();
    if plan.extension.paced {
        shrinker.cut_idle_time();
    }
    shrinker.max_seeds = LATE_SEEDS;
    shrinker.cut_until_stable();
    shrinker.best.is_done = !shrinker.is_exhausted();

    // The rest only makes the story easier to read, so the result is complete without it.
    shrinker.max_seeds = 1;
    shrinker.simplify_platform();
    shrinker.cut_stalls();
    Some(shrinker.best)
}

/// Returns the time by which the operations that show a run's violation have ended, or else the run has.
fn evident_at_us<S: HasProperties>(verdict: &Verdict<S>) -> u64 {
    let indices = verdict.violation.iter().flat_map(|violation| &violation.operations);
    let operations = indices.filter_map(|index| verdict.history.get(*index));
    operations
        .map(|it| it.returned_us.unwrap_or(it.invoked_us))
        .max()
        .unwrap_or(verdict.simulated_us)
}

impl<S: HasProperties + Shrinkable, C: Setup, R, P> Shrinker<'_, S, C, R, P>
where
    TunedPlan<S, C>: Sync + Send,
    R: Fn(&TunedPlan<S, C>, bool) -> Verdict<S> + Sync,
    P: Fn(&ShrinkResult<TunedPlan<S, C>>) + Sync,
{
    /// Keeps only the operations that the violation points to. Each has its index in the history as its client.
    fn keep_suspects(&mut self) {
        let ShrinkResult { scenario: plan, violation, .. } = &self.best;
        let last = violation.operations.iter().max().copied().unwrap_or(usize::MAX);

        // The second choice keeps all operations on the key, up to the last one that shows the violation.
        let mut of_key = plan.clone();
        of_key.operations.retain(|operation| {
            let is_of_key = violation.key.as_ref().is_none_or(|key| operation.action.key() == key);
            is_of_key && operation.client as usize <= last
        });

        // The first choice keeps only those that show it.
        let mut marked = of_key.clone();
        marked
            .operations
            .retain(|operation| violation.operations.contains(&(operation.client as usize)));

        if self.try_candidates(vec![marked]).is_none() && of_key != self.best.scenario {
            self.try_candidates(vec![of_key]);
        }
    }

    /// Cuts faults and then operations, down to single items, until nothing changes.
    fn cut_until_stable(&mut self) {
        loop {
            let before = self.best.scenario.clone();
            self.cut_faults(usize::MAX);
            self.cut_operations(usize::MAX);
            if self.best.scenario.extension.paced {
                self.merge_outages();
            }
            if before == self.best.scenario || self.is_exhausted() {
                return;
            }
        }
    }

    /// Tries a shorter run, and one on a network without randomness, whose story is easier to follow.
    fn simplify_platform(&mut self) {
        if self.best.scenario.extension.paced {
            self.cut_idle_time();
        } else {
            self.shorten();
        }

        let mut steady = self.best.scenario.clone();
        steady.network.schedule = Some(Vec::new());

        // A fault that only shifts the network's random choices is needless there.
        if self.try_candidates(vec![steady]).is_some() {
            self.cut_faults(usize::MAX);
        }
    }
}
