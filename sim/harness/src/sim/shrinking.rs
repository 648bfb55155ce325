//! The shrinking of a failure, and its report.

use std::path::Path;

use super::{progress::Progress, simulation::Simulation};
use crate::{
    check::violation::Violation,
    explore::{
        shrink::{Budget, ShrinkResult, frugal::shrink_frugally, is_same_failure, shrink_plan},
        sweep::DETERMINISM,
    },
    generate::role_plans::fit_to_roles,
    node::{host_reads::HostReads, prefix_cache::CacheScope, scenario::Plan},
    run::{RUNAWAY, STEP_LIMIT},
    runner::Runner,
    util::{panics::quiet_this_thread, text::count},
    verdict::{
        drift,
        failure::{self, Failure},
    },
};

impl Simulation {
    /// Shrinks a scenario that has shown `violation`, saves the result in `directory`, and reports it.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn minimize(
        &self,
        runner: &Runner,
        scenario: &Plan,
        violation: &Violation,
        directory: &Path,
    ) -> Box<Failure> {
        let scenario = &drift::unrecorded(scenario);

        // Every run of a runaway takes as long as its limit allows.
        let mut is_cut_short = false;
        let shrunk =
            if [RUNAWAY, STEP_LIMIT].contains(&violation.property) || self.shrink_runs == Some(0) {
                Some(scenario.clone())
            } else {
                self.shrink(runner, scenario).map(|shrunk| {
                    is_cut_short = !shrunk.is_done && !self.shrink_for.is_zero();
                    shrunk.scenario
                })
            };

        // The report comes from a replay of the saved plan, so it shows what the user's own replay will.
        let replayed = shrunk.map(|mut plan| {
            fit_to_roles(&mut plan);
            self.save_and_replay(runner, plan, violation, directory)
        });

        match replayed {
            Some(Err(mut failure)) => {
                if let Some(story) = failure.story.as_mut().filter(|_| is_cut_short) {
                    story.push_str(if self.shrink_runs.is_some() {
                        "Shrinking has used up its runs or its time; the command `shrink` resumes it from this scenario.\n"
                    } else {
                        "Shrinking ran out of time; raise `shrink_for` for a shorter story.\n"
                    });
                }
                failure
            }
            // The violation stands, even if a rerun passes.
            Some(Ok(_)) | None => {
                let what = format!(
                    "{}\nA rerun passed, so the system is nondeterministic.",
                    violation.what
                );
                Violation { what, also: vec![DETERMINISM], ..violation.clone() }.into()
            }
        }
    }

    /// Saves a plan that has shown `violation`, and reports its replay. A scenario of programs also records that run.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(super) fn save_and_replay(
        &self,
        runner: &Runner,
        mut plan: Plan,
        violation: &Violation,
        directory: &Path,
    ) -> Result<String, Box<Failure>> {
        // The file comes first: its name then depends only on the plan, and a program may list the directory that gains it.
        plan.cluster.programs = self.checks.fingerprints();
        let path = self.output.save(&plan, violation, directory)?;
        if !self.checks.has_programs() {
            return runner.replay(&plan, &path, &self.output);
        }

        plan.cluster.host_reads = Some(HostReads::default());
        let verdict = runner.run_repeatably(&plan)?;
        if verdict.violation.is_some() {
            drift::record(&mut plan, &verdict);
            failure::write(&path, &plan.text())?;
        }
        self.output.report(&plan, &verdict, &path)
    }

    /// Shrinks with the prefix cache, and again without it if a cold start does not confirm the result.
    #[cfg_attr(feature = "lazy-engine", inline)]
    fn shrink(&self, runner: &Runner, scenario: &Plan) -> Option<ShrinkResult<Plan>> {
        let shrunk = self.shrink_once(runner, scenario);
        if !self.checks.has_programs() || !self.checks.has_prefix_cache {
            return shrunk;
        }

        let is_confirmed = shrunk.as_ref().is_some_and(|shrunk| {
            let cold = runner.run(shrunk.scenario.clone(), None, false).violation;
            cold.is_some_and(|it| is_same_failure(&shrunk.violation, &it))
        });
        if is_confirmed {
            return shrunk;
        }
        runner.caches.turn_off();
        self.shrink_once(runner, scenario)
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn shrink_once(&self, runner: &Runner, scenario: &Plan) -> Option<ShrinkResult<Plan>> {
        let budget = Budget { time: self.shrink_for, jobs: Self::cores() };
        let caller = std::thread::current().id();
        let run = |scenario: &Plan, keep_text: bool| {
            if std::thread::current().id() != caller {
                quiet_this_thread();
            }
            let cached =
                (!keep_text).then(|| runner.run_cached(scenario, None, CacheScope::EntireRun));
            cached.flatten().unwrap_or_else(|| runner.run(scenario.clone(), None, keep_text))
        };

        let Some(max_runs) = self.shrink_runs else {
            return shrink_plan(scenario, budget, run, |_| {});
        };

        let checkpoint = self.output.checkpoint(None);
        let progress = Progress::new(None, "shrinking".into(), self.output.prints_progress);
        let save = |ShrinkResult { scenario: plan, .. }: &ShrinkResult<Plan>| {
            let operations = count(plan.operations.len(), "operation");
            let faults = count(plan.faults.len() + plan.planned_faults().len(), "fault");
            progress.update(
                0,
                format!("shrinking: {operations} and {faults} in {}", checkpoint.display()),
            );
            // The result is saved elsewhere, and reports its own error.
            let _ = failure::write(&checkpoint, &plan.text());
        };

        let shrunk = shrink_frugally(scenario, budget, max_runs, run, save);
        self.output.remove_checkpoint(None);
        shrunk
    }
}
