//! The lines of Jepsen's `history.txt`: a process, a type, a function, a value, and perhaps an error. Its log has the same lines,
//! each after the name of a logger.

use super::{datum::Datum, reader::read};

const LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];

/// Returns whether a line has the shape of an operation.
pub(super) fn is_operation(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let has_process = words.next().is_some_and(|word| !word.starts_with(['{', '[', '(', '#', ';']));
    has_process && words.take(2).filter(|word| word.starts_with(':')).count() == 2
}

/// Returns whether a line has a column for an error, whose text may continue in further lines.
pub(super) fn has_error(line: &str) -> bool {
    line.trim_end().split('\t').count() > 4
}

/// Returns the operation in a line of a log, if it has one.
pub(super) fn logged_operation(line: &str) -> Option<&str> {
    let (_, message) = LOGGERS
        .iter()
        .filter_map(|logger| line.split_once(logger))
        .min_by_key(|(before, _)| before.len())?;
    let message =
        message.strip_prefix(':').or_else(|| message.strip_prefix(" - ")).unwrap_or(message);
    is_operation(message).then_some(message)
}

pub(super) fn parse(line: &str) -> Result<Datum<'_>, String> {
    let (process, rest) = read(line, false)?;
    let (kind, rest) = read(rest, false)?;
    let (function, rest) = read(rest, false)?;

    // The nemesis prints anything.
    let value = if process.is_named("nemesis") { Datum::Nil } else { value(rest)? };
    Ok(Datum::record([("process", process), ("type", kind), ("f", function), ("value", value)]))
}

/// Reads the value that follows a function. A string may lack its quotes, and then only a tab ends it.
fn value(rest: &str) -> Result<Datum<'_>, String> {
    let columns = rest.trim_start_matches(' ').strip_prefix('\t').unwrap_or_default();
    let column = columns.split('\t').next().unwrap_or_default().trim();
    if column.starts_with(char::is_alphanumeric) && column.contains([' ', ',']) {
        return Ok(Datum::Text(column.into()));
    }
    Ok(read(rest, false)?.0)
}
