//! The steps of a search that a policy decides, and the parts that all policies share.

use std::path::Path;

use sim_engine::{
    explore::{
        shard::run::ShardRun,
        shrink::ShrinkResult,
        sweep::{Sweep, SweepState},
    },
    record::tally::{Tally, Topic},
    run::Verdict,
};

use crate::{
    node::{adapter::Adapter, scenario::Plan},
    runner::Runner,
    sim::{arguments::ReplayArgs, progress::Progress, simulation::Simulation},
    verdict::{
        auditor::{FILES, TIMERS},
        failure::Failure,
    },
};

/// The default number of aimed runs for nodes that set timers or use files. These give faults more to hit.
const MORE_AIMED_RUNS: u32 = 6;

/// The way in which a simulation generates, confirms, shrinks and reports its runs.
pub(in crate::sim) trait Policy {
    /// Returns the simulation with the settings that it must measure before a sweep.
    fn rehearsed(&self) -> Result<Simulation, Box<Failure>>;

    /// Generates a run of a seed, without its earlier runs. Round 0 is its first, and later rounds are aimed.
    fn plan(&self, seed: u64, round: u32) -> Plan;

    /// Returns the number of passes over the seeds.
    fn passes(&self) -> u64;

    /// Runs the seeds, and confirms that their failures repeat. `progress` counts each seed once in each pass.
    /// A `shard` has only one pass, with the same result, and continues from its earlier state.
    fn sweep(
        &self,
        runner: &Runner,
        sweep: &Sweep,
        shard: Option<&ShardRun>,
        progress: &Progress,
    ) -> Result<SweepState, Box<Failure>>;

    /// Returns the plan of a seed's first failing run, or else that of its first run.
    fn failing_plan(&self, runner: &Runner, seed: u64) -> Plan;

    /// Shrinks a plan, unless it passes.
    fn shrink(&self, runner: &Runner, plan: &Plan) -> Option<ShrinkResult<Plan>>;

    /// Replays a plan that has just been saved as `path`, and returns its story.
    fn replay_saved(
        &self,
        runner: &Runner,
        plan: Plan,
        path: &Path,
    ) -> Result<String, Box<Failure>>;

    /// Checks that the nodes have all that a replay is asked to export.
    fn validate_replay(&self, args: &ReplayArgs) -> Result<(), Box<Failure>>;
}

impl Simulation {
    /// Returns the number of runs that each seed has, unless one fails.
    pub(in crate::sim) fn min_runs_per_seed(&self) -> u64 {
        1 + u64::from(self.aimed_run_count(&Tally::default()))
    }

    /// Returns the number of a seed's aimed runs. The default grows as soon as one has shown timers or files.
    pub(super) fn aimed_run_count(&self, tally: &Tally) -> u32 {
        let needs_more = [TIMERS, FILES].iter().any(|event| tally.count(Topic::Event, event) > 0);
        self.aimed_runs.unwrap_or(if needs_more { MORE_AIMED_RUNS } else { 1 })
    }
}

/// Returns the verdict of a run, with the counters and the log of the `earlier` runs of its seed added.
pub(super) fn combine(earlier: Verdict<Adapter>, mut next: Verdict<Adapter>) -> Verdict<Adapter> {
    next.tally.merge(&earlier.tally);
    next.hash ^= earlier.hash.rotate_left(1);
    next.events += earlier.events;
    next.simulated_us += earlier.simulated_us;
    next.cpu_beside += earlier.cpu_beside;
    next.text = next.text.map(|text| earlier.text.unwrap_or_default() + &text);
    next
}
