//! The set workloads.

use harness::{
    Random,
    workload::{Anomaly, OperationOf, Set, SetRequest, SetResponse, Workload},
};
use serde_json::{Value, json};

use super::{
    interface::{Call, NamedWorkload, Signature},
    values::{boolean, number, numbers},
};

const ADD: Signature = Signature::new("add", &["value"]);
const REMOVE: Signature = Signature::new("remove", &["value"]);
const READ: Signature = Signature::new("read", &[]);

/// The harness's [`Set`], with only `add` and `read`.
#[derive(Clone, Debug, Default)]
pub struct GrowOnlySet(Set);

impl From<Set> for GrowOnlySet {
    fn from(set: Set) -> Self {
        Self(set)
    }
}

impl Workload for GrowOnlySet {
    type Request = SetRequest;
    type Response = SetResponse;

    fn next_request(&self, random: &mut Random, unique: u64) -> SetRequest {
        loop {
            let request = self.0.next_request(random, unique);
            if !matches!(request, SetRequest::Remove(_)) {
                return request;
            }
        }
    }

    fn final_requests(&self) -> Vec<SetRequest> {
        self.0.final_requests()
    }

    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        self.0.check_history(history)
    }
}

impl NamedWorkload for Set {
    const OPERATIONS: &[Signature] = &[ADD, REMOVE, READ];

    fn call(request: &SetRequest) -> Call {
        match *request {
            SetRequest::Add(value) => Call::new("add").with("value", value),
            SetRequest::Remove(value) => Call::new("remove").with("value", value),
            SetRequest::Read => Call::new("read"),
        }
    }

    fn request(call: &Call) -> Result<SetRequest, String> {
        match call.operation() {
            "add" => call.argument("value", number).map(SetRequest::Add),
            "remove" => call.argument("value", number).map(SetRequest::Remove),
            "read" => Ok(SetRequest::Read),
            _ => Err(call.unknown(Self::OPERATIONS)),
        }
    }

    fn response(request: &SetRequest, result: &Value) -> Result<SetResponse, String> {
        match request {
            SetRequest::Add(_) => Ok(SetResponse::Added),
            SetRequest::Remove(_) if boolean(result)? => Ok(SetResponse::Removed),
            SetRequest::Remove(_) => Ok(SetResponse::Absent),
            SetRequest::Read => numbers(result).map(SetResponse::Elements),
        }
    }

    fn result(_: &SetRequest, response: &SetResponse) -> Value {
        match response {
            SetResponse::Added => Value::Null,
            SetResponse::Removed => true.into(),
            SetResponse::Absent => false.into(),
            SetResponse::Elements(elements) => json!(elements),
        }
    }
}

impl NamedWorkload for GrowOnlySet {
    const OPERATIONS: &[Signature] = &[ADD, READ];

    fn call(request: &SetRequest) -> Call {
        Set::call(request)
    }

    fn request(call: &Call) -> Result<SetRequest, String> {
        Set::request(call)
    }

    fn response(request: &SetRequest, result: &Value) -> Result<SetResponse, String> {
        Set::response(request, result)
    }

    fn result(request: &SetRequest, response: &SetResponse) -> Value {
        Set::result(request, response)
    }
}
