//! The proof that a sweep of programs has tested something, and the runs that it lacks.

use harness::{
    Failure,
    guest::Task,
    policy::{
        Simulation,
        plans::Checks,
        reports::{Gap, GapKind, check_successes, invalid, outcomes},
        runs::single_fault_runs,
    },
};
use sim_engine::{
    explore::sweep::SweepResult,
    record::tally::{AGE_LIMIT, Tally},
    util::text::count,
};

use super::generate::{FIRST_AGED_SEED, ProgramSettings};

/// The maximum number of assertions that a failure names.
const MAX_NAMED_ASSERTIONS: usize = 20;

/// Withholds the verdict unless each operation and check has succeeded, and fails unless each assertion was reached.
pub(super) fn check(checks: &Checks, swept: &SweepResult) -> Result<(), Box<Failure>> {
    let tally = &swept.tally;
    let seeds = count(swept.seeds, "seed");
    check_successes(tally)?;

    let is_required =
        |name: &&String| checks.vocabulary().is_some() && !checks.rejected.contains(&name.as_str());
    let operations = checks.spec().own_operations.iter().filter(is_required);
    let tasks = checks.tasks().filter(|task| !task.is_action());
    let mut labels =
        operations.map(|name| outcomes::operation_label(name)).chain(tasks.map(Task::label));
    if let Some(label) = labels.find(|label| !outcomes::has_run(label, tally)) {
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
    let has_checks = checks.vocabulary().is_some()
        || checks.tasks().any(|task| !task.is_action())
        || outcomes::assertions(tally).next().is_some();
    if !has_checks && !checks.images().is_empty() {
        return Err(invalid(format!(
            "there is no verdict, because no program has made an assertion in {seeds}, and nothing else is checked"
        )));
    }

    let unreached = Vec::from_iter(outcomes::assertions(tally).filter(|(_, count)| *count == 0));
    if unreached.is_empty() {
        return Ok(());
    }

    let mut message =
        format!("{seeds} never reached or satisfied {}:", count(unreached.len(), "assertion"));
    message
        .extend(unreached.iter().take(MAX_NAMED_ASSERTIONS).map(|(name, _)| format!("\n  {name}")));
    Err(Failure::new("coverage", message))
}

/// Describes the periodic work that no run has met.
pub(super) fn missing_age(sim: &Simulation, tally: &Tally) -> Option<Gap> {
    if sim.settings.steering.sites.is_empty() || sim.settings.is_fault_free {
        return None;
    }

    let text = match tally.checks().find_map(|(name, _)| name.strip_prefix(AGE_LIMIT)) {
        Some(limit) => limit.into(),
        None if has_aged_runs(sim) => format!(
            "periodic work, such as a checkpoint after a minute (`--from {FIRST_AGED_SEED}`)"
        ),
        None => "periodic work, because this test has no aged runs".to_owned(),
    };
    Some(GapKind::General.gap(text))
}

pub(super) fn has_aged_runs(sim: &Simulation) -> bool {
    sim.aimed_runs != Some(0) && ProgramSettings::of(sim).has_aged_runs(&sim.checks)
}

pub(super) fn missing_single_faults(sim: &Simulation, tally: &Tally) -> Option<Gap> {
    let planned = ProgramSettings::of(sim).single_faults(&sim.checks).len() as u64;
    let missing = planned.saturating_sub(single_fault_runs(tally));
    let seeds = planned.div_ceil(sim.min_runs_per_seed());
    (missing > 0).then(|| {
        GapKind::Coverage.gap(format!(
            "{missing} of the {planned} single faults of the services (`--from 0 --seeds {seeds}`)"
        ))
    })
}
