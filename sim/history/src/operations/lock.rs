//! The lock workload.

use harness::{
    Random, Spec,
    specs::{
        LockRequest, {self},
    },
};
use serde_json::Value;

use super::{
    interface::{Call, NamedWorkload, Signature},
    values::{boolean, number, optional_number},
};

/// The harness's [`Lock`](specs::Lock), with `acquire`, `release` and `holder`.
///
/// A refusal does not name the holder, because few servers return it. The holder can acquire the lock again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lock(specs::Lock);

/// The response of a [`Lock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockResponse {
    /// The owner now holds the lock, and may have held it already.
    Acquired,
    /// The owner held the lock, which is now free.
    Released,
    /// An acquire or a release changed nothing.
    Refused,
    /// The owner that holds the lock, if any.
    Holder(Option<u64>),
}

impl Spec for Lock {
    type Request = LockRequest;
    type Response = LockResponse;

    fn apply(&mut self, request: &LockRequest) -> LockResponse {
        match (request, self.0.apply(request)) {
            (_, specs::LockResponse::Acquired) => LockResponse::Acquired,
            (_, specs::LockResponse::Released) => LockResponse::Released,
            (LockRequest::Holder, specs::LockResponse::HeldBy(owner)) => {
                LockResponse::Holder(Some(owner))
            }
            (LockRequest::Holder, specs::LockResponse::Free) => LockResponse::Holder(None),
            (LockRequest::Acquire(_) | LockRequest::Release(_), _) => LockResponse::Refused,
        }
    }

    fn generate(random: &mut Random, unique: u64) -> LockRequest {
        specs::Lock::generate(random, unique)
    }

    fn is_read_only(request: &LockRequest) -> bool {
        specs::Lock::is_read_only(request)
    }

    fn final_reads() -> Vec<LockRequest> {
        specs::Lock::final_reads()
    }
}

impl NamedWorkload for Lock {
    const OPERATIONS: &[Signature] = &[
        Signature::new("acquire", &["owner"]),
        Signature::new("release", &["owner"]),
        Signature::new("holder", &[]),
    ];

    fn call(request: &LockRequest) -> Call {
        match *request {
            LockRequest::Acquire(owner) => Call::new("acquire").with("owner", owner),
            LockRequest::Release(owner) => Call::new("release").with("owner", owner),
            LockRequest::Holder => Call::new("holder"),
        }
    }

    fn request(call: &Call) -> Result<LockRequest, String> {
        match call.operation() {
            "acquire" => call.argument("owner", number).map(LockRequest::Acquire),
            "release" => call.argument("owner", number).map(LockRequest::Release),
            "holder" => Ok(LockRequest::Holder),
            _ => Err(call.unknown(Self::OPERATIONS)),
        }
    }

    fn response(request: &LockRequest, result: &Value) -> Result<LockResponse, String> {
        match request {
            LockRequest::Holder => optional_number(result).map(LockResponse::Holder),
            _ if !boolean(result)? => Ok(LockResponse::Refused),
            LockRequest::Acquire(_) => Ok(LockResponse::Acquired),
            LockRequest::Release(_) => Ok(LockResponse::Released),
        }
    }

    fn result(_: &LockRequest, response: &LockResponse) -> Value {
        match *response {
            LockResponse::Acquired | LockResponse::Released => true.into(),
            LockResponse::Refused => false.into(),
            LockResponse::Holder(owner) => owner.into(),
        }
    }
}
