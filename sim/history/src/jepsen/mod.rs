//! Jepsen's format: a record for each invocation and one for each completion, in the order in which they happened.

mod calls;

use std::collections::BTreeMap;

use harness::{
    Outcome,
    low_level::{history::AUDITOR, text::unknown},
};

use self::calls::Call;
use super::{
    operation::{FAILED, Instant, Invocation, Operation, Remarks, Sink, UNKNOWN},
    symbols::Symbols,
    syntax::{Datum, HistoryError, Record, Records, Syntax},
};
use crate::operations::choice::WorkloadName;

const NANOSECONDS_PER_MICROSECOND: u64 = 1_000;

#[derive(Clone, Copy, PartialEq)]
enum Type {
    Invoke,
    Ok,
    Fail,
    Info,
}

const TYPES: [(&str, Type); 4] =
    [("invoke", Type::Invoke), ("ok", Type::Ok), ("fail", Type::Fail), ("info", Type::Info)];

pub(super) fn read(
    mut records: Records<'_>,
    workload: WorkloadName,
    clients: &mut Symbols,
    sink: Sink<'_>,
) -> Result<Remarks, HistoryError> {
    let is_invocation = |record: Record<'_>| {
        record.fields.get("type").is_named("invoke") && !is_nemesis(&record.fields)
    };
    let lacks_invocations = !records.clone().map_while(Result::ok).any(is_invocation);
    let mut remarks = Remarks { lacks_invocations, ..Remarks::default() };
    let mut pairing = Pairing {
        workload,
        syntax: records.syntax,
        sink,
        has_late_values: false,
        missing_value: None,
    };

    let mut in_flight = BTreeMap::new();
    let mut idle_since = BTreeMap::new();
    for (position, record) in (0..).zip(records.by_ref()) {
        let Record { line, source, fields } = record?;
        if is_nemesis(&fields) {
            remarks.nemesis_records += 1;
            continue;
        }

        let error = HistoryError::at(line);
        let kind = type_of(&fields).map_err(&error)?;
        let name = fields.get("process");
        let process = clients.narrow(name).map_err(&error)?;
        let at = instant(position, &fields);
        let start = Start { line, source, process, at };

        if kind == Type::Invoke {
            if let Some(Start { line, .. }) = in_flight.insert(process, start) {
                return Err(error(format!(
                    "process {} already has an operation in flight, from line {line}",
                    name.excerpt()
                )));
            }
            continue;
        }

        // Without its invocation, an operation is only known to follow the previous one of its process.
        let start = if lacks_invocations {
            let order = idle_since
                .insert(process, position + 1)
                .filter(|_| *name != Datum::Nil)
                .unwrap_or(0);
            Start { at: Instant { order, us: at.us }, ..start }
        } else {
            in_flight.remove(&process).ok_or_else(|| {
                error(format!("process {} has no operation in flight", name.excerpt()))
            })?
        };
        pairing.add(start, Some(End { line, kind, fields: &fields, at }))?;
    }

    for start in in_flight.into_values() {
        pairing.add(start, None)?;
    }
    if let Some(line) = pairing.missing_value.filter(|_| pairing.has_late_values) {
        return Err(HistoryError::at(line)("only the completions of this history have values, so that of this write, which may have an effect, is unknown".into()));
    }
    Ok(Remarks { other_lines: records.skipped_lines, ..remarks })
}

fn is_nemesis(record: &Datum<'_>) -> bool {
    record.get("process").is_named("nemesis")
}

fn type_of(record: &Datum<'_>) -> Result<Type, String> {
    let name = record.get("type").name().ok_or("the record needs a `type`")?;
    let known = TYPES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    known.map(|(_, kind)| *kind).ok_or_else(|| unknown("type", name, TYPES.map(|(name, _)| name)))
}

/// The position in the file orders the records. The time only labels them.
fn instant(position: u64, record: &Datum<'_>) -> Instant {
    let us = match record.get("time") {
        Datum::Integer(time @ 0..) => time.unsigned_abs() / NANOSECONDS_PER_MICROSECOND,
        _ => position,
    };
    Instant { order: position, us }
}

#[derive(Clone, Copy)]
struct Start<'a> {
    line: usize,
    source: &'a str,
    process: u32,
    at: Instant,
}

#[derive(Clone, Copy)]
struct End<'a> {
    line: usize,
    kind: Type,
    fields: &'a Datum<'a>,
    at: Instant,
}

struct Pairing<'s> {
    workload: WorkloadName,
    syntax: Syntax,
    sink: Sink<'s>,
    /// Whether a completion has supplied the value that its invocation lacks.
    has_late_values: bool,
    /// The line of an operation with an unknown outcome, whose value is nil.
    missing_value: Option<usize>,
}

impl Pairing<'_> {
    /// Passes on an operation. Without an end, its outcome is unknown.
    fn add(&mut self, start: Start<'_>, end: Option<End<'_>>) -> Result<(), HistoryError> {
        let (invocation, _) =
            self.syntax.record(start.source).map_err(HistoryError::at(start.line))?;
        let mut call =
            Call::of(self.workload, &invocation, false).map_err(HistoryError::at(start.line))?;

        let lacked_value = call.lacks_value();
        if let Some(end) = end {
            self.complete(&mut call, &invocation, start, end)
                .map_err(HistoryError::at(end.line))?;
        }
        self.has_late_values |= lacked_value && !call.lacks_value();

        let outcome = match end.map(|end| end.kind) {
            Some(Type::Ok) => Outcome::Ok(&*call.result),
            Some(Type::Fail) => Outcome::Failed(FAILED),
            _ => {
                self.missing_value =
                    self.missing_value.or(call.lacks_value().then_some(start.line));
                Outcome::Unknown(UNKNOWN)
            }
        };
        (self.sink)(Operation {
            line: start.line,
            client: if call.is_final { AUDITOR } else { start.process },
            invocation: Invocation { op: &call.op, arguments: &call.arguments },
            invoked: start.at,
            completed: end.map(|end| end.at),
            outcome,
        })
    }

    /// Adds a completion to its call, unless they contradict each other.
    fn complete<'a>(
        &self,
        call: &mut Call<'a>,
        invocation: &Datum<'_>,
        start: Start<'_>,
        end: End<'a>,
    ) -> Result<(), String> {
        if !end
            .fields
            .get("f")
            .name()
            .unwrap_or_default()
            .eq_ignore_ascii_case(invocation.get("f").name().unwrap_or_default())
        {
            return Err(format!(
                "this completes another function than line {} has invoked",
                start.line
            ));
        }

        // Some clients replace the value of a write by a mere acknowledgement.
        let value = end.fields.get("value");
        if matches!(value, Datum::Keyword("ok") | Datum::Bool(true))
            && matches!(&*call.op, "put" | "cas" | "add")
            && matches!(call.arguments.get("value"), Datum::Integer(_))
        {
            return Ok(());
        }

        // Others replace that of an operation that has not succeeded by its error.
        let is_error = end.kind != Type::Ok && value.name().is_some();
        let completed = match Call::of(self.workload, end.fields, end.kind == Type::Ok) {
            Ok(completed) if !is_error => completed,
            Err(error) if end.kind == Type::Ok => return Err(error),
            _ => return Ok(()),
        };

        if end.line == start.line && end.fields == invocation {
            *call = completed;
        } else if !call.merge(completed) {
            return Err(format!(
                "the completion contradicts its invocation in line {}: it has {}, and that has {}",
                start.line,
                value.excerpt(),
                invocation.get("value").excerpt()
            ));
        }
        Ok(())
    }
}
