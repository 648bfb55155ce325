//! The steps of a search that a policy decides, and the parts that all policies share.

use std::{fmt::Debug, panic::RefUnwindSafe, path::Path, sync::Arc, time::Duration};

use sim_engine::{
    explore::{
        shard::run::ShardRun,
        shrink::ShrinkResult,
        sweep::{Sweep, SweepResult, SweepState},
    },
    input::fault::FaultKind,
    record::tally::Tally,
    run::Verdict,
};

use crate::{
    node::{adapter::Adapter, scenario::Plan},
    runner::Runner,
    sim::{arguments::ReplayArgs, gaps::Gap, progress::Progress},
    verdict::failure::Failure,
};

/// The way in which a simulation generates, confirms, shrinks and reports its runs. The defaults suit state machines and
/// services.
pub trait Policy {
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

    /// Checks that the cluster starts without faults, if a search would rehearse that.
    fn check_start(&self, _: &Runner) -> Result<(), Box<Failure>> {
        Ok(())
    }

    /// Tries variants of a regression that has passed, if its replay proves too little. Fails if one of them does.
    fn retry(
        &self,
        _: &Runner,
        _: &Regression<'_>,
        _: &Progress,
    ) -> Result<Option<Retried>, Box<Failure>> {
        Ok(None)
    }

    /// Fails if a sweep without a failure has missed something that only this policy requires.
    fn check_coverage(&self, _: &SweepResult) -> Result<(), Box<Failure>> {
        Ok(())
    }

    /// Returns the runs of this policy that a sweep with these counters lacks.
    fn gaps(&self, _: &Tally) -> Vec<Gap> {
        Vec::new()
    }

    /// Returns the means to abridge a summary, if it would be too long.
    fn screen(&self) -> Option<Arc<dyn Screen>> {
        None
    }
}

/// A saved failure whose replay has passed.
pub struct Regression<'a> {
    /// Its file.
    pub path: &'a Path,
    /// The content of that file.
    pub plan: &'a Plan,
    /// The result of the replay.
    pub verdict: &'a Verdict<Adapter>,
    /// The real time after which no retry may start.
    pub time_limit: Option<Duration>,
}

/// The result of retries that have not failed.
pub struct Retried {
    /// What they have shown, for the list of what is not checked.
    pub description: String,
    /// The missed faults that the retries have made up for.
    pub struck: Vec<FaultKind>,
}

/// Abridges the summary that the command line prints. `--verbose`, the page and the JSON leave nothing out.
pub trait Screen: Debug + Send + Sync + RefUnwindSafe {
    /// Describes the outcomes of the operations and the tasks.
    fn attempt_lines(&self, tally: &Tally) -> Vec<String>;

    /// Returns the lines for the most important gaps, wrapped to `width`.
    fn gap_lines(&self, gaps: &[Gap], width: usize) -> Vec<String>;
}

/// Returns the verdict of a run, with the counters and the log of the `earlier` runs of its seed added.
pub fn combine(earlier: Verdict<Adapter>, mut next: Verdict<Adapter>) -> Verdict<Adapter> {
    next.tally.merge(&earlier.tally);
    next.hash ^= earlier.hash.rotate_left(1);
    next.events += earlier.events;
    next.simulated_us += earlier.simulated_us;
    next.cpu_beside += earlier.cpu_beside;
    next.text = next.text.map(|text| earlier.text.unwrap_or_default() + &text);
    next
}
