//! The classes of error reply.

use crate::servers::client::{NOT_APPLIED_CODES, reply_parser::Reply};

/// The error codes after which a write may have taken effect.
pub const INDETERMINATE_CODES: [&str; 3] = ["TIMEOUT", "PARTIAL", "TOOLATE"];
/// The error codes that a healthy cluster never returns to the oracle.
pub const UNHEALTHY_CODES: [&str; 3] = ["TIMEOUT", "UNAVAILABLE", "BUSY"];

/// Returns the code of an error reply.
pub fn code(reply: &Reply) -> Option<&str> {
    let Reply::Error(error) = reply else { return None };
    error.split(' ').next()
}

/// Returns whether a reply is an error that faults or load can explain.
pub fn is_transient(reply: &Reply) -> bool {
    let Some(code) = code(reply) else { return false };
    NOT_APPLIED_CODES.contains(&code) || INDETERMINATE_CODES.contains(&code) || code == "TRYAGAIN"
}

/// Returns whether a reply is an error after which a write may have taken effect.
pub fn is_indeterminate(reply: &Reply) -> bool {
    code(reply).is_some_and(|code| INDETERMINATE_CODES.contains(&code))
}

/// What a reply promises about the effect of its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The reply is the command's result, which may be an error.
    Answered,
    NotApplied,
    Unknown,
}

impl Outcome {
    pub fn of(reply: &Reply) -> Self {
        let Reply::Error(text) = reply else { return Self::Answered };
        let is_script_result = text.ends_with("(returned by a script that wrote its key)");

        if is_indeterminate(reply) {
            Self::Unknown
        } else if is_transient(reply) && !is_script_result {
            Self::NotApplied
        } else {
            Self::Answered
        }
    }
}
