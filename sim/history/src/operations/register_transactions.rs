//! The workload of transactions on registers.

use harness::workload::{RegisterAccess, RegisterTransaction, RegisterTransactions};
use serde_json::{Value, json};

use super::{
    interface::{Call, NamedWorkload, Signature},
    values::{access_results, list, mismatch, number, optional_number},
};

impl NamedWorkload for RegisterTransactions {
    const OPERATIONS: &[Signature] = &[Signature::new("transaction", &["accesses"])];
    const STEPS: &[Signature] =
        &[Signature::new("write", &["key", "value"]), Signature::new("read", &["key"])];

    fn call(request: &RegisterTransaction) -> Call {
        Call::new("transaction").with("accesses", json!(Self::steps(request)))
    }

    fn steps(request: &RegisterTransaction) -> Vec<Call> {
        let step = |access: &RegisterAccess| match *access {
            RegisterAccess::Write(key, value) => {
                Call::new("write").with("key", key).with("value", value)
            }
            RegisterAccess::Read(key) => Call::new("read").with("key", key),
            _ => unreachable!("the workload does not generate {access:?}"),
        };
        request.accesses.iter().map(step).collect()
    }

    fn request(call: &Call) -> Result<RegisterTransaction, String> {
        if call.operation() != "transaction" {
            return Err(call.unknown(Self::OPERATIONS));
        }
        call.argument("accesses", |accesses| {
            list(accesses)?.iter().map(access).collect::<Result<Vec<_>, _>>()
        })
        .map(Into::into)
    }

    /// The result has an item for each access. That of a write is ignored.
    fn response(request: &RegisterTransaction, result: &Value) -> Result<Vec<Option<u64>>, String> {
        let results = request.accesses.iter().zip(access_results(result, request.accesses.len())?);
        let reads = results.filter(|(access, _)| matches!(access, RegisterAccess::Read(_)));
        reads.map(|(_, value)| optional_number(value)).collect()
    }

    fn result(request: &RegisterTransaction, response: &Vec<Option<u64>>) -> Value {
        let mut reads = response.iter();
        let item = |access: &RegisterAccess| match access {
            RegisterAccess::Read(_) => json!(reads.next()),
            _ => Value::Null,
        };
        request.accesses.iter().map(item).collect()
    }
}

fn access(value: &Value) -> Result<RegisterAccess, String> {
    let key = number(&value["key"]).ok().and_then(|key| u32::try_from(key).ok());
    match (value["op"].as_str(), key) {
        (Some("write"), Some(key)) => Ok(RegisterAccess::Write(key, number(&value["value"])?)),
        (Some("read"), Some(key)) => Ok(RegisterAccess::Read(key)),
        _ => Err(mismatch("a `write` or a `read` whose key is a 32-bit number", value)),
    }
}
