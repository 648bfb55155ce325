//! The results of a command.

use std::{fmt, time::Duration};

use harness::{Conclusion, Date};

/// The exit code for a command that the simulation has stopped, as `timeout` has it.
const STOPPED: u8 = 124;
/// A shell adds this to the number of a fatal signal.
const SIGNAL_BASE: u8 = 128;

/// The way in which a command has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// Its first process has exited with this code.
    Exited(u8),
    /// The signal with this number has ended its first process.
    Signaled(u8),
    /// All its threads wait, and nothing can wake one.
    Deadlocked,
    /// It was still running after this much simulated time.
    TimedOut(Duration),
    /// A thread repeats the same state without a system call, and nothing ends that. The text names the thread.
    Spinning(String),
    /// It has exceeded a limit of the simulation, which the text describes. That is no verdict on the command.
    Exceeded(String),
}

impl Ending {
    /// Returns whether it has exited with 0.
    pub fn is_success(&self) -> bool {
        *self == Self::Exited(0)
    }

    /// Returns whether the simulation has stopped it because it does not end.
    pub(crate) fn is_hang(&self) -> bool {
        matches!(self, Self::Deadlocked | Self::TimedOut(_) | Self::Spinning(_))
    }

    /// Returns the code that a shell would report, 124 for a hang, or 2 if a limit leaves it without a verdict.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Exited(code) => *code,
            Self::Signaled(number) => SIGNAL_BASE.saturating_add(*number),
            Self::Deadlocked | Self::TimedOut(_) | Self::Spinning(_) => STOPPED,
            Self::Exceeded(_) => Conclusion::NoVerdict.exit_code(),
        }
    }

    /// Returns the words that follow the command in a sentence.
    pub(crate) fn predicate(&self) -> String {
        match self {
            Self::Exited(code) => format!("has exited with code {code}"),
            Self::Signaled(number) => format!("was ended by signal {number}"),
            Self::Deadlocked => {
                "waits forever: all its threads are blocked, and none has a timeout".into()
            }
            Self::TimedOut(limit) => format!(
                "has not ended within {limit:?} of simulated time, and may wait forever; if it needs longer, raise --timeout (`timeout` in Rust)"
            ),
            Self::Spinning(what) | Self::Exceeded(what) => what.clone(),
        }
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the command {}", self.predicate())
    }
}

/// The result of one run of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Output {
    /// The seed that repeats it.
    pub seed: u64,
    /// The [date](super::Command::date) that the seed needs for that, if it has had one.
    pub date: Option<Date>,
    /// The way in which it has ended.
    pub ending: Ending,
    /// Its standard output.
    pub stdout: Vec<u8>,
    /// Its standard error.
    pub stderr: Vec<u8>,
    /// Its refused calls, and its actions beyond the simulation's control: at most 64 lines.
    pub not_checked: Vec<String>,
    /// The hash of its system calls. Equal hashes show that two runs are the same.
    pub hash: u64,
}

/// The reason for which a command has no result, such as a missing program or directory.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub(crate) String);
