//! Runs the plans of a node under a watchdog.

mod caches;
pub(crate) mod director;
mod failed_runs;
mod isolation;
mod limited_run;
pub(crate) mod long_probe;

use std::{
    any::Any,
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use sim_engine::{
    events::log::detail_this_thread,
    explore::{
        determinism::{explain_for_programs, recheck},
        sweep::{caught, is_nondeterministic, thread_cpu},
    },
    input::scenario::Setup as _,
    platform::{
        exports::Collected,
        prefix_cache::{CacheAccess, CacheScope},
    },
    run::{RUNAWAY, STEP_LIMIT, Verdict, pinned},
    util::{interrupt, names::with_node_names, panics::quiet_this_thread},
};

pub(crate) use self::limited_run::cancellation;
use self::{
    caches::Caches, failed_runs::FailedRuns, isolation::run_isolated, limited_run::run_limited,
    long_probe::LongProbe,
};
use crate::{
    generate::role_plans::fit_to_roles,
    node::{
        adapter::Adapter,
        checks::{CONFIGURATION, Checks},
        fault_points::firings,
        role::Purpose,
        scenario::Plan,
        watchdog::{Activity, FatalStep, Hung, Progress, Watchdog},
    },
    verdict::{
        escapes::NOT_CHECKED,
        explanations,
        failure::{Failure, Output, invalid},
        futility,
    },
};

/// The environment variable with which every cached run is compared with its cold start.
const CHECK_CACHE_VARIABLE: &str = "HARNESS_CHECK_CACHE";

type AnyResult = Box<dyn Any + Send>;
type Job = dyn Fn(&Runner) -> Result<AnyResult, Box<Failure>> + Send + Sync;

/// What is needed to repeat a run that hangs.
pub(crate) struct Origin {
    plan: Plan,
    /// The seed that generated the plan, if any.
    seed: Option<u64>,
}

/// The means to run plans while a watchdog polls for a step that does not return.
pub struct Runner {
    pub(crate) watchdog: Arc<Watchdog<Origin>>,
    /// The step before which every run stops, because it does not return.
    fatal_step: Option<FatalStep>,
    skips_destructors: bool,
    /// What the run with hooks that precedes all others has not checked.
    warm_up: OnceLock<Vec<String>>,
    failed_runs: Mutex<FailedRuns>,
    /// The prefix caches that its runs share.
    pub caches: Caches,
    /// The report of a sweep's first run, for its page.
    pub sample_report: OnceLock<String>,
    /// The long probe, or its plan if it has failed. The first seed that needs it runs it.
    pub long_probe: OnceLock<Result<LongProbe, Box<Plan>>>,
    /// Whether SIGINT or SIGTERM cancels its runs.
    is_cancellable: AtomicBool,
}

impl Runner {
    fn new(watchdog: &Arc<Watchdog<Origin>>, skips_destructors: bool) -> Self {
        Self {
            watchdog: watchdog.clone(),
            fatal_step: None,
            skips_destructors,
            warm_up: OnceLock::new(),
            failed_runs: Mutex::default(),
            caches: Caches::default(),
            sample_report: OnceLock::new(),
            long_probe: OnceLock::new(),
            is_cancellable: AtomicBool::new(false),
        }
    }

    /// Calls `job`, whose runs fail at once after SIGINT or SIGTERM. Their verdicts then mean nothing.
    pub fn cancellable<R>(&self, job: impl FnOnce() -> R) -> R {
        let before = self.is_cancellable.swap(true, Ordering::Relaxed);
        let result = job();
        self.is_cancellable.store(before, Ordering::Relaxed);
        result
    }

    /// Returns whether a signal has cancelled the present job.
    pub fn is_cancelled(&self) -> bool {
        self.is_cancellable.load(Ordering::Relaxed) && interrupt::received().is_some()
    }

    /// Runs `job`. If one of its steps does not return, returns that failure instead.
    pub(crate) fn guard<R: Send + 'static>(
        checks: &Checks,
        output: &Output,
        job: impl Fn(&Self) -> Result<R, Box<Failure>> + Send + Sync + 'static,
    ) -> Result<R, Box<Failure>> {
        let boxed = move |runner: &Self| Ok(Box::new(job(runner)?) as AnyResult);
        let result = Self::guard_boxed(checks, output, Arc::new(boxed))?;
        Ok(*result.downcast().expect("the job returns this type"))
    }

    /// The compiler would copy the watchdog and its thread for each type of job.
    fn guard_boxed(
        checks: &Checks,
        output: &Output,
        job: Arc<Job>,
    ) -> Result<AnyResult, Box<Failure>> {
        let attempt = |skips_destructors| {
            let job = job.clone();
            Watchdog::guard(checks.step_timeout, move |watchdog| {
                job(&Self::new(watchdog, skips_destructors))
            })
        };

        // Leaking every process takes memory, so it is the last resort.
        let result = match attempt(false) {
            Err(Hung { suspects_destructors: true, .. }) => attempt(true),
            result => result,
        };
        result.unwrap_or_else(|hung| Err(Self::report_hung(checks, output, hung)))
    }

    /// Repeats a run up to the step that does not return, and reports it.
    fn report_hung(checks: &Checks, output: &Output, hung: Hung<Origin>) -> Box<Failure> {
        let Hung { input: origin, step, .. } = hung;
        let seed = origin.seed;
        let names = origin.plan.cluster.node_names();

        // The supervisor finds an endless program by its calls and its CPU time. Real time shows only that the host is slow.
        if let Some(node) = step.late_node().filter(|_| checks.has_programs()) {
            let cause = format!(
                "there is no verdict, because a step of n{node} took longer than `step_timeout` in real time; \
                 raise that limit, or run fewer jobs on this machine"
            );
            return Box::new(Failure { seed, ..*invalid(with_node_names(&cause, &names)) });
        }

        let mut violation = step.violation();
        violation.what = with_node_names(&violation.what, &names);
        if step.activity == Activity::Callback {
            // A story needs the callbacks too.
            let replay = seed.map(|seed| output.seed_command(seed));
            return Box::new(Failure { seed, replay, ..*Box::<Failure>::from(violation) });
        }

        // The rerun fails just before the step, so that it has a story. It skips destructors, which may hang too.
        let output = output.clone();
        let rerun = Watchdog::guard(checks.step_timeout, move |watchdog| {
            let violation = step.violation();
            let runner = Self { fatal_step: Some(step), ..Self::new(watchdog, true) };
            let mut plan = origin.plan.clone();
            plan.cluster.prefix_cache = None;
            let plan = runner.pinned(&plan);
            let path = output.save(&plan, &violation, &output.scratch())?;
            runner.replay(&plan, &path, &output)
        });

        // The rerun of a nondeterministic node may pass, or hang elsewhere.
        let failure = rerun.ok().and_then(Result::err).unwrap_or_else(|| violation.into());
        Box::new(Failure { seed, ..*failure })
    }

    /// Runs a plan, which may be that of a `seed`.
    pub fn run(&self, plan: Plan, seed: Option<u64>, keep_text: bool) -> Verdict<Adapter> {
        if !plan.cluster.checks.has_hooks {
            return self.run_here(plan, seed, keep_text);
        }

        // Libraries initialize their statics in the first run of a process, with random numbers and hash maps that no later run
        // takes. So that run is discarded, except for its escapes: a file or a thread in a static is opened only there.
        let escapes = self.warm_up.get_or_init(|| {
            let verdict = run_isolated(0, &|| {
                quiet_this_thread();
                let mut plan = plan.clone();
                plan.cluster.checks.exports = None;
                plan.cluster.checks.allows_real_io = true;
                self.run_here(plan, seed, false)
            });
            let names = verdict.tally.checks().map(|(name, _)| name.to_owned());
            names.filter(|name| name.starts_with(NOT_CHECKED)).collect()
        });

        let mut verdict = run_isolated(plan.seed, &|| self.run_here(plan.clone(), seed, keep_text));
        for escape in escapes {
            verdict.tally.add_checks(escape.clone(), 1);
        }
        verdict
    }

    fn run_here(&self, mut plan: Plan, seed: Option<u64>, keep_text: bool) -> Verdict<Adapter> {
        if !plan.cluster.checks.run_settings().may_diverge {
            return self.attempt(plan, seed, keep_text);
        }

        // Only the runs that precede a sweep teach others, so that no seed depends on an earlier one.
        if !plan.cluster.is_rehearsal && !plan.cluster.is_probe {
            plan.cluster.wait_loops = plan.cluster.wait_loops.fork();
        }
        plan.cluster.wait_loops.attempt(|| {
            if let Some(exports) = &plan.cluster.checks.exports {
                *exports.collected() = Collected::default();
            }
            self.attempt(plan.clone(), seed, keep_text)
        })
    }

    fn attempt(&self, mut plan: Plan, seed: Option<u64>, keep_text: bool) -> Verdict<Adapter> {
        let cancelled = || Verdict { violation: Some(cancellation()), ..Verdict::default() };
        if self.is_cancelled() {
            return cancelled();
        }

        let known_loops = plan.cluster.wait_loops.lines().len();
        let progress = Progress::new(keep_text, self.fatal_step.clone(), self.skips_destructors);
        progress.attach();
        plan.cluster.checks.progress = progress.clone();

        // The limit belongs to the test, which may have gained goals since the scenario was saved.
        if let Some(limit_us) = plan.cluster.checks.convergence_us() {
            plan.converge_within_ms = (limit_us + plan.cluster.client_timeout_us) / 1_000;
        }
        let checks = &plan.cluster.checks;
        if checks.has_role_for(Purpose::Client)
            || checks.has_role_for(Purpose::Admin)
            || checks.has_start_up()
        {
            // Their operations and steps may take their time before the goals get theirs.
            plan.converge_within_ms += checks.time_limit_us() / 1_000;
        }
        let futile = if keep_text { futility::omissions(&plan) } else { Vec::new() };
        fit_to_roles(&mut plan);

        let settings = plan.cluster.checks.run_settings();
        let origin = Arc::new(Origin { plan, seed });
        let _registration = self.watchdog.watch(progress.clone(), origin.clone());
        let cpu_before = settings.is_costly.then(thread_cpu);
        let mut verdict =
            caught(|| run_limited(&origin.plan, keep_text, futile, || self.is_cancelled()));
        if let Some(before) = cpu_before {
            origin.plan.cluster.checks.cpu_time.add_run(thread_cpu() - before);
        }

        // A scheduler sends its signal to the programs too, so even a run that has reached its end may be disturbed.
        if self.is_cancelled() {
            return cancelled();
        }
        if origin.plan.cluster.wait_loops.lines().len() > known_loops {
            return verdict;
        }

        if let Some(violation) = &mut verdict.violation
            && [RUNAWAY, STEP_LIMIT].contains(&violation.property)
        {
            if settings.sees_state {
                progress.explain(violation);
            }
            explanations::omit_late_messages(&mut verdict.told);
        }

        if let Some(violation) = &mut verdict.violation {
            violation.what = with_node_names(&violation.what, &origin.plan.cluster.node_names());
            if keep_text {
                explanations::annotate_cycle(&origin.plan, &mut verdict);
            }
        }

        let checks = &origin.plan.cluster.checks;
        if let Some(known) = verdict
            .violation
            .as_ref()
            .filter(|it| it.property != CONFIGURATION)
            .and_then(|it| checks.known_failures.iter().find(|known| known.matches(it)))
        {
            verdict.tally.add_checks(known.counter(), 1);
            verdict.violation = None;
        }
        if verdict.violation.is_some() && settings.is_costly {
            let is_cold = origin.plan.cluster.prefix_cache.is_none();
            self.failed_runs().add(&origin.plan, seed.filter(|_| is_cold), verdict.hash);
        }
        verdict
    }

    /// Runs a plan of programs with the prefix cache, unless that is off or fails. The verdict may guide a search, but only a
    /// cold start can confirm it.
    pub fn run_cached(
        &self,
        plan: &Plan,
        seed: Option<u64>,
        scope: CacheScope,
    ) -> Option<Verdict<Adapter>> {
        let has_shared_part = scope == CacheScope::EntireRun || plan.cluster.boot_seed.is_some();
        if !plan.cluster.checks.has_prefix_cache || !has_shared_part {
            return None;
        }

        let cache = self.caches.of_family(plan.cluster.boot_seed)?;
        let mut cached = plan.clone();
        cached.cluster.prefix_cache = Some(CacheAccess { cache, scope });
        let verdict = self.run(cached, seed, false);

        // The supervisor reports its own troubles under this property.
        let is_suspect = verdict.violation.as_ref().is_some_and(|it| it.property == CONFIGURATION);
        let is_checked = is_suspect || std::env::var_os(CHECK_CACHE_VARIABLE).is_some();
        if is_checked && self.run(plan.clone(), seed, false).hash != verdict.hash {
            self.caches.turn_off();
            return None;
        }
        Some(verdict)
    }

    /// Returns the costly runs that have failed.
    pub fn failed_runs(&self) -> MutexGuard<'_, FailedRuns> {
        self.failed_runs.lock().expect("lock is not poisoned")
    }

    /// Returns a plan that lists the faults that `plan` aims, and the fault points that fire in it.
    pub(crate) fn pinned(&self, plan: &Plan) -> Plan {
        let mut listed = pinned(plan, || self.run(plan.clone(), None, true));
        if std::mem::take(&mut listed.cluster.draws_fault_points) {
            let tally = self.run(plan.clone(), None, false).tally;
            let fired = firings(&tally).filter(|(_, firings)| *firings > 0);
            listed.cluster.fault_points = fired.map(|(name, _)| name.into()).collect();
        }
        listed
    }

    /// Runs a plan for its story, and fails if a second run differs.
    pub fn run_repeatably(&self, plan: &Plan) -> Result<Verdict<Adapter>, Box<Failure>> {
        // The host makes runs differ only rarely, so the log of the first must be comparable.
        let may_diverge = plan.cluster.checks.run_settings().may_diverge;
        if may_diverge {
            detail_this_thread();
        }

        let verdict = self.run(plan.clone(), None, true);
        if self.failed_runs().has_repeated(verdict.hash) {
            return Ok(verdict);
        }

        let first_text = verdict.text.as_ref().filter(|_| may_diverge).cloned();
        let rerun = |keep_text| {
            quiet_this_thread();
            self.run(plan.clone(), None, keep_text)
        };
        match recheck(verdict.hash, verdict.violation.clone(), first_text, rerun) {
            Some(mut violation) if is_nondeterministic(&violation) => {
                if may_diverge {
                    explain_for_programs(&mut violation);
                }
                Err(violation.into())
            }
            _ => Ok(verdict),
        }
    }

    /// Runs the plan of the file `path`, and returns its story. If it fails, also writes its report.
    pub(crate) fn replay(
        &self,
        plan: &Plan,
        path: &Path,
        output: &Output,
    ) -> Result<String, Box<Failure>> {
        output.report(plan, &self.run_repeatably(plan)?, path)
    }
}

/// Like [`Runner::replay`], with a watchdog of its own.
pub(crate) fn replay(plan: Plan, path: &Path, output: &Output) -> Result<String, Box<Failure>> {
    let checks = plan.cluster.checks.clone();
    let path = path.to_owned();
    let copy = output.clone();
    Runner::guard(&checks, output, move |runner| runner.replay(&plan, &path, &copy))
}
