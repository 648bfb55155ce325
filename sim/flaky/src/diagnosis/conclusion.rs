//! The order of the experiments, and the finding that they lead to.

use harness::{
    interrupt,
    low_level::text::{TIED, length},
};
use sim_image::text::with_relative_paths;

use super::{
    clock,
    lab::{Case, Condition, Lab},
    margin, order, stalls, streams, tracer,
};
use crate::{
    exec::{Ending, notes::is_heading_of_last_stalls, runner::interface::Tests},
    plan::{Plan, Stalls},
    report::{Cause, Finding},
    run::{
        record::{Failure, Record},
        watcher::{Abandoned, Watcher},
    },
    test_id::TestId,
};

/// The number of times that a margin is replaced by a shorter one, at most. Each costs the experiments on another failure.
const MAX_NARROWINGS: usize = 4;
/// The draws in which an exit code must stay without any stall, to be taken for that of a check of the entire suite.
const PART_DRAWS: usize = 3;

pub(crate) enum Diagnosis {
    /// The plan repeats the failure.
    Found(Box<Finding>, Box<Plan>),
    /// The failure needs something that no real run of the test has. The text, if any, is worth the user's attention.
    Dismissed(Option<String>),
    /// The test fails whenever its source lines are traced, so no stall at a line can test it.
    Untraceable,
    /// Its clock has made steps, and no time was left for a run without them.
    Unconfirmed,
}

/// Names the cause of a failure. `failure` is that of the case's failing plan.
pub(crate) fn diagnose(case: Case<'_>, failure: &Failure) -> Diagnosis {
    let (mut finding, mut plan) = match diagnose_plan(case, failure) {
        Diagnosis::Found(finding, plan) => (finding, plan),
        other => return other,
    };

    // The margin so far is that of one plan, and `--tolerate` needs the least of all.
    for _ in 0..MAX_NARROWINGS {
        let Some(margin_us) = finding.margin_us.filter(|_| finding.is_done) else { break };
        let shorter = match margin::find_shorter_delay(case, &plan, margin_us) {
            Ok(Some(shorter)) => shorter,
            Ok(None) => break,
            Err(_) => {
                finding.is_done = false;
                break;
            }
        };

        match diagnose_plan(Case { failing: &shorter, ..case }, failure) {
            Diagnosis::Found(other, _) if !other.is_done => finding.is_done = false,
            Diagnosis::Found(other, its_plan) if other.margin_us < finding.margin_us => {
                finding = other;
                plan = its_plan;
            }
            _ => break,
        }
    }
    Diagnosis::Found(finding, plan)
}

fn diagnose_plan(case: Case<'_>, failure: &Failure) -> Diagnosis {
    let is_stepped = !case.failing.clock.steps.is_empty();
    let unexplained = |summary: &str, is_done| {
        let finding = Finding { is_done, ..Finding::of_failure(Cause::Unknown, summary, failure) };
        Diagnosis::Found(Box::new(finding), Box::new(case.failing.clone()))
    };
    let out_of_time = if interrupt::received().is_some() {
        "a signal has ended the search before its experiments"
    } else {
        "no time was left; raise --shrink-time, or search it alone with --test"
    };

    // A replay has a cold start, so both the first experiment and the last must have one.
    let cold = Watcher { deadline: None, snapshot: None, ..case.watcher };
    let mut lab = match first_failing_run(Case { watcher: cold, ..case }) {
        Ok(Some((plan, record))) => Lab::new(case, plan, record),
        Err(Abandoned::Cancelled) if is_stepped => return Diagnosis::Unconfirmed,
        _ if is_stepped => return Diagnosis::Dismissed(None),
        Err(Abandoned::Cancelled) => return unexplained(out_of_time, false),
        Ok(None) | Err(Abandoned::Error(_)) => {
            return unexplained(
                "its plan does not repeat it, so the test depends on something outside the simulation",
                true,
            );
        }
    };
    if is_stepped && !clock::confirm(&mut lab) {
        return if lab.is_cut_short() {
            Diagnosis::Unconfirmed
        } else {
            Diagnosis::Dismissed(None)
        };
    }

    let condition = match find_condition(&mut lab) {
        Ok(condition) => condition,
        Err(_) if lab.is_cut_short() => Condition::new(Cause::Unknown, out_of_time),
        Err(diagnosis) => return diagnosis,
    };

    // A failure that needs a stall has shown that by a run. Any other conclusion may rest on a run that was abandoned.
    let is_proven = !lab.is_cut_short() || matches!(lab.plan.stalls, Stalls::Listed(_));
    let condition = if is_proven { condition } else { Condition::new(Cause::Unknown, out_of_time) };

    let has_failure = |record: &Record| case.failed_in(record).is_some();
    let explained = Watcher { explained: Some(case.test), ..cold }.run(&lab.plan);
    let explained = explained.ok().filter(has_failure);
    if explained.is_none()
        && lab.record.is_branch
        && cold.run(&lab.plan).is_ok_and(|record| !has_failure(&record))
    {
        // The snapshot has misled the experiments.
        let watcher = Watcher { snapshot: None, ..case.watcher };
        return diagnose_plan(Case { watcher, ..case }, failure);
    }
    Diagnosis::Found(Box::new(explain(&lab, condition, explained)), Box::new(lab.plan))
}

/// Repeats the failure. The test alone is the cheapest try, and usually suffices.
fn first_failing_run(case: Case<'_>) -> Result<Option<(Plan, Record)>, Abandoned> {
    let alone = order::alone(case, case.failing).filter(|alone| alone != case.failing);
    for plan in alone.into_iter().chain([case.failing.clone()]) {
        let record = case.run(&plan)?;
        if case.failed_in(&record).is_some() {
            return Ok(Some((plan, record)));
        }
    }
    Ok(None)
}

/// Returns an error with the final diagnosis if the failure is not flakiness.
fn find_condition(lab: &mut Lab<'_>) -> Result<Condition, Diagnosis> {
    lab.adopt(lab.plan.with_stalls(Stalls::None));
    lab.adopt(Plan { disturbs_set_up: false, ..lab.plan.clone() });
    if tracer::is_cause(lab) {
        return Err(Diagnosis::Untraceable);
    }
    if is_check_of_suite(lab) {
        let remark =
            "fails the exit code of a part of the suite, so only runs of all tests check that";
        return Err(Diagnosis::Dismissed(Some(remark.into())));
    }

    if order::isolate(lab) {
        lab.adopt(lab.plan.with_stalls(Stalls::None));
    }

    let of_order = order::find_condition(lab);
    if lab.plan.stalls != Stalls::None {
        let of_stalls = stalls::find_condition(lab);

        // Two tests that share something also need some order of their threads. The sharing is the cause.
        return Ok(of_order.filter(|_| of_stalls.cause == Cause::Race).unwrap_or(of_stalls));
    }
    Ok(of_order.unwrap_or_else(|| streams::find_condition(lab)))
}

/// A check of the entire suite, such as that of its coverage, may fail the exit code of any part.
fn is_check_of_suite(lab: &mut Lab<'_>) -> bool {
    let tests = &lab.plan.selection.tests;
    let is_part = *tests != Tests::All && tests != lab.case.survey.tests();
    let is_exit_code = *lab.case.test == TestId::Whole
        && lab.record.errors.is_empty()
        && matches!(lab.record.facts.ending, Ending::Exited(_));

    let plan = lab.plan.clone();
    is_part && is_exit_code && plan.stalls == Stalls::None && lab.always_fails(&plan, PART_DRAWS)
}

/// `explained` is a run of the final plan with a trace, which describes its threads.
fn explain(lab: &Lab<'_>, condition: Condition, explained: Option<Record>) -> Finding {
    let failure = lab.case.failed_in(&lab.record).expect("the test has failed");
    let mut finding = Finding {
        margin_us: condition.margin_us,
        other_tests: condition.other_tests,
        is_done: lab.is_shrunk && !lab.is_cut_short(),
        ..Finding::of_failure(condition.cause, &condition.summary, &failure)
    };
    if let Some(record) = explained {
        finding.add_threads(&record, &lab.plan);
    }

    if let Some(margin_us) = finding.margin_us {
        let stalls = Vec::from_iter(finding.timeline.iter().filter(|period| period.is_stall));
        let longest = stalls.iter().max_by_key(|period| period.end_ns - period.start_ns);
        let thread = longest.map_or("a thread", |period| &period.thread);

        // A pause stalls several threads at once.
        let overlaps = stalls.windows(2).any(|pair| pair[1].start_ns < pair[0].end_ns);
        let subject = if overlaps { "the machine" } else { thread };
        let bound = if finding.is_done { "" } else { ", or less" };
        finding.summary = format!("fails if {subject} is {} late{bound}", rounded(margin_us));

        // Short stalls may only lead up to the long one, which a short screen must show first.
        let longest = longest.map(|period| length((period.end_ns - period.start_ns) / 1_000));
        let text = with_relative_paths(&format!("stalls for {}", longest.unwrap_or_default()));
        finding.details.retain(|line| !is_heading_of_last_stalls(line));
        let position = finding.details.iter().position(|line| line.contains(&text));
        finding.details.rotate_left(position.unwrap_or(0));
    }
    finding
}

/// Formats a margin with the two digits to which it is known.
fn rounded(us: u64) -> String {
    let unit = 10_u64.pow(us.max(1).ilog10().saturating_sub(1));
    length((us + unit / 2) / unit * unit).replace(".0", "").replace(TIED, " ")
}

impl Finding {
    pub(crate) fn of_failure(cause: Cause, summary: &str, failure: &Failure) -> Self {
        Self {
            cause,
            summary: summary.into(),
            margin_us: None,
            other_tests: Vec::new(),
            details: Vec::new(),
            message: failure.message.clone(),
            place: failure.place.clone(),
            is_done: true,
            file: None,
            timeline: Vec::new(),
        }
    }

    /// Takes the description of the threads from an explained run.
    pub(crate) fn add_threads(&mut self, record: &Record, plan: &Plan) {
        // Without a stall, the lines list switches between threads. Those explain only a race, or a hang.
        let is_stuck = !matches!(record.facts.ending, Ending::Exited(_));
        if plan.stalls != Stalls::None || self.cause == Cause::Race || is_stuck {
            self.details =
                record.facts.details().iter().map(|line| with_relative_paths(line)).collect();
        }
        self.timeline.clone_from(&record.timeline);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn margin_has_two_digits() {
        assert_eq!(
            [251_900, 49_700, 1_040_000, 1_260].map(rounded),
            ["250 ms", "50 ms", "1 s", "1.3 ms"]
        );
    }
}
