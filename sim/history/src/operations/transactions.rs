//! The workload of transactions on lists.

use harness::workload::{Access, Transaction, Transactions};
use serde_json::{Value, json};

use super::{
    interface::{Call, NamedWorkload, Signature},
    values::{access_results, list, mismatch, number, numbers},
};

impl NamedWorkload for Transactions {
    const OPERATIONS: &[Signature] = &[Signature::new("transaction", &["accesses"])];
    const STEPS: &[Signature] =
        &[Signature::new("append", &["key", "value"]), Signature::new("read", &["key"])];

    fn call(request: &Transaction) -> Call {
        let accesses = Self::steps(request).into_iter().map(|step| json!(step));
        Call::new("transaction").with("accesses", Vec::from_iter(accesses))
    }

    fn steps(request: &Transaction) -> Vec<Call> {
        let step = |access: &Access| match *access {
            Access::Append(key, value) => Call::new("append").with("key", key).with("value", value),
            Access::Read(key) => Call::new("read").with("key", key),
        };
        request.0.iter().map(step).collect()
    }

    fn request(call: &Call) -> Result<Transaction, String> {
        if call.operation() != "transaction" {
            return Err(call.unknown(Self::OPERATIONS));
        }
        call.argument("accesses", |accesses| list(accesses)?.iter().map(access).collect())
            .map(Transaction)
    }

    /// The result has an item for each access. That of an append is ignored.
    fn response(request: &Transaction, result: &Value) -> Result<Vec<Vec<u64>>, String> {
        let reads = request.0.iter().zip(access_results(result, request.0.len())?);
        let reads = reads.filter(|(access, _)| matches!(access, Access::Read(_)));
        reads.map(|(_, elements)| numbers(elements)).collect()
    }

    fn result(request: &Transaction, response: &Vec<Vec<u64>>) -> Value {
        let mut reads = response.iter();
        let item = |access: &Access| match access {
            Access::Append(..) => Value::Null,
            Access::Read(_) => json!(reads.next()),
        };
        request.0.iter().map(item).collect()
    }
}

fn access(value: &Value) -> Result<Access, String> {
    let key = number(&value["key"]).ok().and_then(|key| u32::try_from(key).ok());
    match (value["op"].as_str(), key) {
        (Some("append"), Some(key)) => Ok(Access::Append(key, number(&value["value"])?)),
        (Some("read"), Some(key)) => Ok(Access::Read(key)),
        _ => Err(mismatch("an `append` or a `read` whose key is a 32-bit number", value)),
    }
}
