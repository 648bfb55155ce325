//! Shrinking and hunting over tuned scenarios.
//!
//! To *shrink* is to minimize a failing scenario, and to *hunt* is to search for one. A *tuned* scenario also
//! has knobs, scheduling and server settings. Each `run` callback takes a scenario, and whether to keep the
//! text of its log.

use harness::low_level::{
    hunt::{Hunt, HuntResult},
    shrink::{Budget, ShrinkResult, Shrinkable, shrink_tuned},
};

use super::fault_budget::is_fair;
use crate::{
    scenario::{
        Drill, Plan, Scheduling, ServerSpec, TunedCluster, TunedScenario, runbook::Runbook,
    },
    system::{Store, Verdict},
};

/// Does what [`harness::low_level::shrink::shrink`] does, and also simplifies the tuning and the drill.
pub fn shrink(
    scenario: &TunedScenario,
    budget: Budget,
    run: impl Fn(&TunedScenario, bool) -> Verdict + Sync,
    progress: impl Fn(&ShrinkResult<TunedScenario>) + Sync,
) -> Option<ShrinkResult<TunedScenario>> {
    let plan: Plan = scenario.clone().into();
    let run_plan = |plan: &Plan, keep_text: bool| run(plan, keep_text);
    let report = |shrunk: &ShrinkResult<Plan>| progress(&to_scenario_result(shrunk));

    let shrunk = shrink_plan(&plan, budget, run_plan, report)?;
    Some(to_scenario_result(&shrunk))
}

/// Replaces the plan of a result with its scenario.
fn to_scenario_result(shrunk: &ShrinkResult<Plan>) -> ShrinkResult<TunedScenario> {
    let ShrinkResult { scenario: plan, violation, runs, is_done } = shrunk.clone();
    ShrinkResult { scenario: TunedScenario::clone(&plan), violation, runs, is_done }
}

/// Like [`shrink`], for a plan.
pub(crate) fn shrink_plan(
    plan: &Plan,
    budget: Budget,
    run: impl Fn(&Plan, bool) -> Verdict + Sync,
    progress: impl Fn(&ShrinkResult<Plan>) + Sync,
) -> Option<ShrinkResult<Plan>> {
    shrink_tuned(plan, budget, |plan| is_fair(plan), simpler_clusters, run, progress)
}

/// Does what [`harness::low_level::hunt::hunt`] does, for tuned scenarios.
pub fn hunt(
    config: Hunt,
    fresh: impl Fn(u64) -> TunedScenario,
    run: impl Fn(&TunedScenario, bool) -> Verdict + Sync,
    progress: impl Fn(u64, usize),
) -> HuntResult<TunedScenario> {
    harness::low_level::hunt::hunt_inputs(config, fresh, run, progress)
}

/// Returns simpler clusters, simplest first. `max_node` is the highest node that the scenario refers to.
pub fn simpler_clusters(cluster: &TunedCluster, max_node: u32) -> Vec<TunedCluster> {
    // The checks of a runbook depend on its cluster, so only steps are removed.
    if let Some(runbook) = &cluster.tuning.runbook {
        return without_one_step(cluster, runbook);
    }

    let mut all = simpler_tunings(cluster);
    // The node of the drill must remain too.
    let max_node = max_node.max(cluster.drill.map_or(0, Drill::node));
    for base in Store::simpler_clusters(cluster, max_node) {
        all.push(TunedCluster { base, ..cluster.clone() });
    }
    all
}

/// Returns copies of a cluster that each lack one step of its runbook, from the last step to the first.
fn without_one_step(cluster: &TunedCluster, runbook: &Runbook) -> Vec<TunedCluster> {
    let mut all = Vec::new();
    for index in (0..runbook.steps.len()).rev() {
        let mut shorter = runbook.clone();
        shorter.steps.remove(index);

        let mut simpler = cluster.clone();
        simpler.tuning.runbook = Some(shorter);
        all.push(simpler);
    }
    all
}

/// Returns copies of a cluster that each lack its drill or one part of its tuning.
fn simpler_tunings(cluster: &TunedCluster) -> Vec<TunedCluster> {
    let mut all = Vec::new();
    // Adds a candidate: a copy of the cluster with one change.
    let mut with = |change: &dyn Fn(&mut TunedCluster)| {
        let mut simpler = cluster.clone();
        change(&mut simpler);
        all.push(simpler);
    };

    with(&|cluster| cluster.drill = None);
    with(&|cluster| cluster.tuning.oracle = false);
    with(&|cluster| cluster.tuning.sessions = false);
    with(&|cluster| cluster.tuning.upgrade = None);
    with(&|cluster| cluster.tuning.moved_address = None);
    with(&|cluster| cluster.tuning.full_memory = None);
    with(&|cluster| cluster.tuning.lost_messages = None);
    with(&|cluster| cluster.tuning.stray_files = false);
    with(&|cluster| cluster.tuning.shared_slot = false);
    with(&|cluster| cluster.tuning.nonces = false);
    with(&|cluster| cluster.tuning.spread_tokens = false);

    for index in 0..cluster.tuning.graceful_stops.len() {
        with(&|cluster| _ = cluster.tuning.graceful_stops.remove(index));
    }
    for index in 0..cluster.tuning.reconfigurations.len() {
        with(&|cluster| _ = cluster.tuning.reconfigurations.remove(index));
    }

    with(&|cluster| cluster.tuning.server = ServerSpec::default());
    with(&|cluster| cluster.tuning.scheduling = Scheduling::default());
    with(&|cluster| cluster.tuning.knobs.clear());
    for name in cluster.tuning.knobs.keys() {
        with(&|cluster| _ = cluster.tuning.knobs.remove(name));
    }
    all
}
