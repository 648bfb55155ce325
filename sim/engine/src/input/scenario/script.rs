//! Scripts: explicit schedules that replace randomness at the start of a run. Messages and timers stay pending until
//! the script names them, journal entries are durable immediately, and almost no time passes. Scripts replay a model
//! checker's counterexamples.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A step of a script.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ScriptStep {
    /// Invokes the operation at this index in the scenario's list.
    Ask(usize),
    /// Delivers a pending message.
    Deliver(Wire),
    /// Drops a pending message.
    Lose(Wire),
    /// Delivers a message, and keeps a duplicate pending.
    Double(Wire),
    /// Fires a node's timer, identified by name.
    Fire(u32, String),
    /// Crashes a node, and restarts it immediately.
    Crash(u32),
}

impl fmt::Display for ScriptStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ask(index) => write!(f, "invoke operation {index}"),
            Self::Deliver(wire) => write!(f, "deliver {wire}"),
            Self::Lose(wire) => write!(f, "drop {wire}"),
            Self::Double(wire) => write!(f, "deliver and duplicate {wire}"),
            Self::Fire(node, timer) => write!(f, "fire timer {timer} of n{node}"),
            Self::Crash(node) => write!(f, "crash and restart n{node}"),
        }
    }
}

/// A script's reference to a pending message.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wire {
    /// The sender.
    pub from: u32,
    /// The receiver.
    pub to: u32,
    /// The message's name, as [`System::message_name`](crate::low_level::system::System::message_name) returns it.
    pub says: String,
    /// The number of identical pending messages to skip, oldest first. A duplicate counts as sent when it was
    /// duplicated.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub after: usize,
}

fn is_zero(after: &usize) -> bool {
    *after == 0
}

impl fmt::Display for Wire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from n{} to n{}", self.says, self.from, self.to)?;
        match self.after {
            0 => Ok(()),
            after => write!(f, ", skipping {after} identical"),
        }
    }
}

/// An error for a script step that cannot be executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScriptError {
    /// No pending message matches the step.
    #[error("no such message is pending: {wanted:?}; pending messages: {there:?}")]
    Message {
        /// The message that the step names.
        wanted: Wire,
        /// The pending messages.
        there: Vec<String>,
    },
    /// The timer is not armed.
    #[error("{timer} of node {node} is not armed")]
    Timer {
        /// The node.
        node: u32,
        /// The timer that the step names.
        timer: String,
    },
    /// The script has already ended.
    #[error("the script has ended")]
    Over,
}
