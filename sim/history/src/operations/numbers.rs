//! The workloads on one number: the register and the counter. An absent number is 0.

use harness::specs::{Counter, CounterRequest, Register, RegisterRequest};
use serde_json::Value;

use super::{
    interface::{Call, NamedWorkload, Signature},
    values::{number, optional_number},
};

impl NamedWorkload for Register {
    const OPERATIONS: &[Signature] =
        &[Signature::new("read", &[]), Signature::new("write", &["value"])];

    fn call(request: &RegisterRequest) -> Call {
        match *request {
            RegisterRequest::Read => Call::new("read"),
            RegisterRequest::Write(value) => Call::new("write").with("value", value),
        }
    }

    fn request(call: &Call) -> Result<RegisterRequest, String> {
        match call.operation() {
            "read" => Ok(RegisterRequest::Read),
            "write" => call.argument("value", number).map(RegisterRequest::Write),
            _ => Err(call.unknown(Self::OPERATIONS)),
        }
    }

    fn response(request: &RegisterRequest, result: &Value) -> Result<u64, String> {
        match *request {
            RegisterRequest::Read => Ok(optional_number(result)?.unwrap_or(0)),
            RegisterRequest::Write(value) => Ok(value),
        }
    }

    fn result(_: &RegisterRequest, response: &u64) -> Value {
        (*response).into()
    }
}

impl NamedWorkload for Counter {
    const OPERATIONS: &[Signature] =
        &[Signature::new("read", &[]), Signature::new("increment", &[])];

    fn call(request: &CounterRequest) -> Call {
        match request {
            CounterRequest::Read => Call::new("read"),
            CounterRequest::Increment => Call::new("increment"),
        }
    }

    fn request(call: &Call) -> Result<CounterRequest, String> {
        match call.operation() {
            "read" => Ok(CounterRequest::Read),
            "increment" => Ok(CounterRequest::Increment),
            _ => Err(call.unknown(Self::OPERATIONS)),
        }
    }

    fn response(request: &CounterRequest, result: &Value) -> Result<u64, String> {
        match request {
            CounterRequest::Read => Ok(optional_number(result)?.unwrap_or(0)),
            CounterRequest::Increment => number(result),
        }
    }

    fn result(_: &CounterRequest, response: &u64) -> Value {
        (*response).into()
    }
}
