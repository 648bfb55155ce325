//! The runs of one seed.

use super::{simulation::Simulation, summary::AIMED_RUN};
use crate::{
    explore::{
        determinism::{is_nondeterministic, recheck},
        sweep::RERUN_INTERVAL,
    },
    generate::aimed_run,
    input::fault_table::FaultType,
    node::{adapter::Adapter, prefix_cache::CacheScope, scenario::Plan},
    record::tally::{Tally, Topic},
    run::Verdict,
    runner::Runner,
    story::timeline,
    util::panics::quiet_this_thread,
    verdict::{
        auditor::{FILES, TIMERS},
        escapes::{self, NOT_CHECKED},
        stats,
    },
};

/// The default number of aimed runs for nodes that set timers or use files. These give faults more to hit.
const MORE_AIMED_RUNS: u32 = 6;
/// A run with a long outage may take this fraction of `max_steps`.
const LONG_RUN_DIVISOR: u64 = 5;
/// The early seeds of a sweep of programs that run twice. They differ in kind, and only one delays a first failure.
const PROGRAM_RERUNS: [u64; 3] = [0, 17, 18];

/// The result of the aimed runs of one seed.
pub(super) struct AimedRuns {
    /// The plan of the last run, if there was any.
    last_plan: Option<Plan>,
    /// The verdict of the last run, with the counters of all.
    pub(super) verdict: Verdict<Adapter>,
}

impl Simulation {
    /// Returns the number of a seed's aimed runs. The default grows as soon as one has shown timers or files.
    fn aimed_run_count(&self, tally: &Tally) -> u32 {
        let needs_more = [TIMERS, FILES].iter().any(|event| tally.count(Topic::Event, event) > 0);
        self.aimed_runs.unwrap_or(if needs_more { MORE_AIMED_RUNS } else { 1 })
    }

    /// Runs the aimed runs of a seed until one fails.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn run_aimed(&self, runner: &Runner, seed: u64, keep_text: bool) -> AimedRuns {
        let mut round = 0;
        let mut last_plan = None;
        let mut total = Verdict::<Adapter>::default();
        while total.violation.is_none() && round < self.aimed_run_count(&total.tally) {
            round += 1;

            // A long outage comes last, because its length depends on the timers of the earlier runs.
            let is_last = round == self.aimed_run_count(&total.tally);
            let long_plan = is_last.then(|| self.long_plan(seed, round, &total)).flatten();
            let plan = long_plan.unwrap_or_else(|| {
                // The first run shows whether the nodes use files, unless that is known.
                if self.settings.names_file_fault() || total.tally.count(Topic::Event, FILES) > 0 {
                    self.settings.storage_plan(seed, round, &self.checks)
                } else {
                    self.settings.plan(seed, round, &self.checks)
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
    #[cfg_attr(feature = "lazy-engine", inline)]
    fn long_plan(&self, seed: u64, round: u32, earlier: &Verdict<Adapter>) -> Option<Plan> {
        if !self.settings.allows(FaultType::LongOutage) {
            return None;
        }

        // A step has at least one event, so a run at the earlier rate stays below the limit on steps.
        let events = self.checks.max_steps / LONG_RUN_DIVISOR;
        let affordable_ms =
            events.saturating_mul(earlier.simulated_us / 1_000).checked_div(earlier.events)?;
        let outage_ms =
            aimed_run::outage_ms(seed, stats::timers_ms(&earlier.tally), affordable_ms)?;
        self.settings.long_plan(seed, round, outage_ms, &self.checks)
    }

    /// Returns the plan of a seed's first failing run, or else that of its first run.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn plan_of(&self, runner: &Runner, seed: u64) -> Plan {
        let find = || {
            quiet_this_thread();
            if self.checks.has_programs() {
                return runner.pinned(&self.program_plan_of(runner, seed));
            }

            let first = self.settings.plan(seed, 0, &self.checks);
            let Verdict { violation, .. } = runner.run(first.clone(), Some(seed), false);
            if violation.is_none()
                && let AimedRuns { last_plan: Some(plan), verdict } =
                    self.run_aimed(runner, seed, false)
                && verdict.violation.is_some()
            {
                return runner.pinned(&plan);
            }
            runner.pinned(&first)
        };

        // A fresh thread, as in the sweep.
        let found = std::thread::scope(|scope| scope.spawn(find).join());
        found.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Returns the number of passes over the seeds. All seeds run without aiming first, because those failures are simpler. Where
    /// time is short, each seed's aimed runs follow its first at once.
    pub(super) fn passes(&self) -> u64 {
        if self.checks.has_programs() || self.time_limit.is_some() { 1 } else { 2 }
    }

    /// Runs the first run of a seed, and its aimed runs if the sweep has one pass.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn run_first(
        &self,
        runner: &Runner,
        seed: u64,
        keep_text: bool,
    ) -> Verdict<Adapter> {
        let mut first =
            runner.run(self.settings.plan(seed, 0, &self.checks), Some(seed), keep_text);
        escapes::count_thread_io(&mut first.tally);

        if self.passes() == 2 || first.violation.is_some() || self.aimed_runs == Some(0) {
            return first;
        }
        let aimed = self.run_aimed(runner, seed, keep_text);
        combine(first, aimed.verdict)
    }
}

/// The seeds of programs.
impl Simulation {
    /// Runs the seed at an `offset` of a sweep. If it fails, only its last run is repeated.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn run_program_seed(
        &self,
        runner: &Runner,
        seed: u64,
        offset: u64,
        keep_text: bool,
    ) -> Verdict<Adapter> {
        let is_sampled = PROGRAM_RERUNS.contains(&offset) || offset.is_multiple_of(RERUN_INTERVAL);

        self.run_program_plans(seed, |plan| {
            let run_cold = |keep_text| {
                quiet_this_thread();
                runner.run(plan.clone(), Some(seed), keep_text)
            };

            // The very first run may differ from all others, so its log must be comparable.
            let first_cold = (keep_text || offset == 0).then(|| run_cold(true));
            if let Some(verdict) = first_cold.as_ref().filter(|_| self.sweep_page.is_some()) {
                runner.sample_report.get_or_init(|| timeline::html::<Adapter>(&plan, verdict));
            }
            let mut cached = runner.run_cached(&plan, Some(seed), CacheScope::Boot);
            let is_compared = is_sampled || first_cold.is_some();
            if let Some(passed) = cached.take_if(|it| it.violation.is_none() && !is_compared) {
                return passed;
            }

            // A cold start decides. If it agrees with the cached run, the programs have also repeated.
            let mut verdict = first_cold.unwrap_or_else(|| run_cold(false));
            if cached.as_ref().map(outcome) == Some(outcome(&verdict)) {
                return verdict;
            }

            // A failure must repeat before it is shrunk. Without shrinking, the replay for its story shows that.
            let is_shrunk = verdict.violation.is_some() && self.shrink_runs != Some(0);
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

    /// Passes the plans of a seed to `run`, until one fails.
    fn run_program_plans(
        &self,
        seed: u64,
        run: impl Fn(Plan) -> Verdict<Adapter>,
    ) -> Verdict<Adapter> {
        let mut total = run(self.settings.plan(seed, 0, &self.checks));
        let mut round = 0;
        while total.violation.is_none() && round < self.aimed_run_count(&total.tally) {
            round += 1;
            let mut next = run(self.settings.program_plan(seed, round, &total.tally, &self.checks));
            next.tally.add(Topic::Event, AIMED_RUN);
            total = combine(total, next);
        }
        total
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn program_plan_of(&self, runner: &Runner, seed: u64) -> Plan {
        let failed = || runner.failed_runs().take_plan(seed);
        failed().unwrap_or_else(|| {
            self.run_program_plans(seed, |plan| runner.run(plan, Some(seed), false));
            failed().unwrap_or_else(|| self.settings.plan(seed, 0, &self.checks))
        })
    }
}

/// Describes a cached run that differs from two cold starts, for the list of what is not checked.
fn unconfirmed(seed: u64, cached: &Verdict<Adapter>) -> String {
    let what = cached
        .violation
        .as_ref()
        .map_or("another log".into(), |it| format!("a failure of {}", it.property));
    format!(
        "{NOT_CHECKED}seed {seed} has {what} only with the prefix cache; a snapshot is inexact or a program is nondeterministic, \
         so try --no-prefix-cache"
    )
}

/// Returns the hash of a run's log, and the property that it has violated.
fn outcome(verdict: &Verdict<Adapter>) -> (u64, Option<&'static str>) {
    (verdict.hash, verdict.violation.as_ref().map(|violation| violation.property))
}

/// Returns the verdict of a run, with the counters and the log of the `earlier` runs of its seed added.
fn combine(earlier: Verdict<Adapter>, mut next: Verdict<Adapter>) -> Verdict<Adapter> {
    next.tally.merge(&earlier.tally);
    next.hash ^= earlier.hash.rotate_left(1);
    next.events += earlier.events;
    next.simulated_us += earlier.simulated_us;
    next.cpu_beside += earlier.cpu_beside;
    next.text = next.text.map(|text| earlier.text.unwrap_or_default() + &text);
    next
}
