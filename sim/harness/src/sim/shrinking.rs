//! The shrinking of a failure, and its report.

use std::path::Path;

use sim_engine::{
    check::violation::Violation,
    explore::{
        shrink::{Budget, ShrinkResult, frugal::shrink_frugally, shrink_plan},
        sweep::DETERMINISM,
    },
    run::{RUNAWAY, STEP_LIMIT, Verdict},
    util::{interrupt, panics::quiet_this_thread, text::count},
};

use super::{progress::Progress, simulation::Simulation};
use crate::{
    generate::role_plans::fit_to_roles,
    node::{adapter::Adapter, scenario::Plan},
    runner::Runner,
    verdict::{drift, failure::Failure},
};

impl Simulation {
    /// Shrinks a scenario that has shown `violation`, saves the result in `directory`, and reports it.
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
            } else if interrupt::received().is_some() {
                is_cut_short = true;
                Some(scenario.clone())
            } else {
                self.policy().shrink(runner, scenario).map(|shrunk| {
                    is_cut_short = !shrunk.is_done && !self.shrink_for.is_zero();
                    shrunk.scenario
                })
            };

        // The report comes from a replay of the saved plan, so it shows what the user's own replay will.
        let replayed = shrunk.map(|mut plan| {
            fit_to_roles(&mut plan);
            self.begin_stage("replay for the story");
            self.save_and_replay(runner, plan, violation, directory)
        });

        // The runs that confirm the result take long too, and an interruption must find the file that was announced.
        if self.shrink_runs.is_some() {
            self.output.remove_checkpoint(None);
        }

        match replayed {
            Some(Err(mut failure)) => {
                if let Some(story) = failure.story.as_mut().filter(|_| is_cut_short) {
                    story.push_str(if interrupt::received().is_some() {
                        "Shrinking was interrupted; this is the smallest failure so far.\n"
                    } else if self.shrink_runs.is_some() {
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

    /// Saves a plan that has shown `violation`, and reports its replay.
    pub fn save_and_replay(
        &self,
        runner: &Runner,
        mut plan: Plan,
        violation: &Violation,
        directory: &Path,
    ) -> Result<String, Box<Failure>> {
        // The file comes first: its name then depends only on the plan, and a program may list the directory that gains it.
        plan.cluster.programs = self.checks.fingerprints();
        plan.cluster.images = self.checks.images();
        let path = self.output.save(&plan, violation, directory)?;
        self.policy().replay_saved(runner, plan, &path)
    }

    /// Shrinks a scenario within the test's budget. `run_cached` may supply the verdict of a candidate more cheaply.
    pub fn shrink(
        &self,
        runner: &Runner,
        scenario: &Plan,
        run_cached: impl Fn(&Plan) -> Option<Verdict<Adapter>> + Sync,
    ) -> Option<ShrinkResult<Plan>> {
        let budget = Budget { time: self.shrink_for, jobs: Self::cores() };
        let caller = std::thread::current().id();
        let run = |scenario: &Plan, keep_text: bool| {
            if std::thread::current().id() != caller {
                quiet_this_thread();
            }
            let cached = if keep_text { None } else { run_cached(scenario) };
            cached.unwrap_or_else(|| runner.run(scenario.clone(), None, keep_text))
        };

        let Some(max_runs) = self.shrink_runs else {
            return runner.cancellable(|| shrink_plan(scenario, budget, run, |_| {}));
        };

        self.begin_stage("shrinking");
        let progress = match self.checks.live_status.clone() {
            Some(status) => Progress::within(status),
            None => Progress::new(None, "shrinking".into(), self.output.prints_progress),
        };
        let save = |ShrinkResult { scenario: plan, .. }: &ShrinkResult<Plan>| {
            let operations = count(plan.operations.len(), "operation");
            let faults = count(plan.faults.len() + plan.planned_faults().len(), "fault");
            let mut message = format!("shrinking: {operations} and {faults}");

            // The result is saved elsewhere, and reports its own error.
            if let Ok(checkpoint) = self.output.save_checkpoint(None, plan) {
                message += &format!(" in {}", checkpoint.display());
            }
            progress.update(0, message);
        };

        runner.cancellable(|| shrink_frugally(scenario, budget, max_runs, run, save))
    }
}
