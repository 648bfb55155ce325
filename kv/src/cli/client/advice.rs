//! Advice that the command line can follow.
//!
//! An error reply has a code and a cause, and after a semicolon the outcome and advice. For some codes, a node advises commands
//! that only a Redis client can send. The code determines the outcome, so that part can be replaced whatever its wording.

/// The kind of operation that has failed.
#[derive(Clone, Copy, Debug)]
pub enum Attempt {
    Get,
    Put,
    Delete,
    /// Any other work, such as a restore, whose command gives its own advice.
    Other,
}

impl Attempt {
    /// Returns the outcome of a timeout, and how to settle it. See "After a timeout" in `docs/store/commands.md`.
    fn after_timeout(self) -> &'static str {
        match self {
            Self::Get => "nothing was read; retry",
            Self::Put => {
                "the write may or may not take effect; to settle it, repeat `orrery put` at a quorum level until it succeeds: \
                 at this node, or at another after twice --max-clock-drift (longer if clocks were set back)"
            }
            // The connection is closed by then, so only a later conditional command settles it. DEL is one.
            Self::Delete => {
                "the delete may or may not take effect, even after a later put; to settle it, wait (8 s by default), and then \
                 repeat `orrery del` until it reports no error"
            }
            Self::Other => "a write may or may not take effect",
        }
    }
}

/// Returns an error reply with advice for the command line.
pub fn adapt(error: &str, attempt: Attempt) -> String {
    let advice = match error.split(' ').next() {
        Some("TIMEOUT") => attempt.after_timeout(),
        Some("STALE") => "nothing was read; retry, or use --level all",
        _ => return error.into(),
    };
    let cause = error.split_once(';').map_or(error, |(cause, _)| cause);
    format!("{cause}; {advice}")
}
