//! The key-value workloads.

use harness::{
    Random, Spec,
    specs::{Kv, KvRequest, KvResponse},
};
use serde_json::Value;

use super::{
    interface::{Call, NamedWorkload, Signature},
    values::{boolean, key, number, optional_number},
};

const GET: Signature = Signature::new("get", &["key"]);
const PUT: Signature = Signature::new("put", &["key", "value"]);
const CAS: Signature = Signature::new("cas", &["key", "expected", "value"]);
const CREATE: Signature = Signature::new("create", &["key", "value"]);

/// The harness's [`Kv`], with `get`, `put`, `cas` and `create`, which writes only to an absent key.
///
/// A conditional write reports only whether it has written, because few servers return the value that it found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ConditionalKeyValue(Kv);

/// The harness's [`Kv`], with only `get` and `put`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyValue(ConditionalKeyValue);

/// The response of a [`KeyValue`] or a [`ConditionalKeyValue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum KeyValueResponse {
    /// The value that a get found, if any.
    Value(Option<u64>),
    /// The request wrote its value.
    Written,
    /// A conditional write found another value than the expected one, and changed nothing.
    Mismatch,
}

fn rotate_key(request: &mut KvRequest, generation: u32) {
    let (KvRequest::Get(key) | KvRequest::Put(key, _) | KvRequest::Cas(key, ..)) = request;
    key.push_str(&generation.to_string());
}

fn read_back(request: &KvRequest) -> Option<KvRequest> {
    (!Kv::is_read_only(request)).then(|| KvRequest::Get(Kv::key(request).into()))
}

impl Spec for ConditionalKeyValue {
    type Request = KvRequest;
    type Response = KeyValueResponse;

    fn apply(&mut self, request: &KvRequest) -> KeyValueResponse {
        match self.0.apply(request) {
            KvResponse::Value(value) => KeyValueResponse::Value(value),
            KvResponse::Written => KeyValueResponse::Written,
            KvResponse::Mismatch(_) => KeyValueResponse::Mismatch,
        }
    }

    fn generate(random: &mut Random, unique: u64) -> KvRequest {
        Kv::generate(random, unique)
    }

    fn key(request: &KvRequest) -> &str {
        Kv::key(request)
    }

    fn is_read_only(request: &KvRequest) -> bool {
        Kv::is_read_only(request)
    }

    fn final_reads() -> Vec<KvRequest> {
        Kv::final_reads()
    }

    fn rotate_keys(request: &mut KvRequest, generation: u32) {
        rotate_key(request, generation);
    }

    fn read_back(request: &KvRequest) -> Option<KvRequest> {
        read_back(request)
    }
}

impl Spec for KeyValue {
    type Request = KvRequest;
    type Response = KeyValueResponse;

    fn apply(&mut self, request: &KvRequest) -> KeyValueResponse {
        self.0.apply(request)
    }

    fn generate(random: &mut Random, unique: u64) -> KvRequest {
        loop {
            let request = Kv::generate(random, unique);
            if !matches!(request, KvRequest::Cas(..)) {
                return request;
            }
        }
    }

    fn key(request: &KvRequest) -> &str {
        Kv::key(request)
    }

    fn is_read_only(request: &KvRequest) -> bool {
        Kv::is_read_only(request)
    }

    fn final_reads() -> Vec<KvRequest> {
        Kv::final_reads()
    }

    fn rotate_keys(request: &mut KvRequest, generation: u32) {
        rotate_key(request, generation);
    }

    fn read_back(request: &KvRequest) -> Option<KvRequest> {
        read_back(request)
    }
}

impl NamedWorkload for ConditionalKeyValue {
    const OPERATIONS: &[Signature] = &[GET, PUT, CAS, CREATE];

    fn call(request: &KvRequest) -> Call {
        let call = match *request {
            KvRequest::Get(_) => Call::new("get"),
            KvRequest::Put(_, value) => Call::new("put").with("value", value),
            KvRequest::Cas(_, None, value) => Call::new("create").with("value", value),
            KvRequest::Cas(_, Some(expected), value) => {
                Call::new("cas").with("expected", expected).with("value", value)
            }
        };
        call.with("key", Kv::key(request))
    }

    fn request(call: &Call) -> Result<KvRequest, String> {
        let key = || call.argument("key", key);
        let value = || call.argument("value", number);
        match call.operation() {
            "get" => Ok(KvRequest::Get(key()?)),
            "put" => Ok(KvRequest::Put(key()?, value()?)),
            "cas" => {
                Ok(KvRequest::Cas(key()?, call.argument("expected", optional_number)?, value()?))
            }
            "create" => Ok(KvRequest::Cas(key()?, None, value()?)),
            _ => Err(call.unknown(Self::OPERATIONS)),
        }
    }

    fn response(request: &KvRequest, result: &Value) -> Result<KeyValueResponse, String> {
        match request {
            KvRequest::Get(_) => optional_number(result).map(KeyValueResponse::Value),
            KvRequest::Cas(..) if !boolean(result)? => Ok(KeyValueResponse::Mismatch),
            KvRequest::Put(..) | KvRequest::Cas(..) => Ok(KeyValueResponse::Written),
        }
    }

    fn result(request: &KvRequest, response: &KeyValueResponse) -> Value {
        match (request, *response) {
            (_, KeyValueResponse::Value(value)) => value.into(),
            (KvRequest::Cas(..), response) => (response == KeyValueResponse::Written).into(),
            _ => Value::Null,
        }
    }
}

impl NamedWorkload for KeyValue {
    const OPERATIONS: &[Signature] = &[GET, PUT];

    fn call(request: &KvRequest) -> Call {
        ConditionalKeyValue::call(request)
    }

    fn request(call: &Call) -> Result<KvRequest, String> {
        ConditionalKeyValue::request(call)
    }

    fn response(request: &KvRequest, result: &Value) -> Result<KeyValueResponse, String> {
        ConditionalKeyValue::response(request, result)
    }

    fn result(request: &KvRequest, response: &KeyValueResponse) -> Value {
        ConditionalKeyValue::result(request, response)
    }
}
