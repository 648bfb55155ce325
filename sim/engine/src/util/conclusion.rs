//! The one rule by which every command decides its verdict.

use std::process::ExitCode;

use super::interrupt::Signal;

/// The verdict of a command. Its exit code, its screen, its JSON, its JUnit and its page all derive from this value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// All that the user has asked for has run, and has passed or is excused by the user.
    Passed,
    /// The user's code has failed.
    Failed,
    /// Nothing has failed, but something that the user has asked for has not run, or the input is invalid.
    NoVerdict,
    /// A signal has ended the command before anything has failed.
    Interrupted(Signal),
}

impl Conclusion {
    /// Applies the rule. A failure stands whatever else is missing, and a signal explains why something is.
    pub fn of(has_failure: bool, is_complete: bool, signal: Option<Signal>) -> Self {
        match signal {
            _ if has_failure => Self::Failed,
            Some(signal) => Self::Interrupted(signal),
            None if is_complete => Self::Passed,
            None => Self::NoVerdict,
        }
    }

    /// Returns the code with which the command exits.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Passed => 0,
            Self::Failed => 1,
            Self::NoVerdict => 2,
            Self::Interrupted(signal) => signal.exit_code(),
        }
    }

    /// Returns its value in the field `verdict` of JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::NoVerdict => "no_verdict",
            Self::Interrupted(_) => "interrupted",
        }
    }

    /// Returns that value for a command that checks properties, and not tests.
    pub fn name_for_properties(self) -> &'static str {
        if self == Self::Passed { "all properties held" } else { self.name() }
    }
}

impl From<Conclusion> for ExitCode {
    fn from(conclusion: Conclusion) -> Self {
        conclusion.exit_code().into()
    }
}
