//! Our format: a record for each operation, with the request and the outcome of a client program, and their times.

use harness::{Outcome, RecordedOperation, low_level::history::AUDITOR};
use serde_json::{Map, Value};

use super::{
    operation::{FAILED, Invocation, LineError, Operation, UNKNOWN},
    syntax::Record,
};
use crate::{
    operations::{
        Call,
        values::{mismatch, optional_number},
    },
    text::unknown,
};

/// The fields that a record may have. A misspelled `ok` must not pass for an unknown outcome.
const FIELDS: [&str; 13] = [
    "client",
    "invoked",
    "completed",
    "final",
    "op",
    "key",
    "value",
    "expected",
    "owner",
    "accesses",
    "ok",
    "failed",
    "unknown",
];

/// Returns the operations in the order of their invocations.
pub(super) fn operations(
    records: impl Iterator<Item = Result<Record, LineError>>,
) -> Result<Vec<Operation>, LineError> {
    let mut operations = Vec::new();
    for record in records {
        let record = record?;
        let error = LineError::at(record.line);
        operations.push(operation(record).map_err(error)?);
    }

    operations.sort_by_key(|operation| operation.invoked);
    Ok(operations)
}

fn operation(Record { line, mut fields }: Record) -> Result<Operation, String> {
    if let Some(name) = fields.keys().find(|name| !FIELDS.contains(&name.as_str())) {
        return Err(unknown("field", name, FIELDS));
    }

    let client = take_client(&mut fields)?;
    let invoked = take_number(&mut fields, "invoked")?.ok_or("the record needs `invoked`")?;
    let returned = take_number(&mut fields, "completed")?;

    let outcome = match (fields.remove("ok"), fields.remove("failed"), fields.remove("unknown")) {
        (Some(result), None, None) => Outcome::Ok(result),
        (None, Some(Value::String(_)), None) => FAILED,
        (None, Some(reason), None) => return Err(mismatch("a reason in `failed`", &reason)),
        (None, None, _) => UNKNOWN,
        _ => return Err("a record has only one of `ok`, `failed` and `unknown`".to_owned()),
    };

    if returned.is_some_and(|returned| returned < invoked) {
        return Err("`completed` is before `invoked`".to_owned());
    }
    if returned.is_none() && outcome.answer().is_some() {
        return Err("a record with `ok` needs `completed`".to_owned());
    }

    let Some(Value::String(op)) = fields.remove("op") else {
        return Err("the record needs the name of its operation in `op`".to_owned());
    };
    Ok(RecordedOperation {
        client,
        node: 0,
        action: Invocation { call: Call { op, arguments: fields }, line },
        invoked,
        invoked_us: invoked,
        returned,
        returned_us: returned,
        outcome,
    })
}

fn take_client(fields: &mut Map<String, Value>) -> Result<u32, String> {
    let client = take_number(fields, "client")?.ok_or("the record needs `client`")?;
    let client = u32::try_from(client).ok().filter(|&client| client != AUDITOR);
    let client = client.ok_or_else(|| format!("`client` must be below {AUDITOR}"))?;

    match fields.remove("final") {
        Some(Value::Bool(true)) => Ok(AUDITOR),
        Some(Value::Bool(false)) | None => Ok(client),
        Some(other) => Err(mismatch("true or false in `final`", &other)),
    }
}

fn take_number(fields: &mut Map<String, Value>, name: &str) -> Result<Option<u64>, String> {
    let value = fields.remove(name).unwrap_or_default();
    optional_number(&value).map_err(|cause| format!("`{name}`: {cause}"))
}
