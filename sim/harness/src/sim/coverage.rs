//! The proof that a sweep of programs has tested something: each operation, task and assertion has had its turn.

use sim_engine::{
    explore::sweep::SweepResult,
    record::tally::{Tally, Topic},
    util::text::count,
    workload::{LINEARIZABILITY, UNDECIDED},
};

use super::simulation::Simulation;
use crate::{
    node::task::{Task, TaskKind},
    verdict::{
        failure::{Failure, invalid},
        outcomes,
    },
};

/// The maximum number of assertions that a failure names.
const MAX_NAMED_ASSERTIONS: usize = 20;

/// Withholds the verdict if an operation or a task was tried, and never succeeded.
pub(super) fn check_successes(tally: &Tally) -> Result<(), Box<Failure>> {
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

fn has_run(label: &str, tally: &Tally) -> bool {
    outcomes::attempts(tally).any(|it| it.label == label)
}

fn is_action(task: &&Task) -> bool {
    matches!(task.kind, TaskKind::Action { .. })
}

impl Simulation {
    /// Withholds the verdict unless each operation and check has succeeded, and fails unless each assertion was reached.
    pub(super) fn check_program_coverage(&self, swept: &SweepResult) -> Result<(), Box<Failure>> {
        let tally = &swept.tally;
        let seeds = count(swept.seeds, "seed");
        check_successes(tally)?;

        let is_required = |name: &&String| {
            self.checks.vocabulary().is_some() && !self.checks.rejected.contains(&name.as_str())
        };
        let operations = self.checks.spec().own_operations.iter().filter(is_required);
        let tasks = self.checks.tasks().filter(|task| !is_action(task));
        let mut labels =
            operations.map(|name| outcomes::operation_label(name)).chain(tasks.map(Task::label));
        if let Some(label) = labels.find(|label| !has_run(label, tally)) {
            let advice = if label.contains("finally_") {
                "it needs its turn in a run in which no test command is killed"
            } else {
                "run more"
            };
            return Err(invalid(format!(
                "there is no verdict, because the {label} never ran in {seeds}; {advice}"
            )));
        }

        // A compose file is a test as it stands, so only a sweep shows whether its programs have assertions.
        let has_checks = self.checks.vocabulary().is_some()
            || self.checks.tasks().any(|task| !is_action(&task))
            || outcomes::assertions(tally).next().is_some();
        if !has_checks && !self.checks.images().is_empty() {
            return Err(invalid(format!(
                "there is no verdict, because no program has made an assertion in {seeds}, and nothing else is checked"
            )));
        }

        let unreached =
            Vec::from_iter(outcomes::assertions(tally).filter(|(_, count)| *count == 0));
        if unreached.is_empty() {
            return Ok(());
        }

        let mut message =
            format!("{seeds} never reached or satisfied {}:", count(unreached.len(), "assertion"));
        message.extend(
            unreached.iter().take(MAX_NAMED_ASSERTIONS).map(|(name, _)| format!("\n  {name}")),
        );
        Err(Failure::new("coverage", message))
    }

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

        let mut actions = self.checks.tasks().filter(is_action).map(Task::label);
        if let Some(label) = actions.find(|label| !has_run(label, tally)) {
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
        if !spec.own_operations.is_empty() && self.checks.tasks().all(|task| is_action(&task)) {
            gaps.push("the results of the operations, unless the client or an assertion checks them (`[[check]]`)".into());
        }
        gaps
    }
}
