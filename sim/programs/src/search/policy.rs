//! The search of programs. Their runs are costly, so they share a prefix cache, and only a cold start confirms a failure.

use std::{
    cell::Cell,
    path::Path,
    sync::{Arc, Mutex, OnceLock},
};

use harness::{
    Failure,
    arguments::ReplayArgs,
    guest::CONFIGURATION,
    policy::{
        Policy, Regression, Retried, Screen, Simulation,
        plans::Plan,
        reports::{Gap, NOT_CHECKED, Progress, drift, write},
        runs::{
            AGED_RUN, AIMED_RUN, Adapter, FURTHER_SINGLE_FAULT_RUN, LongProbe, Runner,
            SINGLE_FAULT_RUN, combine,
        },
    },
};
use sim_engine::{
    check::violation::Violation,
    events::log::without_detail,
    explore::{
        determinism::{is_nondeterministic, recheck},
        shard::run::ShardRun,
        shrink::{ShrinkResult, is_same_failure},
        sweep::{Failed, RERUN_INTERVAL, Reruns, Sweep, SweepResult, SweepState},
    },
    platform::prefix_cache::CacheScope,
    record::{
        host_reads::HostReads,
        tally::{AGE_LIMIT, Tally, Topic},
    },
    run::{EXIT, Verdict},
    story::timeline,
    util::{
        interrupt,
        panics::quiet_this_thread,
        text::{one_line, truncated},
    },
    workload::LINEARIZABILITY,
};

use super::{
    coverage,
    generate::{ProgramSettings, SingleFault, is_aged_seed},
    rehearsal,
    retries::Retries,
    screen::StackScreen,
};

/// The early seeds of a sweep that run twice. They differ in kind, and come too late to delay most failures.
const EARLY_RERUNS: [u64; 2] = [17, 18];

pub(super) struct ProgramPolicy<'a> {
    sim: &'a Simulation,
    settings: ProgramSettings,
}

impl Policy for ProgramPolicy<'_> {
    fn plan(&self, seed: u64, round: u32) -> Plan {
        self.plan_after(seed, round, &Tally::default())
    }

    fn passes(&self) -> u64 {
        1
    }

    fn sweep(
        &self,
        runner: &Runner,
        sweep: &Sweep,
        shard: Option<&ShardRun>,
        progress: &Progress,
    ) -> Result<SweepState, Box<Failure>> {
        let sim = self.sim;
        let announced = Mutex::new(Vec::new());
        let first_hash = OnceLock::new();
        let run = |seed: u64, keep_text| {
            let offset = seed.wrapping_sub(sweep.from);
            self.run_seed(runner, seed, offset, keep_text, &first_hash)
        };
        let progress = |done, failed: Option<&Failed>| {
            if let Some(Failed { seed, violation }) = failed
                && sim
                    .is_new_failure(&mut announced.lock().expect("lock is not poisoned"), violation)
            {
                progress.announce(&self.save_unshrunk(runner, *seed, violation));
            }
            progress.update(done, sim.describe_progress(sweep, done, false));
        };

        let mut state =
            sim.sweep_pass(runner, sweep, shard, Reruns::ByCaller, progress, &[&run])?;

        // Only a sweep that passes needs this proof that its programs repeat, because a failure is repeated itself.
        let swept = &mut state.swept;
        if swept.seeds > 0 && swept.failed.is_empty() && state.interrupted_by.is_none() {
            let hash = first_hash.get().copied();
            let failed = runner.cancellable(|| self.repeat_first_run(runner, sweep.from, hash));
            state.interrupted_by = interrupt::received();
            swept.failed.extend(failed.filter(|_| state.interrupted_by.is_none()));
        }

        let earlier_cpu = shard.map(|shard| shard.earlier.swept.cpu).unwrap_or_default();
        swept.cpu = earlier_cpu + sim.checks.cpu_time.usage().total();
        Ok(state)
    }

    fn failing_plan(&self, runner: &Runner, seed: u64) -> Plan {
        let failed = || runner.failed_runs().take_plan(seed);
        failed().unwrap_or_else(|| {
            self.run_plans(runner, seed, |plan| runner.run(plan, Some(seed), false));
            failed().unwrap_or_else(|| self.plan(seed, 0))
        })
    }

    /// Shrinks with the prefix cache, and again without it if a cold start does not confirm the result.
    fn shrink(&self, runner: &Runner, plan: &Plan) -> Option<ShrinkResult<Plan>> {
        let run_cached = |plan: &Plan| runner.run_cached(plan, None, CacheScope::EntireRun);
        let is_confirmed = |shrunk: &ShrinkResult<Plan>| {
            let cold = runner.run(shrunk.scenario.clone(), None, false).violation;
            cold.is_some_and(|cold| is_same_failure(&shrunk.violation, &cold))
        };

        let shrunk = self.sim.shrink(runner, plan, run_cached);
        if !self.sim.checks.has_prefix_cache || shrunk.as_ref().is_some_and(is_confirmed) {
            return shrunk;
        }
        runner.caches.turn_off();
        self.sim.shrink(runner, plan, run_cached)
    }

    /// Also records the run in the file, so that a later replay can report how it differs.
    fn replay_saved(
        &self,
        runner: &Runner,
        mut plan: Plan,
        path: &Path,
    ) -> Result<String, Box<Failure>> {
        plan.cluster.host_reads = Some(HostReads::default());
        let verdict = runner.run_repeatably(&plan)?;
        if verdict.violation.is_some() {
            drift::record(&mut plan, &verdict);
            write(path, &plan.text())?;
        }
        self.sim.output.report(&plan, &verdict, path)
    }

    fn validate_replay(&self, _: &ReplayArgs) -> Result<(), Box<Failure>> {
        Ok(())
    }

    fn check_start(&self, runner: &Runner) -> Result<(), Box<Failure>> {
        rehearsal::rehearse(self.sim, runner, &HostReads::default()).map(drop)
    }

    /// Retries a regression unless its replay is known to be the saved run.
    fn retry(
        &self,
        runner: &Runner,
        regression: &Regression<'_>,
        progress: &Progress,
    ) -> Result<Option<Retried>, Box<Failure>> {
        if !drift::is_inconclusive(regression.plan, regression.verdict) {
            return Ok(None);
        }
        Retries::new(self.sim, regression).run(runner, regression.time_limit, progress).map(Some)
    }

    fn check_coverage(&self, swept: &SweepResult) -> Result<(), Box<Failure>> {
        coverage::check(&self.sim.checks, swept)
    }

    fn gaps(&self, tally: &Tally) -> Vec<Gap> {
        let single_faults = coverage::missing_single_faults(self.sim, tally);
        single_faults.into_iter().chain(coverage::missing_age(self.sim, tally)).collect()
    }

    fn screen(&self) -> Option<Arc<dyn Screen>> {
        if self.sim.checks.images().is_empty() {
            return None;
        }
        Some(Arc::new(StackScreen::new(&self.sim.checks)))
    }
}

impl<'a> ProgramPolicy<'a> {
    pub(super) fn new(sim: &'a Simulation) -> Self {
        Self { sim, settings: ProgramSettings::of(sim) }
    }

    /// Runs the seed at an `offset` of a sweep. If it fails, only its last run is repeated. The sweep's first run sets `first_hash`.
    fn run_seed(
        &self,
        runner: &Runner,
        seed: u64,
        offset: u64,
        keep_text: bool,
        first_hash: &OnceLock<u64>,
    ) -> Verdict<Adapter> {
        let is_sampled =
            EARLY_RERUNS.contains(&offset) || offset > 0 && offset.is_multiple_of(RERUN_INTERVAL);
        let is_first_run = Cell::new(offset == 0);

        self.run_plans(runner, seed, |plan| {
            let run_cold = |keep_text| {
                quiet_this_thread();
                runner.run(plan.clone(), Some(seed), keep_text)
            };

            let mut first_cold = keep_text.then(|| run_cold(true));
            if is_first_run.take() {
                let verdict = first_cold.unwrap_or_else(|| self.run_sample(runner, seed, &plan));
                if verdict.violation.is_none() {
                    first_hash.get_or_init(|| verdict.hash);
                    return verdict;
                }
                first_cold = Some(verdict);
            }

            let mut cached = runner.run_cached(&plan, Some(seed), CacheScope::Boot);
            let is_compared = is_sampled || first_cold.is_some();
            if let Some(passed) =
                cached.take_if(|cached| cached.violation.is_none() && !is_compared)
            {
                return passed;
            }

            // A cold start decides. If it agrees with the cached run, the programs have also repeated.
            let mut verdict = first_cold.unwrap_or_else(|| run_cold(false));
            if cached.as_ref().map(outcome) == Some(outcome(&verdict)) {
                return verdict;
            }

            // A failure must repeat before it is shrunk. Without shrinking, the replay for its story shows that.
            let is_shrunk = verdict.violation.is_some() && self.sim.shrink_runs != Some(0);
            if cached.is_some() || is_sampled || is_shrunk {
                verdict.violation =
                    recheck(verdict.hash, verdict.violation.take(), verdict.text.clone(), run_cold);
            }

            if let Some(cached) = cached
                && !verdict.violation.as_ref().is_some_and(is_nondeterministic)
            {
                runner.caches.turn_off();
                verdict.tally.add_checks(unconfirmed(seed, &cached), 1);
            }
            verdict
        })
    }

    /// Runs a plan from a cold start, and keeps its report for the sweep's page, if there is one.
    fn run_sample(&self, runner: &Runner, seed: u64, plan: &Plan) -> Verdict<Adapter> {
        quiet_this_thread();
        let has_page = self.sim.sweep_page.is_some();
        let mut verdict = without_detail(|| runner.run(plan.clone(), Some(seed), has_page));
        if has_page && !runner.is_cancelled() {
            runner.sample_report.get_or_init(|| timeline::html::<Adapter>(plan, &verdict));
        }

        // Only a detailed text can be compared with that of a rerun.
        verdict.text = None;
        verdict
    }

    /// Repeats the first run of a seed, which has passed, and returns the failure if the two differ. Its `hash` is unknown
    /// if an earlier process has run it.
    fn repeat_first_run(&self, runner: &Runner, seed: u64, hash: Option<u64>) -> Option<Failed> {
        let plan = self.plan(seed, 0);
        let rerun = |keep_text| {
            quiet_this_thread();
            runner.run(plan.clone(), Some(seed), keep_text)
        };
        let hash = hash.unwrap_or_else(|| rerun(false).hash);
        recheck(hash, None, None, rerun).map(|violation| Failed { seed, violation })
    }

    /// Returns the fault of a run, if it is one of the first of a stack. Those count from seed 0, whichever seeds a sweep has.
    fn single_fault(&self, seed: u64, round: u32) -> Option<SingleFault> {
        let position = seed.checked_mul(self.sim.min_runs_per_seed())?.checked_add(round.into())?;
        let faults = self.settings.single_faults(&self.sim.checks);
        let is_certain = u64::from(round) < self.sim.min_runs_per_seed();
        faults.get(usize::try_from(position).ok()?).copied().filter(|_| is_certain)
    }

    /// Generates a run of a seed. `earlier` has the counters of the seed's earlier runs.
    fn plan_after(&self, seed: u64, round: u32, earlier: &Tally) -> Plan {
        let Self { settings, sim: Simulation { checks, .. } } = self;
        match self.single_fault(seed, round) {
            Some(fault) => settings.single_fault_plan(fault, seed, round, checks),
            None => settings.program_plan(seed, round, earlier, checks),
        }
    }

    /// Runs the long probe, and returns its result, or the plan that fails.
    fn run_long_probe(&self, runner: &Runner) -> Result<LongProbe, Box<Plan>> {
        quiet_this_thread();
        let plan = |drains| self.settings.long_probe(drains, &self.sim.checks);
        let run = |drains| {
            let mut plan = plan(drains);
            plan.cluster.is_long_probe = true;
            runner.run(plan, None, false)
        };

        let first = run(false);
        let Some(Violation { property, .. }) = first.violation else {
            return Ok(LongProbe { tally: first.tally, delayed_property: None });
        };
        // No backlog excuses these.
        if [EXIT, LINEARIZABILITY].contains(&property) {
            return Err(plan(false).into());
        }

        // A test's checks allow for the requests of an ordinary run, so their time may be too short for the bulk.
        let drained = run(true);
        if drained.violation.is_some() {
            return Err(plan(true).into());
        }
        Ok(LongProbe { tally: drained.tally, delayed_property: Some(property) })
    }

    /// Generates the aged run of a seed, if the cluster has periodic work. If the long probe fails, that is the run.
    fn aged_plan(&self, runner: &Runner, seed: u64, counters: &mut Tally) -> Option<Plan> {
        let Self { settings, sim: Simulation { checks, .. } } = self;
        let probed = match runner.long_probe.get_or_init(|| self.run_long_probe(runner)) {
            Ok(probed) => probed,
            Err(failing) => return Some(Plan::clone(failing)),
        };

        let limit = settings.describe_age_limit(probed, checks);
        counters.add_checks(format!("{AGE_LIMIT}{limit}"), 1);
        settings.aged_plan(seed, probed, checks)
    }

    /// Passes the plans of a seed to `run`, until one fails.
    fn run_plans(
        &self,
        runner: &Runner,
        seed: u64,
        run: impl Fn(Plan) -> Verdict<Adapter>,
    ) -> Verdict<Adapter> {
        let mut total = run(self.plan(seed, 0));
        if self.single_fault(seed, 0).is_some() {
            total.tally.add(Topic::Event, SINGLE_FAULT_RUN);
        }

        let mut round = 0;
        while total.violation.is_none() && round < self.sim.aimed_run_count(&total.tally) {
            round += 1;
            let mut next = run(self.plan_after(seed, round, &total.tally));
            let has_single_fault = self.single_fault(seed, round).is_some();
            let event = if has_single_fault { FURTHER_SINGLE_FAULT_RUN } else { AIMED_RUN };
            next.tally.add(Topic::Event, event);
            total = combine(total, next);
        }

        let is_due =
            total.violation.is_none() && is_aged_seed(seed) && coverage::has_aged_runs(self.sim);
        if is_due && let Some(plan) = self.aged_plan(runner, seed, &mut total.tally) {
            let mut next = run(plan);
            next.tally.add(Topic::Event, AGED_RUN);
            total = combine(total, next);
        }
        total
    }

    /// Saves the failure of a seed, so that an interruption cannot lose it. Returns the line that announces it.
    fn save_unshrunk(&self, runner: &Runner, seed: u64, violation: &Violation) -> String {
        // The seed of `doctor` has other runs in a sweep.
        let subject = if self.settings.is_fault_free {
            "the run without faults".into()
        } else {
            format!("seed {seed}")
        };
        let summary = truncated(one_line(violation.what.lines().next().unwrap_or_default()));
        let line = format!("{subject} fails: {} ({summary})", violation.property);

        let is_wanted = self.sim.output.is_command_line && violation.property != CONFIGURATION;

        match runner
            .failed_runs()
            .plan(seed)
            .filter(|_| is_wanted)
            .map(|plan| self.sim.output.save_checkpoint(Some(seed), plan))
        {
            Some(Ok(path)) => {
                format!("{line}; until it is shrunk, its scenario is {}", path.display())
            }
            Some(Err(error)) => format!("{line}; {}", error.violation.what),
            None => line,
        }
    }
}

/// Describes a cached run that differs from two cold starts, for the list of what is not checked.
fn unconfirmed(seed: u64, cached: &Verdict<Adapter>) -> String {
    let what = cached
        .violation
        .as_ref()
        .map_or("another log".into(), |violation| format!("a failure of {}", violation.property));
    format!(
        "{NOT_CHECKED}seed {seed} has {what} only with the prefix cache; a snapshot is inexact or a program is nondeterministic, \
         so try --no-prefix-cache"
    )
}

/// Returns the hash of a run's log, and the property that it has violated.
fn outcome(verdict: &Verdict<Adapter>) -> (u64, Option<&'static str>) {
    (verdict.hash, verdict.violation.as_ref().map(|violation| violation.property))
}
