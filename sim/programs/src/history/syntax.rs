//! Splits a file into records: JSON objects or EDN maps, one after another or in one list. EDN is converted to JSON.

use clojure_reader::edn::{self, Edn};
use serde_json::{Deserializer, Map, Value};

use super::operation::LineError;
use crate::text::excerpt;

/// The number of nested levels that a record may have, which is the limit of `serde_json`.
const MAX_DEPTH: usize = 127;

pub(super) struct Record {
    pub(super) line: usize,
    pub(super) fields: Map<String, Value>,
}

/// The records of a text, which are parsed one at a time, so that only the operations stay in memory.
pub(super) struct Records<'a> {
    rest: &'a str,
    line: usize,
    is_json: bool,
    /// The bracket that must still close the list of records.
    closing: Option<char>,
}

impl<'a> Records<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let mut records = Self { rest: text, line: 1, is_json: false, closing: None };
        records.skip_separators();

        records.closing = match records.rest.chars().next() {
            Some('[') => Some(']'),
            Some('(') => Some(')'),
            _ => None,
        };
        if records.closing.is_some() {
            records.advance(1);
            records.skip_separators();
        }

        // The keys of JSON are strings, and those of Jepsen's EDN are keywords.
        let first_key = records.rest.strip_prefix('{').map(str::trim_start);
        records.is_json = first_key.is_some_and(|key| key.starts_with('"'));
        records
    }

    fn advance(&mut self, bytes: usize) {
        let (passed, rest) = self.rest.split_at(bytes);
        self.line += passed.matches('\n').count();
        self.rest = rest;
    }

    /// Skips white space, commas and the comments of EDN.
    fn skip_separators(&mut self) {
        loop {
            let rest = self.rest.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
            self.advance(self.rest.len() - rest.len());
            if !rest.starts_with(';') {
                return;
            }
            self.advance(rest.find('\n').unwrap_or(rest.len()));
        }
    }

    fn next_record(&mut self) -> Result<Option<Record>, LineError> {
        self.skip_separators();
        if self.closing.is_some_and(|closing| self.rest.starts_with(closing)) {
            self.closing = None;
            self.advance(1);
            self.skip_separators();
        }

        let line = self.line;
        let error = LineError::at(line);
        if self.rest.is_empty() {
            let unclosed = |closing| error(format!("the file ends before the list's `{closing}`"));
            return self.closing.map(unclosed).map_or(Ok(None), Err);
        }

        let start = self.rest;
        let value = if self.is_json { self.parse_json() } else { self.parse_edn() };
        match value.map_err(&error)? {
            Value::Object(fields) => Ok(Some(Record { line, fields })),
            _ => Err(error(format!(
                "expected a JSON object or an EDN map, but found {}",
                excerpt(start.lines().next().unwrap_or_default().as_bytes())
            ))),
        }
    }

    fn parse_json(&mut self) -> Result<Value, String> {
        let mut values = Deserializer::from_str(self.rest).into_iter::<Value>();
        let value = values.next().transpose().map_err(|error| {
            // The error's position counts from the start of the record.
            let message = error.to_string();
            format!("invalid JSON: {}", message.split(" at line ").next().unwrap_or_default())
        })?;

        self.advance(values.byte_offset());
        Ok(value.unwrap_or_default())
    }

    fn parse_edn(&mut self) -> Result<Value, String> {
        let (value, rest) =
            edn::read(self.rest).map_err(|error| format!("invalid EDN: {:?}", error.code))?;
        self.advance(self.rest.len() - rest.len());
        json_of(&value, 1)
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record, LineError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_record().transpose()
    }
}

fn json_of(value: &Edn<'_>, depth: usize) -> Result<Value, String> {
    if depth > MAX_DEPTH {
        return Err(format!("the record has more than {MAX_DEPTH} nested levels"));
    }

    let nested = |value| json_of(value, depth + 1);
    Ok(match value {
        Edn::Nil => Value::Null,
        Edn::Bool(boolean) => (*boolean).into(),
        Edn::Int(integer) => (*integer).into(),
        Edn::Key(text) | Edn::Symbol(text) | Edn::Str(text) => text.as_ref().into(),
        Edn::Vector(items) | Edn::List(items) => {
            items.iter().map(nested).collect::<Result<_, _>>()?
        }
        Edn::Set(items) => items.iter().map(nested).collect::<Result<_, _>>()?,
        Edn::Tagged(_, value) => nested(value)?,
        Edn::Map(entries) => {
            let mut fields = Map::new();
            for (key, value) in entries {
                let key = nested(key)?;
                let key = key.as_str().map_or_else(|| key.to_string(), str::to_owned);
                fields.insert(key, nested(value)?);
            }
            fields.into()
        }
        other => other.to_string().into(),
    })
}
