//! Conditional commands in scenarios and models.

use std::fmt::Display;

use kv::core::{
    conditional::{Command, Condition, Mode, Operation, Ttl, TtlCondition},
    types::{Key, Value},
};
use serde::{Deserialize, Serialize};

/// The start of the keys that conditional commands use. Only P19 checks their operations.
const KEY_PREFIX: &str = "conditional:";

/// A conditional command that a scenario's client can send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ConditionalOp {
    /// `SET … NX`.
    SetIfAbsent(i64),
    /// `SET … IFEQ`: the expected value, and the new one.
    SetIfEqual(i64, i64),
    /// A delete with an exact count.
    Delete,
    /// `INCR`.
    Increment,
}

impl From<ConditionalOp> for Op {
    fn from(op: ConditionalOp) -> Self {
        match op {
            ConditionalOp::SetIfAbsent(new) => Self::SetIfAbsent(new),
            ConditionalOp::SetIfEqual(old, new) => Self::SetIfEqual(old, new),
            ConditionalOp::Delete => Self::Delete,
            ConditionalOp::Increment => Self::Increment,
        }
    }
}

/// Any request to a key of conditional commands, as P19 and the models see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Op {
    /// A plain read.
    Get,
    /// A plain write.
    Set(i64),
    /// A plain delete.
    Unlink,
    /// `SET … NX`, which acquires a lock.
    SetIfAbsent(i64),
    /// `SET … IFEQ`: the expected value, and the new one.
    SetIfEqual(i64, i64),
    /// A delete with an exact count.
    Delete,
    /// `INCR`.
    Increment,
    /// Removes the expiry time. Applies to any value, with or without one.
    Persist,
    /// A plain write with an expiry time.
    SetExpiring(i64),
    /// The expiry time passes. No client sends this.
    Expire,
}

impl Op {
    /// Returns the conditional command, unless this is a plain request.
    pub fn command(self, key: Key) -> Option<Command> {
        let set = |new, condition| Operation::Set(value_of(new).into(), Ttl::Never, condition);
        let operation = match self {
            Self::SetIfAbsent(new) => set(new, Condition::Absent),
            Self::SetIfEqual(old, new) => set(new, Condition::Equals(value_of(old).into())),
            Self::Delete => Operation::Delete,
            Self::Increment => Operation::Increment(1),
            Self::Persist => Operation::Expire(Ttl::Never, TtlCondition::default()),
            Self::Get | Self::Set(_) | Self::Unlink | Self::SetExpiring(_) | Self::Expire => {
                return None;
            }
        };
        Some(Command { key, operations: [operation].into(), mode: Mode::Value })
    }
}

/// Returns the value that holds a number.
pub fn value_of(number: i64) -> Value {
    Value::trusted(&number.to_string())
}

/// Returns a key for conditional commands.
pub(crate) fn conditional_key(name: impl Display) -> String {
    format!("{KEY_PREFIX}{name}")
}

/// Returns whether a key is one of conditional commands.
pub(crate) fn is_conditional_key(key: &str) -> bool {
    key.starts_with(KEY_PREFIX)
}
