//! The client's error types.

use crate::resp::codec::reply_parser::RespValue;

/// The failure of an operation, classified by whether it may have taken effect. Each variant holds a message for
/// people, whose wording may change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// Not applied, and safe to retry: every attempt within the deadline failed for a transient reason. The message
    /// gives the last node tried and its error.
    #[error("nothing was done: {0}")]
    NotDone(String),
    /// Indeterminate: the write may have taken effect, may do so later, or may never. The client does not resend it. A
    /// read shows whether it has taken effect so far. To settle the outcome, see [the module](super#unknown-outcomes).
    #[error("the write may or may not take effect: {0}")]
    Unknown(String),
    /// Rejected and not applied, for example because a key is too long or a replica is out of memory. Retrying fails in
    /// the same way until the cause is fixed.
    #[error("refused: {0}")]
    Refused(String),
}

impl ClientError {
    /// Returns the error for a reply that no Orrery node would send.
    pub(super) fn unexpected_reply(answer: &RespValue) -> Self {
        Self::Refused(format!("unexpected reply {answer:?}; the server is not an Orrery node"))
    }
}

/// The reason why a command got no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// The command was not fully sent, so the node did not run it.
    Unsent(String),
    /// The command was not sent, because the node or this client rejected a login or a certificate.
    Denied(String),
    /// The node may have received the command.
    Unanswered(String),
}
