//! Reads a history in any format, and runs the checker of its workload.

use std::path::Path;

use harness::{
    RecordedOperation, low_level::history::AUDITOR, recorded::Described, workload::OperationOf,
};
use serde_json::Value;

use super::{
    jepsen,
    jepsen_models::{Adder, Mutex},
    native,
    operation::{LineError, Operation, converted},
    report::Report,
    syntax::Records,
};
use crate::{
    operations::{
        ConditionalKeyValue, Counter, Lock, NamedWorkload, Register,
        choice::{Choice, WorkloadName},
    },
    text_file,
};

const MAX_MEBIBYTES: u64 = 64;

/// The anomalies that are not verdicts on the system.
const INCONCLUSIVE: [&str; 2] = ["malformed history", "linearizability undecided"];

/// Checks the history in a file. An error means that there is no verdict.
pub(crate) fn check_file(path: &Path, choice: &Choice) -> Result<Report, String> {
    choice.validate()?;
    let text = text_file::read(path, MAX_MEBIBYTES)?;
    let report = check_text(&text, choice)
        .map_err(|LineError { line, message }| format!("{}:{line}: {message}", path.display()))?;

    if !report.history.iter().any(|operation| operation.outcome.answer().is_some()) {
        let path = path.display();
        return Err(format!("{path}: no operation has succeeded, so there is nothing to check"));
    }
    if let Some(anomaly) = &report.anomaly
        && INCONCLUSIVE.contains(&anomaly.name)
    {
        let line = anomaly.operations.last().map(|&index| format!(":{}", report.lines[index]));
        return Err(format!("{}{}: {anomaly}", path.display(), line.unwrap_or_default()));
    }
    Ok(report)
}

fn check_text(text: &str, choice: &Choice) -> Result<Report, LineError> {
    // Only Jepsen's records have a `type`.
    let first = Records::new(text).next().transpose()?;
    let is_jepsen = first.is_some_and(|record| record.fields.contains_key("type"));

    let records = Records::new(text);
    let operations = if is_jepsen {
        jepsen::operations(records, choice.name)
    } else {
        native::operations(records)
    }?;

    let mut report = match choice.name {
        // Jepsen's register is initially absent, and has compare-and-set.
        WorkloadName::Register if is_jepsen => check(&ConditionalKeyValue::default(), &operations),
        WorkloadName::Counter if is_jepsen => check(&Adder::default(), &operations),
        WorkloadName::Lock if is_jepsen => check(&Mutex::default(), &operations),
        WorkloadName::Register => check(&Register::default(), &operations),
        WorkloadName::KeyValue => check(&ConditionalKeyValue::default(), &operations),
        WorkloadName::Counter => check(&Counter::default(), &operations),
        WorkloadName::Lock => check(&Lock::default(), &operations),
        WorkloadName::Set => check(&choice.set(), &operations),
        WorkloadName::Log => check(&choice.log(), &operations),
        WorkloadName::Transactions => check(&choice.transactions(), &operations),
    }?;

    let is_final_read = |op: &Operation| op.client == AUDITOR && op.outcome.answer().is_some();
    if matches!(choice.name, WorkloadName::Set | WorkloadName::Log)
        && !operations.iter().any(is_final_read)
    {
        report.not_checked.push("lost writes, because no successful read is marked as final");
    }
    Ok(report)
}

fn check<W: NamedWorkload>(workload: &W, operations: &[Operation]) -> Result<Report, LineError> {
    let start = operations.iter().map(|operation| operation.invoked_us).min().unwrap_or(0);

    let mut history = Vec::new();
    let mut descriptions = Vec::new();
    for operation in operations {
        let error = LineError::at(operation.action.line);
        let request = W::request(&operation.action.call).map_err(&error)?;
        let typed = converted(operation, request, W::response)
            .map_err(|cause| error(format!("the operation's result: {cause}")))?;

        descriptions.push(describe::<W>(&typed, start).map_err(&error)?);
        history.push(typed);
    }

    Ok(Report {
        anomaly: workload.check_history(&history).err(),
        history: descriptions,
        lines: operations.iter().map(|operation| operation.action.line).collect(),
        not_checked: Vec::new(),
    })
}

/// Returns an operation in the words of the checker's explanations, with times from `start`.
fn describe<W: NamedWorkload>(
    operation: &OperationOf<W>,
    start: u64,
) -> Result<RecordedOperation<Described, String>, String> {
    let call = W::call(&operation.action);
    let key = call.arguments.get("key").and_then(Value::as_str).map(str::to_owned);
    let request = Described::new(format!("{:?}", operation.action), key);

    let mut described = converted(operation, request, |_, response| Ok(format!("{response:?}")))?;
    described.invoked_us -= start;
    described.returned_us = described.returned_us.map(|time| time.saturating_sub(start));
    Ok(described)
}
