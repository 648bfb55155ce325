//! The commands on one string key. [`redis_model`] specifies them; this module adds Orrery's limit on arguments, and compares
//! the expected replies with parsed ones.

use redis_model::{Command, Entry, Keyspace, Time};

use crate::servers::{client::reply_parser::Reply, oracle::errors::code};

/// The commands that a read-only script may call on its key.
pub const READS: [&str; 11] = [
    "GET",
    "MGET",
    "EXISTS",
    "TOUCH",
    "STRLEN",
    "TYPE",
    "GETRANGE",
    "TTL",
    "PTTL",
    "EXPIRETIME",
    "PEXPIRETIME",
];

/// The replies that a command may get.
#[derive(Clone, Debug)]
pub enum Pattern {
    Exactly(Reply),
    Null,
    /// An error with this code.
    Error(String),
    /// An integer within these bounds.
    Between(i64, i64),
    Array(Vec<Pattern>),
    /// Anything but an error.
    Success,
}

impl Pattern {
    pub fn status(text: &str) -> Self {
        Self::Exactly(Reply::Simple(text.into()))
    }

    pub fn bulk(bytes: &[u8]) -> Self {
        Self::Exactly(Reply::Bulk(String::from_utf8_lossy(bytes).into()))
    }

    pub fn error(code: &str) -> Self {
        Self::Error(code.into())
    }

    /// Converts a successful reply of the specification.
    fn of(expected: &redis_model::Reply) -> Self {
        use redis_model::Reply as Expected;
        match expected {
            Expected::Status(text) => Self::status(text),
            Expected::Integer(number) => Self::Exactly(Reply::Integer(*number)),
            Expected::Between(min, max) => Self::Between(*min, *max),
            Expected::Bulk(bytes) => Self::bulk(bytes),
            Expected::Null => Self::Null,
            Expected::Array(all) => Self::Array(all.iter().map(Self::of).collect()),
            other => unreachable!("no command of the workload succeeds with {other:?}"),
        }
    }

    /// Returns whether a reply fits, on a connection with this RESP version.
    pub fn matches(&self, reply: &Reply, resp: u8) -> bool {
        match (self, reply) {
            (Self::Exactly(expected), _) => reply == expected,
            (Self::Null, _) => *reply == Reply::Null(resp),
            (Self::Error(expected), _) => code(reply) == Some(expected),
            (Self::Between(min, max), Reply::Integer(number)) => (min..=max).contains(&number),
            (Self::Array(patterns), Reply::Array(all)) => {
                patterns.len() == all.len()
                    && patterns.iter().zip(all).all(|(pattern, one)| pattern.matches(one, resp))
            }
            (Self::Success, _) => code(reply).is_none(),
            (Self::Between(..) | Self::Array(_), _) => false,
        }
    }
}

/// The reason why a command has no result. It leaves the key as it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It is not a command on strings, or an argument is too long. A block does not queue it.
    Rejected,
    /// An argument is invalid. In a block, only this command fails.
    Invalid,
    /// It does not apply to the value.
    Inapplicable,
    /// The result depends on a node's exact time.
    Undecidable,
}

impl From<redis_model::Failure> for Failure {
    fn from(failure: redis_model::Failure) -> Self {
        match failure {
            redis_model::Failure::Argument(_) => Self::Invalid,
            redis_model::Failure::Value(_) | redis_model::Failure::TooLong => Self::Inapplicable,
            redis_model::Failure::Undecidable => Self::Undecidable,
        }
    }
}

/// A key during one atomic step.
#[derive(Clone, Debug)]
pub struct Cell {
    /// The value and its expiry time, if the key exists.
    pub entry: Option<Entry>,
    /// Whether a command has deleted the value or stored one, even an equal one.
    pub is_written: bool,
    /// The bounds of any node's clock during the step.
    pub now: Time,
    /// The limit on values, in characters.
    pub max_value: usize,
}

/// Returns the arguments of a command that the limit on values applies to.
fn operands<'a>(command: &Command<'a>) -> Vec<&'a str> {
    match (&*command.name, &command.args[..]) {
        ("set", [_key, value, options @ ..]) => {
            // The word after each IFEQ is a value too.
            let compared = options.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case("ifeq"));
            compared.map(|pair| pair[1]).chain([*value]).collect()
        }
        ("setex" | "psetex" | "mset" | "getset" | "setnx" | "append" | "setrange", [.., value]) => {
            vec![value]
        }
        _ => Vec::new(),
    }
}

impl Cell {
    /// Runs a command, all of whose keys are this one.
    pub fn run(&mut self, words: &[&str]) -> Result<Pattern, Failure> {
        match *words {
            ["PING"] => Ok(Pattern::status("PONG")),
            ["PING" | "ECHO", text] => Ok(Pattern::bulk(text.as_bytes())),
            ["TIME"] => Ok(Pattern::Array(vec![Pattern::Success; 2])),
            ["SELECT", "0"] | ["UNWATCH"] => Ok(Pattern::status("OK")),
            _ => self.run_on_key(words),
        }
    }

    /// Runs a command in the specification, on a keyspace that holds only this key.
    fn run_on_key(&mut self, words: &[&str]) -> Result<Pattern, Failure> {
        let command = Command::parse(words).or(Err(Failure::Rejected))?;
        let is_on_strings = command.is_write || READS.contains(&words[0]);
        let is_too_long = |operand: &&str| operand.chars().count() > self.max_value;
        if !is_on_strings || operands(&command).iter().any(is_too_long) {
            return Err(Failure::Rejected);
        }

        // The key's name comes from the command, because a script calls it `KEY`.
        let key = command.args[0];
        let mut keyspace = Keyspace::new(self.now, self.max_value);
        if let Some(entry) = &self.entry {
            keyspace.entries.insert(key.into(), entry.clone());
        }
        let reply = keyspace.apply(&command)?;

        self.entry = keyspace.entries.remove(key);
        self.is_written |= keyspace.writes > 0;
        Ok(Pattern::of(&reply))
    }
}
