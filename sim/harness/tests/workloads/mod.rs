//! Tests of the workloads' checkers: handwritten histories, and generated ones whose oracle is a brute-force search.

mod bank;
mod log;
mod registers;
mod set;
mod transactions;
mod transactions_oracle;
mod unique_ids;

use std::{collections::BTreeMap, fmt::Debug};

use harness::{
    Outcome, Random, RecordedOperation,
    low_level::history::AUDITOR,
    workload::{Anomaly, OperationOf, Workload},
};

const PASS: &str = "pass";
const MALFORMED: &str = "malformed history";

fn operation<A, R>(
    action: A,
    invoked: u64,
    returned: u64,
    outcome: Outcome<R>,
) -> RecordedOperation<A, R> {
    let returned = Some(returned);
    RecordedOperation {
        client: 0,
        node: 0,
        action,
        invoked,
        invoked_us: 0,
        returned,
        returned_us: None,
        outcome,
    }
}

fn ok<A, R>(action: A, response: R) -> RecordedOperation<A, R> {
    operation(action, 0, 1, Outcome::Ok(response))
}

fn failed<A, R>(action: A) -> RecordedOperation<A, R> {
    operation(action, 0, 1, Outcome::Failed("refused"))
}

fn unknown<A, R>(action: A) -> RecordedOperation<A, R> {
    operation(action, 0, 1, Outcome::Unknown("timeout"))
}

fn audit<A, R>(operation: RecordedOperation<A, R>) -> RecordedOperation<A, R> {
    RecordedOperation { client: AUDITOR, ..operation }
}

/// Makes each operation complete before the next begins. Otherwise handwritten operations are all concurrent.
fn sequential<A, R>(
    operations: impl IntoIterator<Item = RecordedOperation<A, R>>,
) -> Vec<RecordedOperation<A, R>> {
    let times = (0..).step_by(2);
    let timed = operations.into_iter().zip(times);
    timed
        .map(|(op, invoked)| RecordedOperation { invoked, returned: Some(invoked + 1), ..op })
        .collect()
}

/// Returns an operation that begins near `position`, may overlap its neighbors, and usually succeeds.
fn random_operation<A, R>(
    random: &mut Random,
    position: u64,
    action: A,
    response: R,
) -> RecordedOperation<A, R> {
    let outcome = match random.random_range(0..16_u32) {
        0 => Outcome::Failed("refused"),
        1 | 2 => Outcome::Unknown("timeout"),
        _ => Outcome::Ok(response),
    };
    let invoked = position * 3 + random.random_range(0..3_u64);
    operation(action, invoked, invoked + random.random_range(0..6_u64), outcome)
}

/// Returns whether `first` was acknowledged before `second` began.
fn precedes<A, R>(first: &RecordedOperation<A, R>, second: &RecordedOperation<A, R>) -> bool {
    first.outcome.answer().is_some() && first.returned < Some(second.invoked)
}

fn has_failed<A, R>(operation: &RecordedOperation<A, R>) -> bool {
    matches!(operation.outcome, Outcome::Failed(_))
}

/// Returns the name of the anomaly or [`PASS`], and checks that the report is coherent.
fn verdict<W: Workload>(workload: &W, history: &[OperationOf<W>]) -> &'static str {
    let Err(Anomaly { name, explanation, operations, cycle, .. }) = workload.check_history(history)
    else {
        return PASS;
    };

    assert!(!operations.is_empty(), "{name} names no operation");
    assert!(operations.iter().all(|&op| op < history.len()), "{operations:?}");
    assert!(explanation.contains("op "), "{explanation}");

    if !cycle.is_empty() {
        assert_eq!(operations.len(), cycle.len(), "{cycle:?} is not simple");
        assert_eq!(explanation.lines().count(), cycle.len() + 1);
    }
    for (edge, next) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
        assert_eq!(edge.to, next.from);
    }
    name
}

/// The number of generated histories with each verdict.
#[derive(Debug, Default)]
struct Verdicts(BTreeMap<&'static str, u32>);

impl Verdicts {
    fn record(&mut self, verdict: &'static str, is_legal: bool, context: impl Debug) {
        assert_eq!(verdict == PASS, is_legal, "{verdict}: {context:?}");
        *self.0.entry(verdict).or_default() += 1;
    }

    fn assert_are(&self, expected: &[&str]) {
        let mut expected = expected.to_vec();
        expected.sort_unstable();
        assert_eq!(self.0.keys().copied().collect::<Vec<_>>(), expected, "{self:?}");
    }
}
