//! The protocol of client programs: a line of JSON for each request, and one for its outcome.

use std::marker::PhantomData;

use harness::low_level::text::excerpt;
use serde_json::{Map, Value};
use sim_history::operations::{Call, NamedWorkload};

use super::{
    interface::{Decoded, Exchange, Protocol},
    outcome::success,
};

/// JSON lines for the workload `W`.
///
/// A request is its [`Call`](sim_history::operations::Call). The outcome is `{"ok": RESULT}`, `{"failed": "reason"}` if the request
/// had no effect, or any other object, such as `{"unknown": "reason"}`, if it may have had one.
/// `{"violation": "evidence", "property": "name"}` fails the run.
#[derive_where::derive_where(Clone, Debug)]
pub struct JsonLines<W>(PhantomData<fn() -> W>);

impl<W> JsonLines<W> {
    /// Creates the protocol.
    pub fn new() -> Self {
        Self(PhantomData)
    }
}

impl<W> Default for JsonLines<W> {
    fn default() -> Self {
        Self::new()
    }
}

impl<W: NamedWorkload> Protocol for JsonLines<W> {
    type Workload = W;

    fn describe_request(request: &W::Request) -> Call {
        W::call(request)
    }

    fn describe_response(request: &W::Request, response: &W::Response) -> Value {
        W::result(request, response)
    }

    fn encode(&self, exchange: &Exchange<'_, W>) -> Option<Vec<u8>> {
        let mut line = serde_json::to_vec(&W::call(exchange.request)).ok()?;
        line.push(b'\n');
        Some(line)
    }

    fn decode(&self, exchange: &Exchange<'_, W>, reply: &[u8]) -> Decoded<W::Response> {
        let reply = reply.trim_ascii_start();
        if !reply.contains(&b'\n') {
            return Decoded::Incomplete;
        }

        // A second line is an error too: it would be taken for the outcome of the next request.
        let Ok(outcome) = serde_json::from_slice::<Map<String, Value>>(reply) else {
            return Decoded::Invalid(format!(
                "expected one line with a JSON object, such as {{\"ok\": 1}}, but found {}; write logs to the standard error",
                excerpt(reply)
            ));
        };

        let reason = |value: &Value| match value {
            Value::String(text) => excerpt(text.as_bytes()),
            value => excerpt(value.to_string().as_bytes()),
        };
        if let Some(message) =
            outcome.get("violation").filter(|it| !matches!(it, Value::Null | Value::Bool(false)))
        {
            let property =
                outcome.get("property").and_then(Value::as_str).unwrap_or("client check");
            return Decoded::Violation { property: property.into(), message: reason(message) };
        }

        match (outcome.get("ok"), outcome.get("failed"), outcome.get("unknown")) {
            (Some(result), None, None) => success(exchange, result),
            (None, Some(cause @ Value::String(_)), None) => Decoded::Failed(reason(cause)),
            (None, None, Some(cause)) => Decoded::Unknown(reason(cause)),
            _ => Decoded::Unknown(excerpt(reply)),
        }
    }
}
