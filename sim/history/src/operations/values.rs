//! Reads arguments and results from JSON values.
//!
//! RESP and plain HTTP bodies carry numbers as text, so a string of digits counts as a number everywhere.

use harness::low_level::text::excerpt;
use serde_json::Value;

pub(crate) fn mismatch(expected: &str, found: &Value) -> String {
    format!("expected {expected}, but found {}", excerpt(found.to_string().as_bytes()))
}

pub(crate) fn number(value: &Value) -> Result<u64, String> {
    let number = match value {
        Value::String(text) => text.trim().parse().ok(),
        _ => value.as_u64(),
    };
    number.ok_or_else(|| mismatch("a non-negative integer", value))
}

/// Reads a number, or the absence of one: null or an empty string.
pub(crate) fn optional_number(value: &Value) -> Result<Option<u64>, String> {
    if value.is_null() || value == "" { Ok(None) } else { number(value).map(Some) }
}

/// Reads whether a conditional operation has taken effect. An empty string is the body of a plain HTTP success.
pub(crate) fn boolean(value: &Value) -> Result<bool, String> {
    match value {
        Value::Null => Ok(false),
        Value::Bool(boolean) => Ok(*boolean),
        Value::String(text) if text.is_empty() || text.eq_ignore_ascii_case("ok") => Ok(true),
        _ => match number(value) {
            Ok(0) => Ok(false),
            Ok(1) => Ok(true),
            _ => Err(mismatch("true or false", value)),
        },
    }
}

/// Reads a list. Null is an empty one.
pub(crate) fn list(value: &Value) -> Result<&[Value], String> {
    match value {
        Value::Null => Ok(&[]),
        Value::Array(items) => Ok(items),
        _ => Err(mismatch("a list", value)),
    }
}

pub(super) fn numbers<C: FromIterator<u64>>(value: &Value) -> Result<C, String> {
    list(value)?.iter().map(number).collect()
}

/// Reads the name of a key, which may be a number.
pub(super) fn key(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) => Ok(number.to_string()),
        _ => Err(mismatch("a string or a number", value)),
    }
}

/// Reads the result of a transaction with this many accesses.
pub(super) fn access_results(result: &Value, accesses: usize) -> Result<&[Value], String> {
    let results = Some(list(result)?).filter(|results| results.len() == accesses);
    results.ok_or_else(|| {
        mismatch(&format!("a list with one item for each of {accesses} accesses"), result)
    })
}
