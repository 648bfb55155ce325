//! The trait of a model.

use harness::{RecordedOperation, workload::Anomaly};
use serde_json::Value;

use crate::{
    operation::{Invocation, Remarks},
    operations::{NamedWorkload, values, vocabulary::describe_call},
    options::Options,
    symbols::Symbols,
    syntax::Datum,
};

pub(super) const LINEARIZABILITY: &str = "linearizability";

/// The anomalies that are not verdicts on the system.
pub(super) const UNDECIDED: &str = "linearizability undecided";
pub(super) const UNCHECKED: &str = "there is no verdict";
pub(crate) const NO_VERDICT: [&str; 3] = ["malformed history", UNDECIDED, UNCHECKED];

pub(crate) type Recorded<M> = RecordedOperation<<M as Model>::Request, <M as Model>::Response>;

/// All that a check needs besides its operations.
pub(crate) struct Context<'a> {
    pub(crate) options: &'a Options,
    pub(crate) symbols: Symbols,
    pub(crate) remarks: Remarks,
}

/// The relation of a request to the state of the system.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Reads,
    /// Its result shows nothing of the state.
    Writes,
    /// It may change the state, and its result depends on that.
    ReadsAndWrites,
}

/// A workload whose keys and values are symbols, in its descriptions too.
pub(crate) trait Model {
    type Request;
    type Response;

    fn request(
        &self,
        call: &Invocation<'_>,
        symbols: &mut Symbols,
    ) -> Result<Self::Request, String>;

    fn response(
        request: &Self::Request,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<Self::Response, String>;

    /// Checks a history. It may amend operations by what only all of them show.
    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly>;

    fn effect(request: &Self::Request) -> Effect;

    fn describe_request(request: &Self::Request) -> String;

    fn describe_response(request: &Self::Request, response: &Self::Response) -> String;

    fn key(_: &Self::Request) -> Option<u64> {
        None
    }
}

/// Reads whether a conditional operation has taken effect, as the result of a simulated client is read.
pub(super) fn boolean(result: &Datum<'_>) -> Result<bool, String> {
    values::boolean(&match result {
        Datum::Nil => Value::Null,
        Datum::Bool(boolean) => (*boolean).into(),
        Datum::Integer(integer) => (*integer).into(),
        Datum::Text(text) => text.as_ref().into(),
        _ => return Err(result.mismatch("true or false")),
    })
}

pub(super) fn named_request<W: NamedWorkload>(request: &W::Request) -> String {
    describe_call(&W::call(request))
}

pub(super) fn named_response<W: NamedWorkload>(
    request: &W::Request,
    response: &W::Response,
) -> String {
    match W::result(request, response) {
        Value::Null => "ok".into(),
        result => result.to_string(),
    }
}
