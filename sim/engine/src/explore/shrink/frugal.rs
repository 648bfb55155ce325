//! Shrinking for runs that are slow. Its budget is a number of runs, and it tries the cuts that gain the most for one run first.

use std::sync::Mutex;

use super::{
    candidates::{Shrinkable, independent_operations},
    rounds::without_tail,
    shrinker::{Budget, ShrinkResult, Shrinker},
    suspects::{anchored_faults, evident_at_us},
};
use crate::{
    events::log::without_detail,
    explore::sweep::caught,
    interface::system::PlanOf,
    run::{Verdict, property::HasProperties},
};

/// The number of seeds that a candidate gets once no cut succeeds with one. A cut shifts the random choices of a run.
const LATE_SEEDS: u64 = 3;

/// Like [`shrink_plan`](super::shrink_plan), within about `max_runs` runs.
pub fn shrink_frugally<S: HasProperties + Shrinkable>(
    plan: &PlanOf<S>,
    budget: Budget,
    max_runs: usize,
    run: impl Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(&ShrinkResult<PlanOf<S>>) + Sync,
) -> Option<ShrinkResult<PlanOf<S>>>
where
    PlanOf<S>: Sync + Send,
{
    let first = caught(|| without_detail(|| run(plan, true)));
    let mut shrinker =
        Shrinker::<S, _, _>::new(plan, first.violation.clone()?, budget, &run, &progress);
    shrinker.max_runs = max_runs;
    shrinker.passed = Some(Mutex::default());
    shrinker.max_seeds = 1;

    // An operation that starts at a fixed time stays where it is when others are removed.
    let mut independent = plan.clone();
    independent.operations = independent_operations::<S>(&first.history);

    // All that has not happened, and all that follows the violation, goes at once. That should not change the run up to there, so
    // the further candidates are rarely needed.
    let mut anchored = independent.clone();
    anchored.extension.faults = anchored_faults(&plan.extension.faults, &first);
    let truncated = |plan: &PlanOf<S>| {
        let shorter = plan.extension.paced.then(|| without_tail(plan, evident_at_us(&first)));
        shorter.flatten().unwrap_or_else(|| plan.clone())
    };
    let mut candidates = [truncated(&anchored), truncated(&independent), independent].into_iter();
    let is_independent =
        candidates.any(|candidate| shrinker.try_candidates(vec![candidate]).is_some());

    // Faults go first. One whose operation is gone would strike the next.
    shrinker.cut_delays();
    shrinker.prefer_kills();
    shrinker.keep_nearest_faults(&first);
    if is_independent {
        shrinker.keep_suspect_operations(&first);
    }

    if plan.extension.paced {
        shrinker.cut_all_pauses();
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

impl<S: HasProperties + Shrinkable, R, P> Shrinker<'_, S, R, P>
where
    PlanOf<S>: Sync + Send,
    R: Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    P: Fn(&ShrinkResult<PlanOf<S>>) + Sync,
{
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
