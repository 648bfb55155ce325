//! The outcomes of a program's operations, tasks and assertions, by the names that their user knows.
//!
//! They are counters of a tally, so that they add up over runs and shards.

use std::collections::BTreeMap;

use sim_engine::{
    check::known_failure::KNOWN_FAILURE,
    interface::system::RecordedOperationOf,
    platform::role_site::RoleSite,
    record::{
        history::Outcome,
        tally::{AGE_LIMIT, SITE, Tally, Topic},
    },
    util::{sort, text},
};

use super::{requests::kind, role_faults::ROLE_FAULT};
use crate::node::{
    adapter::Adapter,
    checks::Checks,
    context::RequestId,
    scenario::{Call, Plan},
};

/// The prefixes of the counters. The label of an operation or a task follows, and in the last two a tab and a text.
const ATTEMPTS: &str = "attempts: ";
const SUCCESSES: &str = "successes: ";
const ERRORS: &str = "errors: ";
const SAMPLE: &str = "sample: ";

/// The prefix of the counter of the processes that have reached an assertion.
const ASSERTION: &str = "assertion: ";

const PLANNED: &str = "requests planned";
const SENT: &str = "planned requests sent";

/// The number of characters of an error that a tally keeps, from its end.
const MAX_ERROR_CHARS: usize = 300;

/// The number of distinct errors of one label that a run counts.
const MAX_ERRORS: usize = 8;

type Errors = BTreeMap<RequestId, String>;

pub(crate) fn is_counter(name: &str) -> bool {
    [
        ATTEMPTS,
        SUCCESSES,
        ERRORS,
        SAMPLE,
        ASSERTION,
        PLANNED,
        SENT,
        SITE,
        AGE_LIMIT,
        KNOWN_FAILURE,
        ROLE_FAULT,
    ]
    .iter()
    .any(|prefix| name.starts_with(prefix))
}

/// Returns the label under which an operation is counted.
pub fn operation_label(name: &str) -> String {
    format!("operation {name:?}")
}

/// Returns whether the operation or the task with this label was tried.
pub fn has_run(label: &str, tally: &Tally) -> bool {
    attempts(tally).any(|it| it.label == label)
}

/// Iterates over the counters with a prefix, without it.
fn counters(tally: &Tally, prefix: String) -> impl Iterator<Item = (&str, u64)> {
    tally.checks().filter_map(move |(name, count)| Some((name.strip_prefix(&prefix)?, count)))
}

fn value(tally: &Tally, name: &str) -> u64 {
    tally.checks().find(|(other, _)| *other == name).map_or(0, |(_, count)| count)
}

/// Returns the number of runs that a known failure has ended.
pub(crate) fn known_failures(tally: &Tally) -> u64 {
    counters(tally, KNOWN_FAILURE.into()).map(|(_, runs)| runs).sum()
}

fn wording(text: &str) -> String {
    text.replace(|it: char| it.is_ascii_digit(), "")
}

/// Counts one attempt, which has succeeded unless it has an error.
pub(crate) fn count(label: &str, error: Option<&str>, tally: &mut Tally) {
    tally.add_checks(format!("{ATTEMPTS}{label}"), 1);
    let Some(error) = error else { return tally.add_checks(format!("{SUCCESSES}{label}"), 1) };

    let skipped = error.chars().count().saturating_sub(MAX_ERROR_CHARS);
    let prefix = format!("{ERRORS}{label}\t");
    let text = String::from_iter(error.chars().skip(skipped));

    // Errors that differ only in their numbers count as the first of them.
    let known = Vec::from_iter(counters(tally, prefix.clone()).map(|(text, _)| text));
    let similar = known.iter().copied().find(|other| wording(other) == wording(&text));
    if let Some(text) = similar.or((known.len() < MAX_ERRORS).then_some(&text)) {
        tally.add_checks(format!("{prefix}{text}"), 1);
    }
}

pub(crate) fn count_assertion(name: &str, is_reached: bool, tally: &mut Tally) {
    tally.add_checks(format!("{ASSERTION}{name}"), is_reached.into());
}

/// Returns whether the client of a program has ended an operation without sending it.
pub(super) fn is_skipped(op: &RecordedOperationOf<Adapter>, checks: &Checks) -> bool {
    let answer = op.outcome.answer().zip(checks.vocabulary());
    answer.is_some_and(|(response, vocabulary)| vocabulary.is_skipped(response.as_any()))
}

/// Counts the operations of a run, if a program takes them. Those that were skipped do not count.
pub(crate) fn count_operations(
    plan: &Plan,
    history: &[RecordedOperationOf<Adapter>],
    errors: &Errors,
    tally: &mut Tally,
) {
    let checks = &plan.cluster.checks;
    let Some(vocabulary) = checks.vocabulary() else { return };

    // The final reads and the burst have clients of their own.
    let clients = sort::set(plan.operations.iter().map(|op| op.client));
    let sent = history.iter().filter(|op| clients.contains(&op.client) && !is_skipped(op, checks));
    tally.add_checks(PLANNED, plan.operations.len() as u64);
    tally.add_checks(SENT, sent.count() as u64);

    let mut samples = BTreeMap::new();
    for (id, op) in (0..).zip(history) {
        if is_skipped(op, checks) {
            tally.withdraw(Topic::Operation, "request ok");
            continue;
        }

        let Call(request) = &op.action;
        let name = vocabulary.operation(request.as_any());
        if checks.rejected.iter().any(|it| *it == name || *it == kind(request)) {
            continue;
        }

        let label = operation_label(&name);
        match &op.outcome {
            Outcome::Ok(response) => {
                count(&label, None, tally);
                samples.insert(label, (request, response));
            }
            Outcome::Failed(reason) | Outcome::Unknown(reason) => {
                count(&label, Some(errors.get(&id).map_or(reason, String::as_str)), tally);
            }
        }
    }

    for (label, (request, response)) in samples.iter().filter(|_| checks.keeps_samples) {
        let sample = vocabulary.sample(request.as_any(), response.as_any());
        tally.add_checks(format!("{SAMPLE}{label}\t{sample}"), 1);
    }
}

/// The outcomes of one operation or task in a sweep.
pub struct Attempts<'a> {
    /// The label of the operation or the task.
    pub label: &'a str,
    /// The number of attempts.
    pub total: u64,
    /// The number of those that have succeeded.
    pub successes: u64,
    pub(crate) commonest_error: Option<&'a str>,
    pub(crate) sample: Option<&'a str>,
}

impl Attempts<'_> {
    /// Describes them for a summary.
    pub fn line(&self) -> String {
        format!("{}: {} of {} succeeded", self.label, self.successes, self.total)
    }
}

/// Returns the outcomes of all that a sweep has tried.
pub fn attempts(tally: &Tally) -> impl Iterator<Item = Attempts<'_>> {
    counters(tally, ATTEMPTS.into()).map(|(label, total)| {
        let commonest = |prefix| {
            let texts = counters(tally, format!("{prefix}{label}\t"));
            let mut groups = BTreeMap::new();
            for (text, count) in texts {
                groups.entry(wording(text)).or_insert((0, text)).0 += count;
            }
            groups.into_values().max().map(|(_, text)| text)
        };

        let successes = value(tally, &format!("{SUCCESSES}{label}"));
        Attempts {
            label,
            total,
            successes,
            commonest_error: commonest(ERRORS),
            sample: commonest(SAMPLE),
        }
    })
}

/// Returns each assertion in the programs' code, with the number of times that it was reported as reached.
pub fn assertions(tally: &Tally) -> impl Iterator<Item = (&str, u64)> {
    counters(tally, ASSERTION.into())
}

/// Describes the outcomes of a sweep, for its summary. `attempt_lines` has those of the operations and the tasks.
pub(crate) fn summary_lines(tally: &Tally, attempt_lines: Vec<String>) -> Vec<String> {
    let mut lines = Vec::new();
    if let planned @ 1.. = value(tally, PLANNED) {
        lines.push(format!("planned requests: {} of {planned} were sent", value(tally, SENT)));
    }
    lines.extend(attempt_lines);
    let sites = |min_faults| {
        let selected = RoleSite::all(tally).filter(|(_, faults)| *faults >= min_faults);
        sort::set(selected.map(|(it, _)| (it.role, it.site))).len()
    };
    if let (total @ 1.., hit) = (sites(0), sites(1)) {
        lines.push(format!("sites in the programs: {hit} of {total} got a fault"));
    }
    for (name, runs) in counters(tally, KNOWN_FAILURE.into()) {
        lines.push(format!("{KNOWN_FAILURE}{name}: it ended {}", text::count(runs, "run")));
    }
    if let total @ 1.. = assertions(tally).count() {
        let reached = assertions(tally).filter(|(_, count)| *count > 0).count();
        lines.push(format!("assertions in the code: {reached} of {total} were reached"));
    }
    lines
}
