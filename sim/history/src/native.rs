//! Our format: a record for each operation, with the request and the outcome of a client program, and their times.

use harness::{
    Outcome,
    low_level::{history::AUDITOR, text::excerpt},
};

use super::{
    operation::{FAILED, Instant, Invocation, Operation, Remarks, Sink, UNKNOWN},
    symbols::Symbols,
    syntax::{Datum, HistoryError, Record, Records},
};

const FIELDS: [&str; 16] = [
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
    "from",
    "to",
    "amount",
    "ok",
    "failed",
    "unknown",
];
/// The number of other fields that a verdict names.
const MAX_IGNORED_FIELDS: usize = 8;

/// The number of decimals of a time that count.
const DECIMALS: usize = 9;
const PARTS_PER_UNIT: i128 = 1_000_000_000;

pub(super) fn read(
    records: Records<'_>,
    clients: &mut Symbols,
    sink: Sink<'_>,
) -> Result<Remarks, HistoryError> {
    let clock = Clock::of(records.clone())?;
    let mut remarks = Remarks::default();

    for record in records {
        let Record { line, fields, .. } = record?;
        let op = fields.get("op").name().unwrap_or_default().to_ascii_lowercase();
        let invocation = Invocation { op: &op, arguments: &fields };
        sink(operation(line, invocation, &clock, clients).map_err(HistoryError::at(line))?)?;

        for name in other_fields(&fields) {
            if remarks.ignored_fields.len() < MAX_IGNORED_FIELDS
                && !remarks.ignored_fields.contains(&name)
            {
                remarks.ignored_fields.push(name);
            }
        }
    }
    Ok(remarks)
}

fn other_fields(fields: &Datum<'_>) -> impl Iterator<Item = String> {
    let others =
        fields.entries().iter().filter(|[key, _]| !FIELDS.iter().any(|name| key.is_named(name)));
    others.filter_map(|[key, _]| Some(excerpt(key.name()?.as_bytes()))).take(MAX_IGNORED_FIELDS)
}

fn operation<'a>(
    line: usize,
    invocation: Invocation<'a>,
    clock: &Clock,
    clients: &mut Symbols,
) -> Result<Operation<'a>, String> {
    let fields = invocation.arguments;
    if invocation.op.is_empty() {
        return Err(
            "the record needs the name of its operation in `op`, or else Jepsen's `type`".into()
        );
    }

    let client = clients.narrow(fields.field("client").ok_or("the record needs `client`")?)?;
    let client = match fields.get("final") {
        Datum::Bool(true) => AUDITOR,
        Datum::Bool(false) | Datum::Nil => client,
        other => return Err(other.mismatch("true or false in `final`")),
    };

    let invoked = time(fields, "invoked")?.ok_or("the record needs `invoked`")?;
    let completed = time(fields, "completed")?;
    if completed.is_some_and(|completed| completed < invoked) {
        return Err("`completed` is before `invoked`".into());
    }

    Ok(Operation {
        line,
        client,
        invocation,
        invoked: clock.instant(invoked),
        completed: completed.map(|time| clock.instant(time)),
        outcome: outcome(fields, completed.is_some())?,
    })
}

fn outcome<'a>(
    fields: &'a Datum<'a>,
    is_completed: bool,
) -> Result<Outcome<&'a Datum<'a>>, String> {
    // A writer with a fixed set of fields fills the others with null.
    let result = fields.field("ok");
    match (fields.get("ok"), fields.get("failed"), fields.get("unknown")) {
        (_, Datum::Nil, Datum::Nil) => match result {
            Some(result) if is_completed => Ok(Outcome::Ok(result)),
            Some(_) => Err("a record with `ok` needs `completed`".into()),
            None if !is_completed || fields.field("unknown").is_some() => {
                Ok(Outcome::Unknown(UNKNOWN))
            }
            None => {
                let others =
                    String::from_iter(other_fields(fields).map(|name| format!(", not `{name}`")));
                Err(format!(
                    "a completed operation needs its outcome in `ok`, `failed` or `unknown`{others}"
                ))
            }
        },
        (Datum::Nil, Datum::Text(reason), Datum::Nil) if result.is_none() || !reason.is_empty() => {
            Ok(Outcome::Failed(FAILED))
        }
        (Datum::Nil, reason, Datum::Nil) => Err(reason.mismatch("a reason in `failed`")),
        (Datum::Nil, Datum::Nil, reason)
            if result.is_none() || reason.name().is_some_and(|it| !it.is_empty()) =>
        {
            Ok(Outcome::Unknown(UNKNOWN))
        }
        _ => Err("a record has only one of `ok`, `failed` and `unknown`".into()),
    }
}

/// Reads a time, in billionths of the file's unit.
fn time(fields: &Datum<'_>, name: &str) -> Result<Option<i128>, String> {
    let datum = fields.get(name);
    let time = match datum {
        Datum::Nil => return Ok(None),
        Datum::Text(text) if text.is_empty() => return Ok(None),
        Datum::Integer(integer) => Some(i128::from(*integer) * PARTS_PER_UNIT),
        Datum::Text(text) => decimal(text.trim()),
        Datum::Atom(text) => decimal(text),
        _ => None,
    };
    time.map(Some).ok_or_else(|| format!("`{name}`: {}", datum.mismatch("a number")))
}

fn decimal(text: &str) -> Option<i128> {
    let number = text.parse::<f64>().ok().filter(|number| number.abs() < 1e20)?;

    // The digits themselves are exact where a float is not.
    let plain = if text.contains(['e', 'E']) { &number.to_string() } else { text };
    let (whole, fraction) = plain.split_once('.').unwrap_or((plain, ""));
    format!("{whole}{fraction:0<DECIMALS$.DECIMALS$}").parse().ok()
}

/// The distinct times of a file, in ascending order.
struct Clock {
    times: Vec<i128>,
    parts_per_us: i128,
}

impl Clock {
    fn of(records: Records<'_>) -> Result<Self, HistoryError> {
        let mut times = Vec::new();
        for record in records {
            let Record { line, fields, .. } = record?;
            for name in ["invoked", "completed"] {
                times.extend(time(&fields, name).map_err(HistoryError::at(line))?);
            }
        }
        times.sort_unstable();
        times.dedup();

        // Only the labels depend on the unit: seconds if there are fractions, and otherwise microseconds.
        let has_fractions = times.iter().any(|time| time % PARTS_PER_UNIT != 0);
        Ok(Self { times, parts_per_us: if has_fractions { 1_000 } else { PARTS_PER_UNIT } })
    }

    fn instant(&self, time: i128) -> Instant {
        let us = u64::try_from((time - self.times[0]) / self.parts_per_us).unwrap_or(u64::MAX);
        Instant { order: self.times.partition_point(|earlier| *earlier < time) as u64, us }
    }
}
