//! The operations of clients.

use kv::core::quorum::Level;
use serde::{Deserialize, Serialize};
use sim_engine::low_level::scenario;

use super::conditional::{self, ConditionalOp, Op};

/// A client operation. The first field is the key, and the second string of a put is the value.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
// `stored_action` wraps the derived functions.
#[serde(remote = "Self")]
pub enum Action {
    /// Stores a value. Values are unique per key, so that a read identifies its write.
    Put(String, String, Level),
    /// Stores a value with a TTL in milliseconds.
    PutFor(String, String, u64, Level),
    /// Deletes a key.
    Delete(String, Level),
    /// Reads a key.
    Get(String, Level),
    /// Scans the key's slot, starting at the key's position.
    List(String),
    /// Runs a conditional command. Its key must start with `conditional:`.
    Conditional(String, ConditionalOp),
}

/// Joins an operation's name and level at compile time. Every operation is counted under this name, so it must not
/// allocate.
macro_rules! at_level {
    ($what:literal, $level:expr) => {
        match $level {
            Level::One => concat!($what, " one"),
            Level::Session => concat!($what, " session"),
            Level::Quorum => concat!($what, " quorum"),
            Level::All => concat!($what, " all"),
            Level::Linearizable => concat!($what, " linearizable"),
        }
    };
}

impl scenario::Action for Action {
    fn key(&self) -> &str {
        self.key()
    }

    fn name(&self) -> &'static str {
        match self {
            Action::Conditional(..) => "conditional",
            _ if self.is_conditional() => "conditional",
            Action::Put(..) | Action::PutFor(..) => at_level!("put", self.level()),
            Action::Delete(..) => at_level!("delete", self.level()),
            Action::Get(..) => at_level!("get", self.level()),
            Action::List(_) => at_level!("list", self.level()),
        }
    }

    /// Returns the value that identifies a put. Other actions have none.
    fn unique(&self) -> Option<&str> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(value),
            Action::Delete(..) | Action::Get(..) | Action::List(_) | Action::Conditional(..) => {
                None
            }
        }
    }
}

impl Op {
    /// Returns the operation as a scenario's action. Only a plain read or write uses `level`.
    pub(crate) fn to_action(self, key: String, level: Level) -> Action {
        let op = match self {
            Self::Get => return Action::Get(key, level),
            Self::Set(new) => return Action::Put(key, new.to_string(), level),
            Self::SetIfAbsent(new) => ConditionalOp::SetIfAbsent(new),
            Self::SetIfEqual(old, new) => ConditionalOp::SetIfEqual(old, new),
            Self::Delete => ConditionalOp::Delete,
            Self::Increment => ConditionalOp::Increment,
            Self::Unlink | Self::Persist | Self::SetExpiring(_) | Self::Expire => {
                unreachable!("scenarios have no {self:?}")
            }
        };
        Action::Conditional(key, op)
    }
}

impl Action {
    /// Returns the key.
    pub fn key(&self) -> &str {
        match self {
            Action::Put(key, ..)
            | Action::PutFor(key, ..)
            | Action::Delete(key, _)
            | Action::Get(key, _)
            | Action::List(key)
            | Action::Conditional(key, _) => key,
        }
    }

    /// Returns whether the action is on a key of conditional commands.
    pub(crate) fn is_conditional(&self) -> bool {
        conditional::is_conditional_key(self.key())
    }

    /// Returns the key mutably.
    pub fn key_mut(&mut self) -> &mut String {
        match self {
            Action::Put(key, ..)
            | Action::PutFor(key, ..)
            | Action::Delete(key, _)
            | Action::Get(key, _)
            | Action::List(key)
            | Action::Conditional(key, _) => key,
        }
    }

    /// Returns the consistency level.
    pub fn level(&self) -> Level {
        match self {
            Action::Put(_, _, level)
            | Action::PutFor(.., level)
            | Action::Delete(_, level)
            | Action::Get(_, level) => *level,
            Action::List(_) | Action::Conditional(..) => Level::Quorum,
        }
    }

    /// Sets the consistency level. Scans and conditional commands always use QUORUM.
    pub fn set_level(&mut self, to: Level) {
        match self {
            Action::Put(_, _, level)
            | Action::PutFor(.., level)
            | Action::Delete(_, level)
            | Action::Get(_, level) => *level = to,
            Action::List(_) | Action::Conditional(..) => {}
        }
    }

    /// Returns whether the action may write.
    pub fn is_write(&self) -> bool {
        match self {
            Action::Put(..) | Action::PutFor(..) | Action::Delete(..) | Action::Conditional(..) => {
                true
            }
            Action::Get(..) | Action::List(_) => false,
        }
    }

    /// Returns the value written: `Some(None)` for a delete, and `None` for a read, a scan or a conditional command.
    pub fn written(&self) -> Option<Option<&str>> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(Some(value)),
            Action::Delete(..) => Some(None),
            Action::Get(..) | Action::List(_) | Action::Conditional(..) => None,
        }
    }

    /// Returns the written value mutably.
    pub fn value_mut(&mut self) -> Option<&mut String> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(value),
            Action::Delete(..) | Action::Get(..) | Action::List(_) | Action::Conditional(..) => {
                None
            }
        }
    }
}
