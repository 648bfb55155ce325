//! The search of state machines and services. Their runs are cheap and exact, so a failure is simply run again.

use std::path::Path;

use sim_engine::{
    explore::{
        offsets::Offsets,
        shard::run::ShardRun,
        shrink::ShrinkResult,
        sweep::{FIRST_RERUNS, Failed, Reruns, SeedRun, Sweep, SweepState, add_later_pass},
    },
    input::fault_table::FaultName,
    record::tally::Topic,
    run::Verdict,
};

use super::interface::{Policy, combine};
use crate::{
    generate::aimed_run,
    node::{adapter::Adapter, scenario::Plan},
    runner::Runner,
    sim::{arguments::ReplayArgs, progress::Progress, simulation::Simulation, summary::AIMED_RUN},
    verdict::{
        auditor::FILES,
        escapes,
        failure::{Failure, invalid},
        stats,
    },
};

/// A run with a long outage may take this fraction of `max_steps`.
const LONG_RUN_DIVISOR: u64 = 5;

/// The result of the aimed runs of one seed.
struct AimedRuns {
    /// The plan of the last run, if there was any.
    last_plan: Option<Plan>,
    /// The verdict of the last run, with the counters of all.
    verdict: Verdict<Adapter>,
}

pub(super) struct RustPolicy<'a> {
    pub(super) sim: &'a Simulation,
}

impl Policy for RustPolicy<'_> {
    fn plan(&self, seed: u64, round: u32) -> Plan {
        self.sim.settings.plan(seed, round, &self.sim.checks)
    }

    /// All seeds run without aiming first, because those failures are simpler. Where time is short, each seed's aimed runs
    /// follow its first at once.
    fn passes(&self) -> u64 {
        if self.sim.time_limit.is_some() { 1 } else { 2 }
    }

    fn sweep(
        &self,
        runner: &Runner,
        sweep: &Sweep,
        shard: Option<&ShardRun>,
        progress: &Progress,
    ) -> Result<SweepState, Box<Failure>> {
        let first = |seed: u64, keep_text: bool| {
            let is_early = seed.wrapping_sub(sweep.from) < FIRST_RERUNS;
            self.run_first(runner, seed, keep_text || is_early)
        };
        let aimed = |seed, keep_text| self.run_aimed(runner, seed, keep_text).verdict;
        let pass = |runs: &[SeedRun<'_, Adapter>], is_aimed: bool| {
            let progress = |done, _: Option<&Failed>| {
                let text = self.sim.describe_progress(sweep, done, is_aimed);
                progress.update(done + sweep.seeds * u64::from(is_aimed), text)
            };
            self.sim.sweep_pass(runner, sweep, shard, Reruns::BySweep, progress, runs)
        };

        if self.passes() == 1 || self.sim.aimed_runs == Some(0) {
            return pass(&[&first], false);
        }
        if shard.is_some() {
            return pass(&[&first, &aimed], false);
        }

        // No seed is finished before its aimed runs are.
        let mut state = SweepState { finished: Offsets::default(), ..pass(&[&first], false)? };
        let goes_on = state.swept.failed.is_empty() || !sweep.stop_at_first;
        if goes_on && state.interrupted_by.is_none() {
            let SweepState { swept, finished, interrupted_by } = pass(&[&aimed], true)?;
            add_later_pass(&mut state.swept, swept);
            state.finished = finished;
            state.interrupted_by = interrupted_by;
        }
        Ok(state)
    }

    fn failing_plan(&self, runner: &Runner, seed: u64) -> Plan {
        let first = self.plan(seed, 0);
        if runner.run(first.clone(), Some(seed), false).violation.is_none()
            && let AimedRuns { last_plan: Some(plan), verdict } =
                self.run_aimed(runner, seed, false)
            && verdict.violation.is_some()
        {
            return plan;
        }
        first
    }

    fn shrink(&self, runner: &Runner, plan: &Plan) -> Option<ShrinkResult<Plan>> {
        self.sim.shrink(runner, plan, |_| None)
    }

    fn replay_saved(
        &self,
        runner: &Runner,
        plan: Plan,
        path: &Path,
    ) -> Result<String, Box<Failure>> {
        runner.replay(&plan, path, &self.sim.output)
    }

    fn validate_replay(&self, args: &ReplayArgs) -> Result<(), Box<Failure>> {
        if args.logs.is_some() || args.cores.is_some() || args.stop_before_fault.is_some() {
            return Err(invalid(
                "--logs, --cores and --stop-before-fault need a cluster of programs",
            ));
        }
        Ok(())
    }
}

impl RustPolicy<'_> {
    /// Runs the first run of a seed, and its aimed runs if the sweep has one pass.
    fn run_first(&self, runner: &Runner, seed: u64, keep_text: bool) -> Verdict<Adapter> {
        let mut first = runner.run(self.plan(seed, 0), Some(seed), keep_text);
        escapes::count_thread_io(&mut first.tally);

        if self.passes() == 2 || first.violation.is_some() || self.sim.aimed_runs == Some(0) {
            return first;
        }
        let aimed = self.run_aimed(runner, seed, keep_text);
        combine(first, aimed.verdict)
    }

    /// Runs the aimed runs of a seed until one fails.
    fn run_aimed(&self, runner: &Runner, seed: u64, keep_text: bool) -> AimedRuns {
        let mut round = 0;
        let mut last_plan = None;
        let mut total = Verdict::<Adapter>::default();
        while total.violation.is_none() && round < self.sim.aimed_run_count(&total.tally) {
            round += 1;

            // A long outage comes last, because its length depends on the timers of the earlier runs.
            let is_last = round == self.sim.aimed_run_count(&total.tally);
            let long_plan = is_last.then(|| self.long_plan(seed, round, &total)).flatten();
            let plan = long_plan.unwrap_or_else(|| {
                // The first run shows whether the nodes use files, unless that is known.
                if self.sim.settings.names_file_fault()
                    || total.tally.count(Topic::Event, FILES) > 0
                {
                    self.sim.settings.storage_plan(seed, round, &self.sim.checks)
                } else {
                    self.plan(seed, round)
                }
            });

            let mut next = runner.run(plan.clone(), Some(seed), keep_text);
            next.tally.add(Topic::Event, AIMED_RUN);
            total = combine(total, next);
            last_plan = Some(plan);
        }
        AimedRuns { last_plan, verdict: total }
    }

    /// For some seeds, returns a run in which an outage outlasts the timers of the seed's `earlier` runs.
    fn long_plan(&self, seed: u64, round: u32, earlier: &Verdict<Adapter>) -> Option<Plan> {
        if !self.sim.settings.allows(FaultName::LongOutage) {
            return None;
        }

        // A step has at least one event, so a run at the earlier rate stays below the limit on steps.
        let events = self.sim.checks.max_steps / LONG_RUN_DIVISOR;
        let affordable_ms =
            events.saturating_mul(earlier.simulated_us / 1_000).checked_div(earlier.events)?;
        let outage_ms =
            aimed_run::outage_ms(seed, stats::timers_ms(&earlier.tally), affordable_ms)?;
        self.sim.settings.long_plan(seed, round, outage_ms, &self.sim.checks)
    }
}
