//! Splits a file into records: JSON objects or EDN maps, one after another or in one list, or else lines of columns.

use harness::low_level::text::excerpt;

use super::{
    columns,
    datum::Datum,
    error::HistoryError,
    reader::{read, skip_separators},
};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Syntax {
    Json,
    Edn,
    Columns,
    Log,
}

impl Syntax {
    /// Reads a record, and returns the text that follows it.
    pub(crate) fn record(self, text: &str) -> Result<(Datum<'_>, &str), String> {
        let (fields, rest) = match self {
            Self::Columns | Self::Log => return Ok((columns::parse(text)?, "")),
            _ if !text.starts_with(['{', '#', '^']) => return Err(unexpected(text)),
            _ => read(text, self == Self::Json)?,
        };
        if matches!(fields.untagged(), Datum::Map(_)) {
            Ok((fields, rest))
        } else {
            Err(unexpected(text))
        }
    }

    /// Reads a text that is one value.
    pub(crate) fn value(self, text: &str) -> Result<Datum<'_>, String> {
        match read(text, self == Self::Json)? {
            (Datum::Atom(word), _) if word.starts_with(char::is_alphabetic) => {
                Err("a string needs its quotes".into())
            }
            (value, rest) if rest.trim().is_empty() => Ok(value),
            _ => Err("expected one value".into()),
        }
    }
}

fn unexpected(text: &str) -> String {
    let line = excerpt(text.lines().next().unwrap_or_default().as_bytes());
    format!(
        "expected a JSON object or an EDN map, or else Jepsen's columns in every line, but found {line}"
    )
}

pub(crate) struct Record<'a> {
    pub(crate) line: usize,
    /// Its text, which takes less memory than its fields.
    pub(crate) source: &'a str,
    pub(crate) fields: Datum<'a>,
}

/// The records of a text, which are parsed one at a time.
#[derive(Clone)]
pub(crate) struct Records<'a> {
    rest: &'a str,
    line: usize,
    pub(crate) syntax: Syntax,
    /// The bracket that must still close the list of records.
    closing: Option<char>,
    /// Whether the latest line of columns has an error.
    is_in_error: bool,
    /// The number of lines so far that are other messages of a log, or continue an error.
    pub(crate) skipped_lines: usize,
}

impl<'a> Records<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let start = skip_separators(text);
        let first = skip_separators(start.strip_prefix(['[', '(']).unwrap_or(start));

        // The keys of JSON are strings, and those of Jepsen's EDN are keywords.
        let syntax = match first.strip_prefix('{') {
            Some(key) if key.trim_start().starts_with(['"', '\'']) => Syntax::Json,
            Some(_) => Syntax::Edn,
            None if start.lines().next().is_some_and(columns::is_operation) => Syntax::Columns,
            None if text.lines().any(|line| columns::logged_operation(line).is_some()) => {
                Syntax::Log
            }
            None => Syntax::Edn,
        };
        let closing = match (syntax, start.chars().next()) {
            (Syntax::Json | Syntax::Edn, Some('[')) => Some(']'),
            (Syntax::Json | Syntax::Edn, Some('(')) => Some(')'),
            _ => None,
        };

        let mut records =
            Self { rest: text, line: 1, syntax, closing, is_in_error: false, skipped_lines: 0 };
        records.advance_to(if closing.is_some() { first } else { start });
        records
    }

    /// Moves on to a suffix of the text, and returns the part that precedes it.
    fn advance_to(&mut self, rest: &'a str) -> &'a str {
        let passed = &self.rest[..self.rest.len() - rest.len()];
        self.line += passed.matches('\n').count();
        self.rest = rest;
        passed
    }

    fn next_map(&mut self) -> Result<Option<Record<'a>>, String> {
        self.advance_to(skip_separators(self.rest));
        if self.closing.take_if(|closing| self.rest.starts_with(*closing)).is_some() {
            self.advance_to(skip_separators(&self.rest[1..]));
        }
        if self.rest.is_empty() {
            return self.closing.map_or(Ok(None), |closing| {
                Err(format!("the file ends before the list's `{closing}`"))
            });
        }

        let (fields, rest) = self.syntax.record(self.rest)?;
        Ok(Some(Record { line: self.line, source: self.advance_to(rest), fields }))
    }

    fn next_line(&mut self) -> Result<Option<Record<'a>>, String> {
        loop {
            self.advance_to(skip_separators(self.rest));
            let Some(text) = self.rest.lines().next() else { return Ok(None) };
            self.rest = &self.rest[text.len()..];

            let is_log = self.syntax == Syntax::Log;
            let operation = if is_log {
                columns::logged_operation(text)
            } else {
                columns::is_operation(text).then_some(text)
            };
            match operation {
                Some(source) => {
                    self.is_in_error = columns::has_error(source);
                    return Ok(Some(Record {
                        line: self.line,
                        source,
                        fields: columns::parse(source)?,
                    }));
                }
                None if is_log || self.is_in_error => self.skipped_lines += 1,
                None => return Err(unexpected(text)),
            }
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, HistoryError>;

    fn next(&mut self) -> Option<Self::Item> {
        let record = match self.syntax {
            Syntax::Json | Syntax::Edn => self.next_map(),
            Syntax::Columns | Syntax::Log => self.next_line(),
        };
        record.map_err(HistoryError::at(self.line)).transpose()
    }
}
