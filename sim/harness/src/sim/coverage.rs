//! The proof that a sweep has tested each optional part of its test, such as an action or a fault that is off by default.

use sim_engine::{
    explore::sweep::SweepResult,
    record::tally::{Tally, Topic},
    util::text::count,
    workload::{LINEARIZABILITY, UNDECIDED},
};

use super::simulation::Simulation;
use crate::{
    node::task::Task,
    verdict::{
        failure::{Failure, invalid},
        outcomes,
    },
};

/// Withholds the verdict if an operation or a task was tried, and never succeeded.
pub fn check_successes(tally: &Tally) -> Result<(), Box<Failure>> {
    let Some(attempts) = outcomes::attempts(tally).find(|it| it.successes == 0) else {
        return Ok(());
    };

    Err(invalid(format!(
        "there is no verdict, because the {} never succeeded in {}. Its commonest error: {}",
        attempts.label,
        count(attempts.total, "attempt"),
        attempts.commonest_error.unwrap_or("none")
    )))
}

impl Simulation {
    /// Withholds the verdict if the description of the test has a part that no run can have.
    pub(super) fn check_omissions(&self) -> Result<(), Box<Failure>> {
        if self.omissions.is_empty() {
            return Ok(());
        }
        Err(invalid(format!(
            "nothing has failed, but there is no verdict, because:\n  {}",
            self.omissions.join("\n  ")
        )))
    }

    /// Withholds the verdict if no run has had an action, a fault that the file turns on, or a decided history. A single run may
    /// lack each of these.
    pub(super) fn check_optional_parts(&self, swept: &SweepResult) -> Result<(), Box<Failure>> {
        let tally = &swept.tally;
        let seeds = count(swept.seeds, "seed");
        let no_verdict = |cause| Err(invalid(format!("there is no verdict, because {cause}")));

        let mut actions = self.checks.tasks().filter(|task| task.is_action()).map(Task::label);
        if let Some(label) = actions.find(|label| !outcomes::has_run(label, tally)) {
            return no_verdict(format!("the {label} never ran in {seeds}; run more"));
        }

        let mut enabled = self.settings.enabled_faults.iter().map(|fault| fault.name());
        if self.checks.is_from_file
            && let Some(name) = enabled.find(|name| tally.count(Topic::Fault, name) == 0)
        {
            return no_verdict(format!(
                "the fault {name:?} never struck in {seeds}; run more, or remove it from `faults.with`"
            ));
        }

        let has_decided = tally.checks().any(|(name, _)| name == LINEARIZABILITY);
        if tally.count(Topic::Event, UNDECIDED) > 0 && !has_decided {
            return no_verdict(format!(
                "the checker has decided no history in {seeds}; raise `linearizability_budget`"
            ));
        }
        Ok(())
    }

    /// Describes what the user's own operations and tasks leave unchecked.
    pub(super) fn gaps_of_programs(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        let spec = self.checks.spec();
        if !spec.own_operations.is_empty() && self.checks.tasks().all(|task| task.is_action()) {
            gaps.push("the results of the operations, unless the client or an assertion checks them (`[[check]]`)".into());
        }
        gaps
    }
}
