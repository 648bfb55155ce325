//! The log workload.

use harness::workload::{Log, LogRequest, LogResponse};
use serde_json::{Value, json};

use super::{
    interface::{Call, NamedWorkload, Signature},
    values::{list, mismatch, number},
};

impl NamedWorkload for Log {
    const OPERATIONS: &[Signature] =
        &[Signature::new("append", &["value"]), Signature::new("read", &[])];

    fn call(request: &LogRequest) -> Call {
        match *request {
            LogRequest::Append(value) => Call::new("append").with("value", value),
            LogRequest::Read => Call::new("read"),
        }
    }

    fn request(call: &Call) -> Result<LogRequest, String> {
        match call.operation() {
            "append" => call.argument("value", number).map(LogRequest::Append),
            "read" => Ok(LogRequest::Read),
            _ => Err(call.unknown(Self::OPERATIONS)),
        }
    }

    fn response(request: &LogRequest, result: &Value) -> Result<LogResponse, String> {
        match request {
            LogRequest::Append(_) => number(result).map(LogResponse::Offset),
            LogRequest::Read => {
                let entries = list(result)?.iter().zip(1..);
                let entries = entries.map(|(item, position)| entry(item, position));
                entries.collect::<Result<_, _>>().map(LogResponse::Entries)
            }
        }
    }

    fn result(_: &LogRequest, response: &LogResponse) -> Value {
        match response {
            LogResponse::Offset(offset) => json!(offset),
            LogResponse::Entries(entries) => json!(entries),
        }
    }
}

/// Reads `[offset, value]`, or a value whose offset is its position. Positions count from 1, so that an append can return the
/// new length, as `RPUSH` does.
fn entry(item: &Value, position: u64) -> Result<(u64, u64), String> {
    match item.as_array().map(Vec::as_slice) {
        None => Ok((position, number(item)?)),
        Some([offset, value]) => Ok((number(offset)?, number(value)?)),
        Some(_) => Err(mismatch("[offset, value]", item)),
    }
}
