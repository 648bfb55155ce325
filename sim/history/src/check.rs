//! Reads a history in any format, and runs the checker of its workload.

use std::collections::BTreeSet;

use harness::{
    Outcome, RecordedOperation,
    low_level::story::timeline::history::{Described, Excerpt},
    workload::Anomaly,
};

use super::{
    evidence, jepsen,
    models::{Context, Counter, Model, Mutex, NO_VERDICT, Recorded, Register, Strings},
    native,
    operation::{Operation, line_of},
    options::Options,
    report::{Report, client_name},
    symbols::{Format, NIL, Symbols},
    syntax::{Datum, HistoryError, Records},
};
use crate::operations::{
    Lock, RegisterTransactions, Transactions, UniqueIds, choice::WorkloadName,
};

/// The maximum number of operations, and that of the accesses of all transactions.
const MAX_OPERATIONS: usize = 1_200_000;
const MAX_ACCESSES: usize = 2_000_000;
/// The number of an anomaly's operations that a report has, and that of the others around its last.
const MAX_SHOWN: usize = 1_000;
/// The length of a request or a result in a report, before its symbols are replaced.
const MAX_TEXT_BYTES: usize = 2_000;

/// Checks a history. An error means that there is no verdict.
pub fn check(text: String, options: &Options) -> Result<Report, HistoryError> {
    let records = Records::new(&text);
    let first = records.clone().next().transpose()?.map(|record| record.fields).unwrap_or_default();
    let is_jepsen = first.field("type").is_some() && first.field("invoked").is_none();
    drop(first);
    let mut symbols = Symbols::new(if is_jepsen { Format::Jepsen } else { Format::Native });

    let invalid_flag = |cause| HistoryError::in_file(format!("--initial: {cause}"));
    let initial = options
        .initial
        .as_ref()
        .map(|text| records.syntax.value(text))
        .transpose()
        .map_err(invalid_flag)?;

    let choice = &options.choice;
    match choice.name {
        WorkloadName::KeyValue if has_append(&text, if is_jepsen { "f" } else { "op" }) => {
            let model = Strings::new(initial.as_ref(), &mut symbols).map_err(invalid_flag)?;
            check_with(&model, text, symbols, options)
        }
        WorkloadName::Register | WorkloadName::KeyValue => {
            let has_keys = choice.name == WorkloadName::KeyValue;
            let absent = if is_jepsen || has_keys { NIL } else { 0 };
            let value =
                initial.map_or(Ok(absent), |value| symbols.of(&value)).map_err(invalid_flag)?;
            check_with(&Register { value, has_keys }, text, symbols, options)
        }
        WorkloadName::Counter => {
            let value: i64 = initial
                .map_or(Ok(0), |value| symbols.integer(&value, "an integer"))
                .map_err(invalid_flag)?;
            check_with(&Counter(value.into()), text, symbols, options)
        }
        WorkloadName::Lock if is_jepsen => check_with(&Mutex::default(), text, symbols, options),
        WorkloadName::Lock => check_with(&Lock::default(), text, symbols, options),
        WorkloadName::Set => check_with(&choice.set(), text, symbols, options),
        WorkloadName::Log => check_with(&choice.log(), text, symbols, options),
        WorkloadName::Transactions if !writes_registers(records) => {
            check_with(&Transactions::new(choice.isolation()), text, symbols, options)
        }
        WorkloadName::Transactions | WorkloadName::RegisterTransactions => {
            check_with(&RegisterTransactions::new(choice.isolation()), text, symbols, options)
        }
        WorkloadName::Bank => check_with(&choice.bank(), text, symbols, options),
        WorkloadName::UniqueIds => check_with(&UniqueIds::default(), text, symbols, options),
    }
}

/// Returns whether any operation is an append, given the field that names operations.
fn has_append(text: &str, field: &str) -> bool {
    const APPEND: &str = "append";

    // Most histories lack the word, and need not be parsed for it.
    text.as_bytes().windows(APPEND.len()).any(|word| word.eq_ignore_ascii_case(APPEND.as_bytes()))
        && Records::new(text).map_while(Result::ok).any(|record| {
            record.fields.get(field).is_named(APPEND)
                && !record.fields.get("process").is_named("nemesis")
        })
}

/// Returns whether the first change that any transaction makes is a write, and not an append.
fn writes_registers(records: Records<'_>) -> bool {
    let is_write = |access: &Datum<'_>| {
        let name = access.field("op").or(access.items().ok().and_then(<[_]>::first))?;
        ["append", "w", "write"]
            .into_iter()
            .find(|known| name.is_named(known))
            .map(|known| known != "append")
    };
    let first = records.map_while(Result::ok).find_map(|record| {
        record
            .fields
            .field("accesses")
            .unwrap_or(record.fields.get("value"))
            .items()
            .ok()?
            .iter()
            .find_map(is_write)
    });
    first == Some(true)
}

/// Returns whether the first record has a field `key`, and another has a different one.
fn has_several_keys(text: &str) -> bool {
    let mut keys = Records::new(text)
        .map_while(Result::ok)
        .map(|record| record.fields.field("key").map(Datum::to_string));
    keys.next().flatten().is_some_and(|first| keys.flatten().any(|key| key != first))
}

fn check_with<M: Model>(
    model: &M,
    text: String,
    mut symbols: Symbols,
    options: &Options,
) -> Result<Report, HistoryError> {
    let format = symbols.format;
    let mut clients = Symbols::new(format);
    let mut history = Vec::new();
    let mut accesses = 0;
    let sink = &mut |operation: Operation<'_>| {
        let error = HistoryError::at(operation.line);
        accesses += operation.invocation.arguments.get("accesses").items().map_or(0, <[_]>::len);
        if history.len() == MAX_OPERATIONS || accesses > MAX_ACCESSES {
            return Err(error(format!(
                "a history has at most {MAX_OPERATIONS} operations and {MAX_ACCESSES} accesses"
            )));
        }
        history.push(typed(model, &operation, &mut symbols).map_err(error)?);
        Ok(())
    };
    let mut remarks = match format {
        Format::Jepsen => {
            jepsen::read(Records::new(&text), options.choice.name, &mut clients, sink)
        }
        Format::Native => native::read(Records::new(&text), &mut clients, sink),
    }?;

    if options.choice.name != WorkloadName::KeyValue && has_several_keys(&text) {
        remarks.ignored_fields.push("key".into());
    }

    // The checker needs the memory.
    drop(text);
    history.shrink_to_fit();

    if remarks.lacks_invocations {
        remarks
            .not_checked
            .push("when each operation starts, because the history has no invocations".into());
    } else {
        history.sort_unstable_by_key(|op| (op.invoked, line_of(op)));
    }
    let succeeded = history.iter().filter(|op| op.outcome.answer().is_some()).count();
    if succeeded == 0 {
        return Err(HistoryError::in_file(
            "no operation has succeeded, so there is nothing to check",
        ));
    }

    let mut context = Context { options, symbols, remarks };
    let mut anomaly = model.check(&mut history, &mut context).err();
    let mut lines = Vec::new();
    if let Some(anomaly) = &mut anomaly {
        anomaly.explanation = context.symbols.restore(&anomaly.explanation);
        lines.extend(anomaly.operations.iter().map(|index| line_of(&history[*index])));
        if NO_VERDICT.contains(&anomaly.name) {
            return Err(HistoryError { line: lines.last().copied(), message: anomaly.to_string() });
        }
    } else {
        let no_verdict = |cause| HistoryError::in_file(format!("there is no verdict: {cause}"));
        context.remarks.not_checked.extend(evidence::check::<M>(&history).map_err(no_verdict)?);
    }

    let excerpt = anomaly
        .as_ref()
        .map(|it| excerpt::<M>(&history, it, &context.symbols, &clients))
        .unwrap_or_default();
    Ok(Report {
        operations: history.len(),
        succeeded,
        anomaly,
        lines,
        clients,
        excerpt,
        remarks: context.remarks,
    })
}

fn typed<M: Model>(
    model: &M,
    operation: &Operation<'_>,
    symbols: &mut Symbols,
) -> Result<Recorded<M>, String> {
    let request = model.request(&operation.invocation, symbols)?;
    let outcome = match operation.outcome {
        Outcome::Ok(result) => Outcome::Ok(
            M::response(&request, result, symbols)
                .map_err(|cause| format!("the operation's result: {cause}"))?,
        ),
        Outcome::Failed(reason) => Outcome::Failed(reason),
        Outcome::Unknown(reason) => Outcome::Unknown(reason),
    };
    Ok(operation.recorded(request, outcome))
}

/// Describes the operations of an anomaly and their surroundings, with times from the start of the history.
fn excerpt<M: Model>(
    history: &[Recorded<M>],
    anomaly: &Anomaly,
    symbols: &Symbols,
    clients: &Symbols,
) -> Excerpt {
    let start_us = history.iter().map(|op| op.invoked_us).min().unwrap_or(0);
    let restore = |text: String| match text.get(..MAX_TEXT_BYTES) {
        Some(start) => {
            symbols.restore(start.trim_end_matches(|it: char| it.is_ascii_digit())) + "..."
        }
        None => symbols.restore(&text),
    };

    let describe = |op: &Recorded<M>| {
        let key = M::key(&op.action).map(|key| restore(key.to_string()).replace('"', ""));

        RecordedOperation {
            client: op.client,
            node: op.node,
            action: Described::new(restore(M::describe_request(&op.action)), key)
                .with_client(client_name(op.client, clients)),
            invoked: op.invoked,
            invoked_us: op.invoked_us - start_us,
            returned: op.returned,
            returned_us: op.returned_us.map(|time| time.saturating_sub(start_us)),
            outcome: match &op.outcome {
                Outcome::Ok(response) => {
                    Outcome::Ok(restore(M::describe_response(&op.action, response)))
                }
                Outcome::Failed(reason) => Outcome::Failed(reason),
                Outcome::Unknown(reason) => Outcome::Unknown(reason),
            },
        }
    };

    let end = history.len().min(anomaly.operations.last().unwrap_or(&0) + MAX_SHOWN / 10);
    let mut shown = BTreeSet::from_iter(end.saturating_sub(MAX_SHOWN)..end);
    shown.extend(anomaly.operations.iter().rev().take(MAX_SHOWN));
    shown.into_iter().map(|index| (index, describe(&history[index]))).collect()
}
