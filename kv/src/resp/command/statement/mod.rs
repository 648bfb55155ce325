//! Statements: commands as operations on the values of keys. A conditional command, each command of a transaction and each
//! call of a script is one.
//!
//! The replicas report the value on which a statement ran, and the session computes the reply by running it again.

mod parse;

use std::collections::BTreeMap;

use super::value_query::ValueQuery;
use crate::{
    core::{
        conditional::{Mode, Operation, OperationError},
        types::{Key, LimitError, Limits, Value},
    },
    resp::{
        codec::reply::{self, Dialect},
        error::CommandError,
    },
};

/// The reason why arguments are not a statement.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatementError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("ERR {0}")]
    Argument(String),
    /// The command is of a kind that neither a transaction nor a script can run.
    #[error(
        "ERR '{0}' is not allowed in a transaction or a script; only commands on string keys are"
    )]
    NotAllowed(&'static str),
}

impl From<LimitError> for StatementError {
    fn from(error: LimitError) -> Self {
        Self::Command(error.into())
    }
}

/// The form of the reply to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// `OK` if its condition held, and otherwise null.
    Status,
    /// 1 if its condition held, and otherwise 0.
    Flag,
    /// The value before it.
    Previous,
    /// The value after it.
    Text,
    /// The value after it, as an integer.
    Integer,
    /// A property of the value after it.
    Query(ValueQuery),
}

/// An operation on a key, and the form of its reply.
#[derive(Clone, Debug)]
pub(crate) struct KeyOperation {
    pub key: Key,
    pub operation: Operation,
    pub form: Form,
}

/// A parsed command.
#[derive(Debug)]
pub(crate) enum Statement {
    /// One operation.
    Single(KeyOperation),
    /// The reply is the number of operations whose condition held.
    Count(Vec<KeyOperation>),
    /// The reply is an array of the operations' replies.
    Array(Vec<KeyOperation>),
    /// The reply is `OK`.
    All(Vec<KeyOperation>),
    /// No key, and this encoded reply.
    Literal(Vec<u8>),
}

/// The keys that have a value.
pub(crate) type Values = BTreeMap<Key, Value>;

impl KeyOperation {
    /// Returns the least that the replicas must report about the value.
    pub(crate) fn mode(&self) -> Mode {
        let shows_bytes = match self.form {
            Form::Status
            | Form::Flag
            | Form::Query(ValueQuery::Type | ValueQuery::Left(..) | ValueQuery::Ends(_)) => false,
            Form::Previous | Form::Text | Form::Integer | Form::Query(_) => true,
        };
        if shows_bytes || self.operation.reads_bytes() { Mode::Value } else { Mode::Presence }
    }

    /// Applies the operation to a value. Returns whether it fails because its result is too long.
    pub(crate) fn exceeds(&self, value: &mut Option<Value>, limits: &Limits) -> bool {
        self.operation.apply(value, limits) == Err(OperationError::TooLong)
    }

    /// Applies the operation to a value, and encodes the reply.
    pub(crate) fn run(
        &self,
        value: &mut Option<Value>,
        limits: &Limits,
        out: &mut Vec<u8>,
        dialect: Dialect,
    ) {
        let previous = value.as_ref().filter(|_| self.form == Form::Previous).cloned();
        let holds = match self.operation.apply(value, limits) {
            Ok(holds) => holds,
            Err(error) => return reply::error(out, &error.to_string()),
        };
        match (self.form, previous.as_ref(), value.as_ref()) {
            (Form::Status, ..) if holds => reply::simple(out, "OK"),
            (Form::Flag, ..) => reply::integer(out, holds.into()),
            (Form::Previous, Some(value), _) | (Form::Text, _, Some(value)) => {
                reply::bulk(out, value.as_bytes())
            }
            (Form::Integer, _, Some(value)) => {
                for part in [b":", value.as_bytes(), b"\r\n"].iter() {
                    out.extend_from_slice(part);
                }
            }
            (Form::Query(query), _, value) => query.encode(out, value, dialect),
            (Form::Status | Form::Previous | Form::Text | Form::Integer, ..) => {
                reply::null(out, dialect)
            }
        }
    }
}

impl Statement {
    pub(crate) fn operations(&self) -> &[KeyOperation] {
        match self {
            Self::Single(operation) => std::slice::from_ref(operation),
            Self::Count(operations) | Self::Array(operations) | Self::All(operations) => operations,
            Self::Literal(_) => &[],
        }
    }

    /// Applies the statement to the values, and encodes the reply. Returns false, with part of the reply, as soon as `out`
    /// exceeds `max_bytes`.
    pub(crate) fn run(
        &self,
        values: &mut Values,
        limits: &Limits,
        (out, max_bytes): (&mut Vec<u8>, usize),
        dialect: Dialect,
    ) -> bool {
        if let Self::Array(operations) = self {
            reply::array(out, operations.len());
        }
        let mut count = 0;
        for part in self.operations() {
            let mut value = values.remove(&part.key);
            match self {
                Self::Count(_) | Self::All(_) => {
                    count += usize::from(part.operation.apply(&mut value, limits) == Ok(true))
                }
                Self::Single(_) | Self::Array(_) | Self::Literal(_) => {
                    part.run(&mut value, limits, out, dialect)
                }
            }
            values.extend(value.map(|value| (part.key.clone(), value)));
            if out.len() > max_bytes {
                return false;
            }
        }
        match self {
            Self::Count(_) => reply::integer(out, count),
            Self::All(_) => reply::simple(out, "OK"),
            Self::Literal(bytes) => out.extend_from_slice(bytes),
            Self::Single(_) | Self::Array(_) => {}
        }
        true
    }
}
