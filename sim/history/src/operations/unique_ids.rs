//! The workload of unique ids.

use harness::workload::{GenerateId, UniqueIds};
use serde_json::Value;

use super::{
    interface::{Call, NamedWorkload, Signature},
    values::mismatch,
};

impl NamedWorkload for UniqueIds {
    const OPERATIONS: &[Signature] = &[Signature::new("generate", &[])];

    fn call(_: &GenerateId) -> Call {
        Call::new("generate")
    }

    fn request(call: &Call) -> Result<GenerateId, String> {
        if call.operation() == "generate" {
            Ok(GenerateId::default())
        } else {
            Err(call.unknown(Self::OPERATIONS))
        }
    }

    fn response(_: &GenerateId, result: &Value) -> Result<String, String> {
        match result {
            Value::String(id) if !id.is_empty() => Ok(id.clone()),
            // Rounding could make two ids equal.
            Value::Number(id) if id.is_f64() => {
                Err(mismatch("a string or an integer of 64 bits", result))
            }
            Value::Null | Value::String(_) => Err(mismatch("an id", result)),
            id => Ok(id.to_string()),
        }
    }

    fn result(_: &GenerateId, id: &String) -> Value {
        id.as_str().into()
    }
}
