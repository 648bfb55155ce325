//! The requests and responses of a workload as users see them: in a story, in a summary, and in the history that a check reads.

use std::any::Any;

use harness::{
    guest::Vocabulary,
    low_level::{
        history::{AUDITOR, Outcome, RecordedOperation},
        text::{excerpt, one_line},
    },
    workload::Workload,
};
use serde_json::{Map, Value};

use super::Call;

type Predicate<T> = Box<dyn Fn(&T) -> bool + Send + Sync>;

pub struct JsonVocabulary<W: Workload> {
    pub call: fn(&W::Request) -> Call,
    pub result: fn(&W::Request, &W::Response) -> Value,
    /// Whether the client has a form for a request.
    pub can_send: Predicate<W::Request>,
}

/// Describes a call, such as `put b 33` or `transfer source=1 target=2`.
pub(crate) fn describe_call(call: &Call) -> String {
    one_line(&words(&call.op, &call.arguments))
}

fn words(operation: &str, arguments: &Map<String, Value>) -> String {
    let mut words = vec![operation.to_owned()];
    words.extend(arguments.get("key").map(argument));

    let others = Vec::from_iter(
        arguments.iter().filter(|(name, _)| !["op", "key"].contains(&name.as_str())),
    );
    match others[..] {
        [(_, only)] => words.push(argument(only)),
        _ => words.extend(others.iter().map(|(name, value)| format!("{name}={}", argument(value)))),
    }
    words.join(" ")
}

fn argument(value: &Value) -> String {
    match (value, value["op"].as_str()) {
        (Value::Object(step), Some(operation)) => words(operation, step),
        (Value::Array(items), _) => {
            format!("[{}]", Vec::from_iter(items.iter().map(argument)).join(", "))
        }
        (Value::String(text), _)
            if text.starts_with(char::is_alphabetic) && text.chars().all(char::is_alphanumeric) =>
        {
            text.clone()
        }
        _ => value.to_string(),
    }
}

fn unbox<T: Any>(value: &dyn Any) -> &T {
    value.downcast_ref().expect("the role that takes the requests has the workload's types")
}

impl<W: Workload> Vocabulary for JsonVocabulary<W> {
    fn operation(&self, request: &dyn Any) -> String {
        (self.call)(unbox(request)).op
    }

    fn request(&self, request: &dyn Any) -> String {
        describe_call(&(self.call)(unbox(request)))
    }

    fn result(&self, request: &dyn Any, response: &dyn Any) -> Option<String> {
        let result = (self.result)(unbox(request), unbox(response));
        (!result.is_null() && result != "").then(|| one_line(&result.to_string()))
    }

    fn sample(&self, request: &dyn Any, response: &dyn Any) -> String {
        let call = serde_json::to_vec(&(self.call)(unbox(request))).unwrap_or_default();
        let result = (self.result)(unbox(request), unbox(response)).to_string();
        one_line(&format!("{} → {}", excerpt(&call), excerpt(result.as_bytes())))
    }

    fn history_line(
        &self,
        operation: &RecordedOperation<&dyn Any, &dyn Any>,
        error: Option<&str>,
    ) -> String {
        let request = unbox(operation.action);
        let is_final = operation.client == AUDITOR;
        let line = (self.call)(request)
            .with("client", if is_final { 0 } else { operation.client })
            .with("final", is_final)
            .with("invoked", operation.invoked_us)
            .with("completed", operation.returned_us);

        let line = match operation.outcome {
            Outcome::Ok(response) => line.with("ok", (self.result)(request, unbox(response))),
            Outcome::Failed(reason) => line.with("failed", error.unwrap_or(reason)),
            Outcome::Unknown(reason) => line.with("unknown", error.unwrap_or(reason)),
        };
        serde_json::to_string(&line).expect("a call has only JSON values")
    }

    fn can_send(&self, request: &dyn Any) -> bool {
        (self.can_send)(unbox(request))
    }
}
