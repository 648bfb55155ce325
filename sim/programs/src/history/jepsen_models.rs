//! Jepsen's counter and mutex, whose histories lack what the harness's specifications need: an increment has no result, and a
//! lock has no owner.

use harness::{Random, Spec};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::operations::{
    Call, NamedWorkload, Signature,
    values::{number, optional_number},
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Adder(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum AdderRequest {
    Read,
    Add(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum AdderResponse {
    Value(u64),
    Added,
}

impl Spec for Adder {
    type Request = AdderRequest;
    type Response = AdderResponse;

    fn apply(&mut self, request: &AdderRequest) -> AdderResponse {
        let AdderRequest::Add(amount) = *request else { return AdderResponse::Value(self.0) };
        self.0 = self.0.wrapping_add(amount);
        AdderResponse::Added
    }

    fn generate(random: &mut Random, _: u64) -> AdderRequest {
        if random.random_bool(0.5) { AdderRequest::Read } else { AdderRequest::Add(1) }
    }

    fn is_read_only(request: &AdderRequest) -> bool {
        *request == AdderRequest::Read
    }
}

impl NamedWorkload for Adder {
    const OPERATIONS: &[Signature] =
        &[Signature::new("read", &[]), Signature::new("add", &["value"])];

    fn call(request: &AdderRequest) -> Call {
        match *request {
            AdderRequest::Read => Call::new("read"),
            AdderRequest::Add(amount) => Call::new("add").with("value", amount),
        }
    }

    fn request(call: &Call) -> Result<AdderRequest, String> {
        match call.operation() {
            "read" => Ok(AdderRequest::Read),
            "add" => call.argument("value", number).map(AdderRequest::Add),
            _ => Err(call.unknown(Self::OPERATIONS)),
        }
    }

    fn response(request: &AdderRequest, result: &Value) -> Result<AdderResponse, String> {
        match request {
            AdderRequest::Read => Ok(AdderResponse::Value(optional_number(result)?.unwrap_or(0))),
            AdderRequest::Add(_) => Ok(AdderResponse::Added),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Mutex {
    is_held: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum MutexRequest {
    Acquire,
    Release,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum MutexResponse {
    Granted,
    Refused,
}

impl Spec for Mutex {
    type Request = MutexRequest;
    type Response = MutexResponse;

    fn apply(&mut self, request: &MutexRequest) -> MutexResponse {
        let was_held = std::mem::replace(&mut self.is_held, *request == MutexRequest::Acquire);
        if was_held == self.is_held { MutexResponse::Refused } else { MutexResponse::Granted }
    }

    fn generate(random: &mut Random, _: u64) -> MutexRequest {
        if random.random_bool(0.5) { MutexRequest::Acquire } else { MutexRequest::Release }
    }
}

impl NamedWorkload for Mutex {
    const OPERATIONS: &[Signature] =
        &[Signature::new("acquire", &[]), Signature::new("release", &[])];

    fn call(request: &MutexRequest) -> Call {
        match request {
            MutexRequest::Acquire => Call::new("acquire"),
            MutexRequest::Release => Call::new("release"),
        }
    }

    fn request(call: &Call) -> Result<MutexRequest, String> {
        match call.operation() {
            "acquire" => Ok(MutexRequest::Acquire),
            "release" => Ok(MutexRequest::Release),
            _ => Err(call.unknown(Self::OPERATIONS)),
        }
    }

    fn response(_: &MutexRequest, _: &Value) -> Result<MutexResponse, String> {
        Ok(MutexResponse::Granted)
    }
}
