//! An operation of a recorded history, in the form that all formats share.

use harness::{Outcome, RecordedOperation};
use serde_json::Value;

use crate::operations::Call;

pub(super) const FAILED: Outcome<Value> = Outcome::Failed("not applied");
pub(super) const UNKNOWN: Outcome<Value> = Outcome::Unknown("no result");

/// A call, and the line that records its invocation.
#[derive(Clone, Debug)]
pub(super) struct Invocation {
    pub(super) call: Call,
    pub(super) line: usize,
}

pub(super) type Operation = RecordedOperation<Invocation, Value>;

/// A flaw in a line of a history.
#[derive(Debug)]
pub(super) struct LineError {
    pub(super) line: usize,
    pub(super) message: String,
}

impl LineError {
    /// Returns a function that places a message at `line`.
    pub(super) fn at(line: usize) -> impl Fn(String) -> Self {
        move |message| Self { line, message }
    }
}

/// Returns an operation with another form of its request and its result.
pub(super) fn converted<A, R, B, S>(
    operation: &RecordedOperation<A, R>,
    action: B,
    convert: impl FnOnce(&B, &R) -> Result<S, String>,
) -> Result<RecordedOperation<B, S>, String> {
    let RecordedOperation { client, node, invoked, invoked_us, returned, returned_us, .. } =
        *operation;
    let outcome = match &operation.outcome {
        Outcome::Ok(result) => Outcome::Ok(convert(&action, result)?),
        Outcome::Failed(reason) => Outcome::Failed(reason),
        Outcome::Unknown(reason) => Outcome::Unknown(reason),
    };
    Ok(RecordedOperation {
        client,
        node,
        action,
        invoked,
        invoked_us,
        returned,
        returned_us,
        outcome,
    })
}
