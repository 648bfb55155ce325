//! Jepsen's format: a record for each invocation and one for each completion, in the order in which they happened.

use std::collections::BTreeMap;

use harness::{Outcome, RecordedOperation, low_level::history::AUDITOR};
use serde_json::{Value, json};

use super::{
    operation::{FAILED, Invocation, LineError, Operation, UNKNOWN},
    syntax::Record,
};
use crate::{
    operations::{
        Call,
        choice::WorkloadName,
        values::{list, mismatch},
    },
    text::unknown,
};

const NANOSECONDS_PER_MICROSECOND: u64 = 1_000;

/// Returns the operations in the order of their invocations.
pub(super) fn operations(
    records: impl Iterator<Item = Result<Record, LineError>>,
    workload: WorkloadName,
) -> Result<Vec<Operation>, LineError> {
    let mut pairing = Pairing {
        workload,
        operations: Vec::new(),
        in_flight: BTreeMap::new(),
        functions: BTreeMap::new(),
    };
    for (position, record) in (0..).zip(records) {
        let Record { line, fields } = record?;
        pairing.add(position, line, &fields.into()).map_err(LineError::at(line))?;
    }

    let mut operations = pairing.operations;
    if workload == WorkloadName::Set {
        mark_final_read(&mut operations);
    }
    Ok(operations)
}

/// Matches each completion with its invocation.
struct Pairing {
    workload: WorkloadName,
    operations: Vec<Operation>,
    /// The index of the operation that each process has invoked last, until it completes.
    in_flight: BTreeMap<u32, usize>,
    /// The `f` of each of those operations.
    functions: BTreeMap<u32, Value>,
}

impl Pairing {
    fn add(&mut self, position: u64, line: usize, record: &Value) -> Result<(), String> {
        let process = match &record["process"] {
            // A process with a name, such as the nemesis, is not a client.
            Value::String(name) if name.parse::<u64>().is_err() => return Ok(()),
            process => process.as_u64().and_then(|process| u32::try_from(process).ok()),
        };
        let process = process.ok_or_else(|| mismatch("a process's number", &record["process"]))?;

        // The position in the file orders the operations. The time only labels them.
        let time = record["time"].as_u64().map(|time| time / NANOSECONDS_PER_MICROSECOND);
        let time = time.unwrap_or(position);

        // An invocation stays unknown unless a completion follows.
        let kind = record["type"].as_str().unwrap_or_default();
        if kind == "invoke" {
            if self.in_flight.insert(process, self.operations.len()).is_some() {
                return Err(format!("process {process} already has an operation in flight"));
            }

            self.functions.insert(process, record["f"].clone());
            self.operations.push(RecordedOperation {
                client: if record["final?"] == true { AUDITOR } else { process },
                node: 0,
                action: Invocation { call: call(self.workload, record)?, line },
                invoked: position,
                invoked_us: time,
                returned: None,
                returned_us: None,
                outcome: UNKNOWN,
            });
            return Ok(());
        }

        let index = self.in_flight.remove(&process);
        let index = index.ok_or_else(|| format!("process {process} has no operation in flight"))?;
        let operation = &mut self.operations[index];
        if self.functions.remove(&process).as_ref() != Some(&record["f"]) {
            return Err(format!(
                "process {process} completes another function than it has invoked"
            ));
        }

        operation.returned = Some(position);
        operation.returned_us = Some(time);
        operation.outcome = match kind {
            "ok" => Outcome::Ok(result(self.workload, &operation.action.call, &record["value"])?),
            "fail" => FAILED,
            "info" => UNKNOWN,
            _ => return Err(unknown("type", kind, ["invoke", "ok", "fail", "info"])),
        };
        Ok(())
    }
}

/// Takes the last successful read for the final one, as Jepsen's checker of sets does, unless the history marks its own.
fn mark_final_read(operations: &mut [Operation]) {
    if operations.iter().any(|operation| operation.client == AUDITOR) {
        return;
    }

    let is_read = |operation: &&mut Operation| {
        operation.action.call.operation() == "read" && operation.outcome.answer().is_some()
    };
    if let Some(read) = operations.iter_mut().rfind(is_read) {
        read.client = AUDITOR;
    }
}

fn pair<'a>(value: &'a Value, expected: &str) -> Result<[&'a Value; 2], String> {
    match value.as_array().map(Vec::as_slice) {
        Some([first, second]) => Ok([first, second]),
        _ => Err(mismatch(expected, value)),
    }
}

/// Translates an invocation.
fn call(workload: WorkloadName, record: &Value) -> Result<Call, String> {
    let function = record["f"].as_str().unwrap_or_default();
    let value = &record["value"];
    match workload {
        WorkloadName::Register => register_call(function, &"register".into(), value),
        WorkloadName::KeyValue => {
            let [key, value] = pair(value, "[key value]")?;
            register_call(function, key, value)
        }
        WorkloadName::Transactions => {
            let accesses = list(value)?.iter().map(access).collect::<Result<Value, _>>()?;
            Ok(Call::new("transaction").with("accesses", accesses))
        }
        WorkloadName::Counter | WorkloadName::Lock | WorkloadName::Set | WorkloadName::Log => {
            Ok(Call::new(function).with("value", value.clone()))
        }
    }
}

fn register_call(function: &str, key: &Value, value: &Value) -> Result<Call, String> {
    let call = match function {
        "read" => Call::new("get"),
        "write" => Call::new("put").with("value", value.clone()),
        "cas" => {
            let [expected, value] = pair(value, "[expected new]")?;
            Call::new("cas").with("expected", expected.clone()).with("value", value.clone())
        }
        _ => return Err(unknown("operation", function, ["read", "write", "cas"])),
    };
    Ok(call.with("key", key.clone()))
}

fn access(access: &Value) -> Result<Value, String> {
    match access[0].as_str() {
        Some("append") => Ok(json!({"op": "append", "key": access[1], "value": access[2]})),
        Some("r") => Ok(json!({"op": "read", "key": access[1]})),
        _ => Err(mismatch("[:append key element] or [:r key list]", access)),
    }
}

/// Translates the value of a successful completion.
fn result(workload: WorkloadName, call: &Call, value: &Value) -> Result<Value, String> {
    Ok(match (workload, call.operation()) {
        (WorkloadName::KeyValue, "get") => pair(value, "[key value]")?[1].clone(),
        (WorkloadName::Log, "append") => pair(value, "[offset value]")?[0].clone(),
        (WorkloadName::Transactions, _) => {
            list(value)?.iter().map(|access| access[2].clone()).collect()
        }
        (_, "get" | "read") => value.clone(),
        // Jepsen records a condition that did not hold as a failure.
        _ => true.into(),
    })
}
