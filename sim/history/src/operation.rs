//! An operation of a recorded history, in the form that all formats share.

use harness::{Outcome, RecordedOperation, low_level::text::unknown};

use super::syntax::{Datum, HistoryError};

pub(super) const FAILED: &str = "not applied";
pub(super) const UNKNOWN: &str = "no result";

/// A request, with the names of our own format.
pub(super) struct Invocation<'a> {
    /// The operation, in lower case.
    pub(super) op: &'a str,
    pub(super) arguments: &'a Datum<'a>,
}

impl Invocation<'_> {
    pub(super) fn argument(&self, name: &str) -> Result<&Datum<'_>, String> {
        self.arguments.field(name).ok_or_else(|| format!("`{}` needs `{name}`", self.op))
    }

    pub(super) fn unknown<const N: usize>(&self, known: [&str; N]) -> String {
        unknown("operation", self.op, known)
    }
}

/// A point of a history.
#[derive(Clone, Copy)]
pub(super) struct Instant {
    /// Its position among the others.
    pub(super) order: u64,
    /// The time that labels it, in microseconds.
    pub(super) us: u64,
}

pub(super) struct Operation<'a> {
    /// The line of its invocation.
    pub(super) line: usize,
    pub(super) client: u32,
    pub(super) invocation: Invocation<'a>,
    pub(super) invoked: Instant,
    pub(super) completed: Option<Instant>,
    pub(super) outcome: Outcome<&'a Datum<'a>>,
}

impl Operation<'_> {
    /// Returns it as the checkers take it. They ignore the node, which therefore keeps the line.
    pub(super) fn recorded<A, R>(&self, action: A, outcome: Outcome<R>) -> RecordedOperation<A, R> {
        RecordedOperation {
            client: self.client,
            node: self.line as u32,
            action,
            invoked: self.invoked.order,
            invoked_us: self.invoked.us,
            returned: self.completed.map(|it| it.order),
            returned_us: self.completed.map(|it| it.us),
            outcome,
        }
    }
}

pub(super) fn line_of<A, R>(operation: &RecordedOperation<A, R>) -> usize {
    operation.node as usize
}

/// The receiver of a file's operations, which come in any order.
pub(super) type Sink<'s> = &'s mut dyn FnMut(Operation<'_>) -> Result<(), HistoryError>;

/// The parts of a file that its verdict does not cover.
#[derive(Default)]
pub(super) struct Remarks {
    pub(super) nemesis_records: usize,
    pub(super) other_lines: usize,
    pub(super) ignored_fields: Vec<String>,
    pub(super) lacks_invocations: bool,
    pub(super) not_checked: Vec<String>,
}
