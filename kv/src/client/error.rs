//! What became of an operation that was not answered as asked.

use crate::resp::codec::reply_parser::Answer;

/// Why an operation was not done, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// Nothing was done, and the same may work later. All attempts within the deadline ended so; why the last one did.
    #[error("nothing was done: {0}")]
    NotDone(String),
    /// A write that may take effect, or may not; it is not sent again. Read the key to find out.
    #[error("the write may or may not take effect: {0}")]
    Unknown(String),
    /// Nothing was done, and the same will be refused again.
    #[error("refused: {0}")]
    Refused(String),
}

impl ClientError {
    /// An answer that no node gives to what was asked.
    pub(super) fn strange(answer: &Answer) -> Self {
        Self::Refused(format!("this is no node of Orrery: it answers {answer:?}"))
    }
}
