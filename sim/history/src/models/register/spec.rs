//! The specification of one register.

use std::fmt;

use harness::{Random, Spec};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Register {
    pub(crate) value: u64,
    /// Whether the history has one for each key.
    pub(crate) has_keys: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(super) key: Option<u64>,
    pub(super) action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Action {
    Read,
    Write(u64),
    Swap { expected: u64, value: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Response {
    Value(u64),
    Written,
    Mismatch,
}

impl Action {
    pub(super) fn written(self) -> Option<u64> {
        match self {
            Self::Read => None,
            Self::Write(value) | Self::Swap { value, .. } => Some(value),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.action, self.key) {
            (Action::Read, None) => write!(f, "read"),
            (Action::Read, Some(key)) => write!(f, "get {key}"),
            (Action::Write(value), None) => write!(f, "write {value}"),
            (Action::Write(value), Some(key)) => write!(f, "put {key} {value}"),
            (Action::Swap { expected, value }, None) => write!(f, "cas from {expected} to {value}"),
            (Action::Swap { expected, value }, Some(key)) => {
                write!(f, "cas {key} from {expected} to {value}")
            }
        }
    }
}

impl Spec for Register {
    type Request = Request;
    type Response = Response;

    fn apply(&mut self, request: &Request) -> Response {
        match request.action {
            Action::Read => Response::Value(self.value),
            Action::Swap { expected, .. } if expected != self.value => Response::Mismatch,
            Action::Write(value) | Action::Swap { value, .. } => {
                self.value = value;
                Response::Written
            }
        }
    }

    /// A recorded history needs no generator. The tests use this one, whose few values recur.
    fn generate(random: &mut Random, _: u64) -> Request {
        let value = random.random_range(0..5);
        let actions = [
            Action::Read,
            Action::Write(value),
            Action::Swap { expected: random.random_range(0..5), value },
        ];
        Request { key: None, action: actions[random.random_range(0..actions.len())] }
    }

    fn is_read_only(request: &Request) -> bool {
        request.action == Action::Read
    }
}
