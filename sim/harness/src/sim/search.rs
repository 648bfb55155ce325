//! The search of a simulation: its regressions, its seeds, and the shrinking of a failure.

use std::{env, path::Path};

use sim_engine::{
    check::violation::Violation,
    events::log::detail_this_thread,
    explore::{
        determinism::explain_for_programs,
        distinct::MAX_FAILURES,
        shard::run::ShardRun,
        shrink::is_same_failure,
        sweep::{
            Control, Failed, OnSignal, Reruns, SeedRun, Sweep, SweepResult, SweepState,
            controlled_sweep, is_nondeterministic,
        },
    },
    input::{
        fault_table::{ByDefault, FaultName, NodeKinds},
        scenario::validation::{Validation, within},
    },
    util::{
        fresh_thread,
        panics::{catch_quietly, quiet_this_thread},
        text::count,
    },
};

use super::{
    progress::Progress, regressions::Regressions, simulation::Simulation, summary::Summary,
};
use crate::{
    generate::settings::Settings,
    node::{
        adapter::Adapter,
        checks::{CONFIGURATION, micros},
        role::{self, Purpose},
        scenario::Plan,
    },
    runner::{self, Runner},
    verdict::failure::{self, Failure, SCENARIO_VARIABLE, SEED_VARIABLE, invalid},
};

/// The environment variable that overrides the number of seeds.
const SEEDS_VARIABLE: &str = "HARNESS_SEEDS";

impl Simulation {
    /// Replays the saved regressions, and then runs the seeds on all cores.
    pub fn run(&self) -> Result<Summary, Box<Failure>> {
        self.validate()?;
        if let Some(path) = env::var_os(SCENARIO_VARIABLE) {
            self.replay(path.as_ref())?;
            return Ok(Summary::new(1, SweepResult::default(), Vec::new()));
        }

        // A single seed is run to reproduce its failure, so it skips the regressions and the check of coverage.
        let seed = number_from(SEED_VARIABLE)?;
        let seeds = number_from(SEEDS_VARIABLE)?;
        let dated = self.dated()?;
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

        dated.rehearsed()?.guard(move |sim, runner| {
            let swept = sim.policy().sweep(runner, &sweep, None, &Progress::hidden())?.swept;
            sim.check_seeds(runner, &swept, &regressions.failures, &sim.output.regressions())?;
            if seed.is_none() {
                sim.check_completeness(&swept, &regressions)?;
            }
            Ok(sim.summary(&regressions, swept))
        })
    }

    /// Runs `job` with a watchdog for endless steps.
    pub fn guard<R: Send + 'static>(
        &self,
        job: impl Fn(&Self, &Runner) -> Result<R, Box<Failure>> + Send + Sync + 'static,
    ) -> Result<R, Box<Failure>> {
        let sim = self.clone();
        Runner::guard(&self.checks, &self.output, move |runner| job(&sim, runner))
    }

    /// Runs a scenario file, and returns its story.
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
        self.warn_of_misspelled_properties();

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

        if self.settings.date.is_some() && !self.checks.has_programs() {
            return Err(invalid("a date applies only to programs, and this cluster has none"));
        }
        if self.checks.tolerated > 0
            && self.aimed_runs == Some(0)
            && !self.checks.has_role_for(Purpose::Script)
        {
            return Err(invalid("tolerates applies to aimed runs, but aimed_runs is 0"));
        }
        self.checks
            .validate(*nodes.start(), self.settings.allows(FaultName::Partition))
            .map_err(invalid)
    }

    /// Checks the names that the test has passed to `without_fault` and `with_fault`.
    fn validate_fault_names(&self) -> Result<(), Box<Failure>> {
        if let Some(name) = &self.unknown_fault {
            let known = FaultName::all().filter(|fault| {
                fault.row().default == ByDefault::On && fault.row().nodes != NodeKinds::OwnJournal
            });
            let known =
                Vec::from_iter(known.map(|fault| fault.title(self.story_style()))).join(", ");
            return Err(invalid(format!(
                "there is no fault named {name:?}; the faults are: {known}"
            )));
        }

        if let Some(name) = &self.unknown_optional_fault {
            let optional =
                FaultName::optional().map(FaultName::name).collect::<Vec<_>>().join(", ");
            return Err(invalid(format!(
                "{} names {name:?}, but the faults that are off by default are: {optional}",
                self.checks.option("with_fault", "`faults.with`")
            )));
        }
        Ok(())
    }

    /// Makes one pass over the seeds, in which each has `runs`. After a seed, `progress` receives the number of seeds
    /// that are done, and that seed's failure.
    pub fn sweep_pass(
        &self,
        runner: &Runner,
        sweep: &Sweep,
        shard: Option<&ShardRun>,
        reruns: Reruns,
        progress: impl Fn(u64, Option<&Failed>) + Sync,
        runs: &[SeedRun<'_, Adapter>],
    ) -> Result<SweepState, Box<Failure>> {
        let runs = Vec::from_iter(runs.iter().map(|run| {
            move |seed, keep_text| {
                quiet_this_thread();
                // State that outlives a run may make only the very first runs differ, which no rerun would show again.
                detail_this_thread();
                run(seed, keep_text)
            }
        }));
        let runs = Vec::from_iter(runs.iter().map(|run| run as SeedRun<'_, Adapter>));

        let empty = SweepState::default();
        let control = Control {
            is_abandoned: &runner.watchdog.is_abandoned,
            time_limit: shard.map_or(self.time_limit, |shard| shard.time_limit),
            reruns,
            on_signal: OnSignal::DropSeeds,
            earlier: shard.map_or(&empty, |shard| &shard.earlier),
            on_seed: &|state, failed| {
                progress(state.swept.seeds, failed);
                shard.map_or(Ok(()), |shard| shard.save_if_due(state))
            },
        };
        runner.cancellable(|| controlled_sweep(sweep, &runs, &control)).map_err(invalid)
    }

    /// Describes a pass of a sweep in which `done` seeds have finished.
    pub fn describe_progress(&self, sweep: &Sweep, done: u64, is_aimed: bool) -> String {
        match self.time_limit {
            Some(limit) => {
                format!("{} done; the last starts by {} s", count(done, "seed"), limit.as_secs())
            }
            None if is_aimed => {
                format!("the aimed runs of {done} of {} done", count(sweep.seeds, "seed"))
            }
            None => format!("{done} of {} done", count(sweep.seeds, "seed")),
        }
    }

    /// Adds a failure to those that a sweep reports, unless they have its like or are complete. Shrinking is costly.
    pub fn is_new_failure(&self, seen: &mut Vec<Violation>, violation: &Violation) -> bool {
        let limit = if self.keeps_going { MAX_FAILURES } else { 1 };
        let is_new = seen.len() < limit && !seen.iter().any(|it| is_same_failure(it, violation));
        seen.extend(is_new.then(|| violation.clone()));
        is_new
    }

    /// Fails if a regression or a seed has failed. It shrinks the first seed, or that of each distinct failure if the sweep
    /// keeps going, and saves the results in `directory`.
    pub(super) fn check_seeds(
        &self,
        runner: &Runner,
        swept: &SweepResult,
        regressions: &[Failure],
        directory: &Path,
    ) -> Result<(), Box<Failure>> {
        if swept.seeds == 0 && regressions.is_empty() {
            return Err(Failure::new(
                CONFIGURATION,
                format!("no seed was run; `seeds` and {SEEDS_VARIABLE} must be at least 1"),
            ));
        }

        self.warn_of_unseen_properties(swept);

        let mut seen = Vec::new();
        let mut is_new = |violation| self.is_new_failure(&mut seen, violation);

        let mut failures: Vec<Failure> =
            regressions.iter().filter(|it| is_new(&it.violation)).cloned().collect();
        for failed in swept.failed.iter().filter(|it| is_new(&it.violation)) {
            failures.push(*self.report_seed(runner, failed, directory));
        }

        if failures.iter().all(|failure| failure.scenario.is_some()) {
            for failed in &swept.failed {
                self.output.remove_checkpoint(Some(failed.seed));
            }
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

    /// Returns the plan of a seed's first failing run, or else that of its first run, with its aimed faults listed.
    pub(super) fn plan_of(&self, runner: &Runner, seed: u64) -> Plan {
        let find = || {
            quiet_this_thread();
            runner.pinned(&self.policy().failing_plan(runner, seed))
        };

        // A fresh thread, as in the sweep.
        let found = fresh_thread::run(find);
        found.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn report_seed(&self, runner: &Runner, failed: &Failed, directory: &Path) -> Box<Failure> {
        let Failed { seed, violation } = failed;
        let mut failure = if is_nondeterministic(violation) || violation.property == CONFIGURATION {
            // Shrinking needs a run that repeats, and a mistake in the options has none to shrink.
            let mut violation = violation.clone();
            if self.checks.run_settings().may_diverge {
                explain_for_programs(&mut violation);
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

/// Reads a number from an environment variable. An empty variable counts as unset.
fn number_from(variable: &str) -> Result<Option<u64>, Box<Failure>> {
    let value = env::var_os(variable).unwrap_or_default();
    let text = value.to_string_lossy();
    let invalid =
        |_| Failure::new(CONFIGURATION, format!("{variable} must be a number, but is {text:?}"));
    (!text.is_empty()).then(|| text.trim().parse().map_err(invalid)).transpose()
}
