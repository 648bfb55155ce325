//! The search of a simulation: its regressions, its seeds, and the shrinking of a failure.

use std::{env, path::Path};

use super::{
    regressions::Regressions,
    simulation::Simulation,
    summary::{AIMED_RUN, Summary},
};
use crate::{
    check::violation::Violation,
    events::log::detail_this_thread,
    explore::{
        shrink::is_same_failure,
        sweep::{FIRST_RERUNS, Failed, Sweep, SweepResult, abandonable_sweep, is_nondeterministic},
    },
    generate::{aimed_run, settings::Settings},
    input::{
        fault_table::{ByDefault, FaultType, NodeKinds},
        scenario::validation::{Validation, within},
    },
    node::{
        adapter::Adapter,
        checks::{CONFIGURATION, micros},
        role::{self, Purpose},
        scenario::Plan,
    },
    record::tally::{Tally, Topic},
    run::Verdict,
    runner::{self, Runner},
    util::panics::{catch_quietly, quiet_this_thread},
    verdict::{
        auditor::{FILES, TIMERS},
        escapes,
        failure::{self, Failure, SCENARIO_VARIABLE, SEED_VARIABLE, invalid},
        stats,
    },
};

/// The environment variable that overrides the number of seeds.
const SEEDS_VARIABLE: &str = "HARNESS_SEEDS";
/// The default number of aimed runs for nodes that set timers or use files. These give faults more to hit.
const MORE_AIMED_RUNS: u32 = 6;
/// A run with a long outage may take this fraction of `max_steps`.
const LONG_RUN_DIVISOR: u64 = 5;
/// The maximum number of distinct failures that a sweep reports.
const MAX_FAILURES: usize = 10;

/// The result of the aimed runs of one seed.
struct AimedRuns {
    /// The plan of the last run, if there was any.
    last_plan: Option<Plan>,
    /// The verdict of the last run, with the counters of all.
    verdict: Verdict<Adapter>,
}

impl Simulation {
    /// Replays the saved regressions, and then runs the seeds on all cores.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn run(&self) -> Result<Summary, Box<Failure>> {
        self.validate()?;
        if let Some(path) = env::var_os(SCENARIO_VARIABLE) {
            self.replay(path.as_ref())?;
            return Ok(Summary {
                regressions: 1,
                swept: SweepResult::default(),
                not_checked: Vec::new(),
            });
        }

        // A single seed is run to reproduce its failure, so it skips the regressions and the check of coverage.
        let seed = number_from(SEED_VARIABLE)?;
        let seeds = number_from(SEEDS_VARIABLE)?;
        let regressions =
            if seed.is_none() { self.replay_regressions()? } else { Regressions::default() };
        let seeds = if seed.is_some() { 1 } else { seeds.unwrap_or(self.seeds) };

        let sweep = Sweep {
            from: seed.unwrap_or(0),
            seeds,
            jobs: Self::cores(),
            stop_at_first: !self.keeps_going,
            logs: None,
        };

        self.rehearsed()?.guard(move |sim, runner| {
            let swept = sim.sweep(runner, &sweep, |_| {})?;
            sim.check_seeds(runner, &swept, &regressions.failures, &sim.output.regressions())?;
            if seed.is_none() {
                sim.check_coverage(&swept)?;
            }
            Ok(sim.summary(&regressions, swept))
        })
    }

    /// Runs `job` with a watchdog for endless steps.
    pub(super) fn guard<R: Send + 'static>(
        &self,
        job: impl Fn(&Self, &Runner) -> Result<R, Box<Failure>> + Send + Sync + 'static,
    ) -> Result<R, Box<Failure>> {
        let sim = self.clone();
        Runner::guard(&self.checks, &self.output, move |runner| job(&sim, runner))
    }

    /// Runs a scenario file, and returns its story.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn replay(&self, path: &Path) -> Result<String, Box<Failure>> {
        self.validate_roles()?;
        runner::replay(failure::read(path, &self.checks)?, path, &self.output)
    }

    fn validate_roles(&self) -> Result<(), Box<Failure>> {
        if let Some(mistake) = &self.mistake {
            return Err(invalid(mistake));
        }
        if self.checks.is_plain() {
            Ok(())
        } else {
            role::validate(&self.checks.roles).map_err(invalid)
        }
    }

    /// Checks that the options are within their limits.
    pub(super) fn validate(&self) -> Result<(), Box<Failure>> {
        let min_requests = u32::from(!self.checks.has_role_for(Purpose::Script));
        let Settings { nodes, clients, operations, load_ms, client_timeout_us, .. } =
            &self.settings;
        let check = || -> Validation {
            within("the smallest cluster size", *nodes.start(), 1..=100)?;
            within("the largest cluster size", *nodes.end(), *nodes.start()..=100)?;
            within("clients", *clients, 1..=100)?;
            within("requests", *operations, min_requests..=10_000)?;
            within("warm_up, in ms,", self.settings.warm_up_ms, 0..=600_000)?;
            within(
                "script_limit, in ms,",
                micros(self.checks.script_limit) / 1_000,
                1..=3_600_000,
            )?;
            within("duration, in ms,", *load_ms, 100..=600_000)?;
            within("client_timeout, in ms,", client_timeout_us / 1_000, 1..=60_000)?;
            within("clock_drift, in ppm,", self.settings.drift_ppm, 0..=100_000)?;
            self.settings.steering.validate()?;
            within("aimed_runs", self.aimed_runs.unwrap_or(0), 0..=1_000)
        };
        check().map_err(invalid)?;
        self.validate_roles()?;
        self.validate_fault_names()?;

        if self.checks.tolerated > 0
            && self.aimed_runs == Some(0)
            && !self.checks.has_role_for(Purpose::Script)
        {
            return Err(invalid("tolerates applies to aimed runs, but aimed_runs is 0"));
        }
        self.checks
            .validate(*nodes.start(), self.settings.allows(FaultType::Partition))
            .map_err(invalid)
    }

    /// Checks the names that the test has passed to `without_fault` and `with_fault`.
    fn validate_fault_names(&self) -> Result<(), Box<Failure>> {
        let is_known = |name: &str| FaultType::all().any(|fault| fault.is_named(name));
        if let Some(name) = self.settings.disabled_faults.iter().find(|name| !is_known(name)) {
            let known = FaultType::all().filter(|fault| {
                fault.row().default == ByDefault::On && fault.row().nodes != NodeKinds::OwnJournal
            });
            let known = Vec::from_iter(known.map(FaultType::name)).join(", ");
            return Err(invalid(format!(
                "there is no fault named {name:?}; the faults are: {known}"
            )));
        }

        let is_optional = |name: &str| FaultType::optional().any(|fault| fault.is_named(name));
        if let Some(name) = self.settings.enabled_faults.iter().find(|name| !is_optional(name)) {
            let optional = Vec::from_iter(FaultType::optional().map(FaultType::name)).join(", ");
            return Err(invalid(format!(
                "with_fault names {name:?}, but the faults that are off by default are: {optional}"
            )));
        }
        Ok(())
    }

    /// Runs the aimed runs of a seed until one fails. `first` has the counters of its first run, which programs need.
    #[cfg_attr(feature = "lazy-engine", inline)]
    fn run_aimed(&self, runner: &Runner, seed: u64, first: &Tally, keep_text: bool) -> AimedRuns {
        // The default number grows as soon as a run has shown timers or files.
        let rounds = |tally: &Tally| {
            let needs_more =
                [TIMERS, FILES].iter().any(|event| tally.count(Topic::Event, event) > 0);
            self.aimed_runs.unwrap_or(if needs_more { MORE_AIMED_RUNS } else { 1 })
        };

        let mut round = 0;
        let mut last_plan = None;
        let mut total = Verdict::<Adapter>::default();
        while total.violation.is_none() && round < rounds(&total.tally) {
            round += 1;

            // A long outage comes last, because its length depends on the timers of the earlier runs.
            let is_last = round == rounds(&total.tally);
            let long_plan = (is_last && !self.checks.has_programs())
                .then(|| self.long_plan(seed, round, &total))
                .flatten();
            let plan = long_plan.unwrap_or_else(|| {
                if self.checks.has_programs() {
                    return self.settings.program_plan(seed, round, first, &self.checks);
                }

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
            let known = runner.failed_plans.lock().expect("lock is not poisoned").remove(&seed);
            if let Some(plan) = known {
                return runner.pinned(&plan);
            }

            let first = self.settings.plan(seed, 0, &self.checks);
            let Verdict { violation, tally, .. } = runner.run(first.clone(), Some(seed), false);
            if violation.is_none()
                && let AimedRuns { last_plan: Some(plan), verdict } =
                    self.run_aimed(runner, seed, &tally, false)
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
    fn run_first(&self, runner: &Runner, seed: u64, keep_text: bool) -> Verdict<Adapter> {
        let mut first =
            runner.run(self.settings.plan(seed, 0, &self.checks), Some(seed), keep_text);
        // The supervisor of a program reads and writes real files itself.
        if !self.checks.has_programs() {
            escapes::count_thread_io(&mut first.tally);
        }

        if self.passes() == 2 || first.violation.is_some() || self.aimed_runs == Some(0) {
            return first;
        }
        let aimed = self.run_aimed(runner, seed, &first.tally, keep_text);
        combine(first, aimed.verdict)
    }

    /// Runs the seeds. `progress` counts up to their number times that of the [passes](Self::passes).
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn sweep(
        &self,
        runner: &Runner,
        sweep: &Sweep,
        progress: impl Fn(u64) + Sync,
    ) -> Result<SweepResult, Box<Failure>> {
        let pass = |is_aimed: bool| {
            let run = |seed: u64, keep_text: bool| {
                quiet_this_thread();
                // State that outlives a run may make only the very first runs differ, which no rerun would show again.
                detail_this_thread();
                if is_aimed {
                    return self.run_aimed(runner, seed, &Tally::default(), keep_text).verdict;
                }
                let is_among_first = seed.wrapping_sub(sweep.from) < FIRST_RERUNS;
                self.run_first(runner, seed, keep_text || is_among_first)
            };

            let progress = |done| progress(done + sweep.seeds * u64::from(is_aimed));
            abandonable_sweep(sweep, run, progress, &runner.watchdog.is_abandoned, self.time_limit)
                .map_err(invalid)
        };

        let mut swept = pass(false)?;
        let goes_on = swept.failed.is_empty() || !sweep.stop_at_first;
        if self.passes() == 2 && self.aimed_runs != Some(0) && goes_on {
            add_aimed_pass(&mut swept, pass(true)?);
        }
        Ok(swept)
    }

    /// Fails if a regression or a seed has failed. It shrinks the first seed, or that of each distinct failure if the sweep
    /// keeps going, and saves the results in `directory`.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn check_seeds(
        &self,
        runner: &Runner,
        swept: &SweepResult,
        regressions: &[Failure],
        directory: &Path,
    ) -> Result<(), Box<Failure>> {
        if swept.seeds == 0 {
            return Err(Failure::new(
                CONFIGURATION,
                format!("no seed was run; `seeds` and {SEEDS_VARIABLE} must be at least 1"),
            ));
        }

        // Shrinking is costly, so only the first instance of each distinct failure is reported.
        let limit = if self.keeps_going { MAX_FAILURES } else { 1 };
        let mut seen: Vec<&Violation> = Vec::new();
        let mut is_new = |violation| {
            let is_new =
                seen.len() < limit && !seen.iter().any(|it| is_same_failure(it, violation));
            seen.extend(is_new.then_some(violation));
            is_new
        };

        let mut failures: Vec<Failure> =
            regressions.iter().filter(|it| is_new(&it.violation)).cloned().collect();
        for failed in swept.failed.iter().filter(|it| is_new(&it.violation)) {
            failures.push(*self.report_seed(runner, failed, directory));
        }

        for failure in failures.iter_mut().filter(|_| self.keeps_going) {
            let original = swept
                .failed
                .iter()
                .find(|it| Some(it.seed) == failure.seed)
                .map_or(&failure.violation, |it| &it.violation);
            failure.failed_seeds =
                swept.failed.iter().filter(|it| is_same_failure(original, &it.violation)).count()
                    as u64;
            failure.swept_seeds = swept.seeds;
        }

        let mut failures = failures.into_iter();
        let Some(first) = failures.next() else { return Ok(()) };
        Err(Box::new(Failure { others: failures.collect(), ..first }))
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn report_seed(&self, runner: &Runner, failed: &Failed, directory: &Path) -> Box<Failure> {
        let Failed { seed, violation } = failed;
        let mut failure = if is_nondeterministic(violation) || violation.property == CONFIGURATION {
            // Shrinking needs a run that repeats, and a mistake in the options has none to shrink.
            let mut violation = violation.clone();
            if self.checks.has_programs() {
                crate::explore::determinism::explain_for_programs(&mut violation);
            }
            violation.into()
        } else {
            // The test's generator of requests may be what has panicked.
            catch_quietly(|| self.plan_of(runner, *seed)).map_or_else(
                |_| violation.clone().into(),
                |plan| self.minimize(runner, &plan, violation, directory),
            )
        };

        failure.replay.get_or_insert_with(|| self.output.seed_command(*seed));
        failure.seed = Some(*seed);
        failure
    }
}

/// Adds the result of the aimed runs to that of the first runs of the same seeds.
fn add_aimed_pass(swept: &mut SweepResult, aimed: SweepResult) {
    // The sort is stable, so a seed that fails in both passes keeps the simpler failure of its first run.
    swept.failed.extend(aimed.failed);
    swept.failed.sort_by_key(|failed| failed.seed);
    swept.failed.dedup_by_key(|failed| failed.seed);

    swept.tally.merge(&aimed.tally);
    swept.hash = swept.hash.wrapping_add(aimed.hash);
    swept.events += aimed.events;
    swept.simulated_us += aimed.simulated_us;
    swept.cpu += aimed.cpu;
    swept.wall += aimed.wall;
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

/// Reads a number from an environment variable. An empty variable counts as unset.
fn number_from(variable: &str) -> Result<Option<u64>, Box<Failure>> {
    let value = env::var_os(variable).unwrap_or_default();
    let text = value.to_string_lossy();
    let invalid =
        |_| Failure::new(CONFIGURATION, format!("{variable} must be a number, but is {text:?}"));
    (!text.is_empty()).then(|| text.trim().parse().map_err(invalid)).transpose()
}
