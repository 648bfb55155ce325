//! Shrinking: minimizes a failing scenario while it still violates the same property.
//!
//! The shrinker knows nothing about the system. It changes the best scenario so far, runs that *candidate*, and keeps
//! it if it shows the same failure. Removing one thing from a run tends to move everything after it, which hides the
//! bug, so some steps remove nothing, and only make the parts of the scenario independent of each other.
//!
//! 1. Give each operation a client of its own, and the start time that it had in the failing run.
//! 2. Drop the operations on other keys, if the violation has a key.
//! 3. Cut and simplify, until neither changes anything. Cutting removes operations, administrative operations, faults
//!    and message fates by delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing
//!    Input", 2002). Simplifying tries fewer nodes, perfect clocks and shorter times.
//! 4. Record the fate of each message as an explicit schedule, so that the network draws nothing.
//! 5. Cut and simplify again, this time also the schedule.
//! 6. Merge the clients, where one can send the requests in turn.
//!
//! A scenario that has a script or a schedule starts at step 5. Candidates run in parallel, but the first failing one
//! in list order wins, so the result does not depend on the number of jobs unless time runs out.

mod candidates;
pub mod frugal;
mod passes;
mod rounds;
mod shrinker;
mod stalls;
mod suspects;

pub use self::shrinker::is_same_failure;
pub use self::{
    candidates::Shrinkable,
    shrinker::{Budget, ShrinkResult},
};
use self::{
    candidates::{only_key, with_independent_operations},
    shrinker::Shrinker,
};
use super::sweep::caught;
use crate::{
    interface::system::{PlanOf, ScenarioOf},
    run::{Verdict, property::HasProperties},
};

/// Shrinks a failing scenario. `run` runs a scenario; its second argument is `keep_text`. `progress` receives each
/// improvement. Returns `None` if the scenario does not fail.
pub fn shrink<S: HasProperties + Shrinkable>(
    scenario: &ScenarioOf<S>,
    budget: Budget,
    run: impl Fn(&ScenarioOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(&ShrinkResult<ScenarioOf<S>>) + Sync,
) -> Option<ShrinkResult<ScenarioOf<S>>>
where
    ScenarioOf<S>: Sync + Send,
{
    let unwrapped = |result: ShrinkResult<PlanOf<S>>| {
        let ShrinkResult { scenario: plan, violation, runs, is_done } = result;
        ShrinkResult { scenario: plan.scenario, violation, runs, is_done }
    };
    let run = |plan: &PlanOf<S>, keep_text| run(plan, keep_text);
    let progress = |shrunk: &ShrinkResult<_>| progress(&unwrapped(shrunk.clone()));

    shrink_plan(&scenario.clone().into(), budget, run, progress).map(unwrapped)
}

/// Like [`shrink`], for a plan. If it aims faults, first call [`pinned`](crate::low_level::run::pinned).
pub fn shrink_plan<S: HasProperties + Shrinkable>(
    scenario: &PlanOf<S>,
    budget: Budget,
    run: impl Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    progress: impl Fn(&ShrinkResult<PlanOf<S>>) + Sync,
) -> Option<ShrinkResult<PlanOf<S>>>
where
    PlanOf<S>: Sync + Send,
{
    let first = caught(|| run(scenario, true));
    let mut shrinker =
        Shrinker::<S, _, _>::new(scenario, first.violation?, budget, &run, &progress);
    shrinker.is_fair = |plan| S::is_fair(plan);
    shrinker.simpler_clusters = S::simpler_clusters;

    // With a script or a schedule, the network's choices are explicit already.
    if scenario.script.is_empty() && scenario.network.schedule.is_none() {
        shrinker.try_candidates(with_independent_operations::<S>(scenario, &first.history));

        // Operations on other keys are usually irrelevant. The original scenario is the second choice, in case the
        // failure needs its clients as they are.
        if let Some(key) = &shrinker.best.violation.key {
            let candidates = vec![only_key(&shrinker.best.scenario, key), only_key(scenario, key)];
            shrinker.try_candidates(candidates);
        }

        shrinker.shrink_to_fixed_point();

        // The scenario is small now, so replace the network's randomness with an explicit schedule. A cut then does not
        // shift the fates on other links, and the fates themselves can be cut.
        let mut scheduled = shrinker.best.scenario.clone();
        scheduled.network.schedule = Some(caught(|| run(&scheduled, true)).sent);
        shrinker.try_candidates(vec![scheduled]);
    }

    shrinker.shrink_to_fixed_point();
    shrinker.merge_clients();
    Some(shrinker.best)
}
