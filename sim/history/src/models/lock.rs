//! Our lock, and Jepsen's mutex, which has no owners.

use harness::{Random, Spec, specs::LockRequest, workload::Anomaly};
use serde::{Deserialize, Serialize};

use super::{
    interface::{Context, Effect, Model, Recorded, boolean, named_request},
    search::{entries, search},
};
use crate::{
    operation::Invocation,
    operations::{
        Lock, LockResponse, {self},
    },
    symbols::Symbols,
    syntax::Datum,
};

impl Model for Lock {
    type Request = LockRequest;
    type Response = LockResponse;

    fn request(&self, call: &Invocation<'_>, symbols: &mut Symbols) -> Result<LockRequest, String> {
        match call.op {
            "acquire" => symbols.of(call.argument("owner")?).map(LockRequest::Acquire),
            "release" => symbols.of(call.argument("owner")?).map(LockRequest::Release),
            "holder" => Ok(LockRequest::Holder),
            _ => Err(call.unknown(["acquire", "release", "holder"])),
        }
    }

    fn response(
        request: &LockRequest,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<LockResponse, String> {
        Ok(match request {
            LockRequest::Holder if *result == Datum::Nil || result.is_named("") => {
                LockResponse::Holder(None)
            }
            LockRequest::Holder => LockResponse::Holder(Some(symbols.of(result)?)),
            _ if !boolean(result)? => LockResponse::Refused,
            LockRequest::Acquire(_) => LockResponse::Acquired,
            LockRequest::Release(_) => LockResponse::Released,
        })
    }

    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly> {
        search(self, &entries(history), context.options)
    }

    fn effect(request: &LockRequest) -> Effect {
        match request {
            LockRequest::Holder => Effect::Reads,
            _ => Effect::ReadsAndWrites,
        }
    }

    fn describe_request(request: &LockRequest) -> String {
        named_request::<Self>(request)
    }

    fn describe_response(request: &LockRequest, response: &LockResponse) -> String {
        <Self as operations::NamedWorkload>::result(request, response).to_string()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Mutex {
    is_held: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum MutexRequest {
    Acquire,
    Release,
}

impl Spec for Mutex {
    type Request = MutexRequest;
    /// Whether the request has changed the state.
    type Response = bool;

    fn apply(&mut self, request: &MutexRequest) -> bool {
        std::mem::replace(&mut self.is_held, *request == MutexRequest::Acquire) != self.is_held
    }

    fn generate(random: &mut Random, _: u64) -> MutexRequest {
        if random.random_bool(0.5) { MutexRequest::Acquire } else { MutexRequest::Release }
    }
}

impl Model for Mutex {
    type Request = MutexRequest;
    type Response = bool;

    fn request(&self, call: &Invocation<'_>, _: &mut Symbols) -> Result<MutexRequest, String> {
        match call.op {
            "acquire" => Ok(MutexRequest::Acquire),
            "release" => Ok(MutexRequest::Release),
            _ => Err(call.unknown(["acquire", "release"])),
        }
    }

    fn response(_: &MutexRequest, result: &Datum<'_>, _: &mut Symbols) -> Result<bool, String> {
        boolean(result)
    }

    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly> {
        search(self, &entries(history), context.options)
    }

    fn effect(_: &MutexRequest) -> Effect {
        Effect::ReadsAndWrites
    }

    fn describe_request(request: &MutexRequest) -> String {
        format!("{request:?}").to_lowercase()
    }

    fn describe_response(_: &MutexRequest, is_granted: &bool) -> String {
        if *is_granted { "ok" } else { "a refusal" }.into()
    }
}
