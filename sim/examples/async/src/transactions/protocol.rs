//! The calls of a client to the server, and their answers.

use std::fmt;

use harness::workload::Access;

/// The ID of a transaction. It is random, so that a server does not repeat one after a crash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TransactionId(pub(super) u64);

impl fmt::Debug for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Four digits are enough to distinguish the transactions of a story.
        write!(f, "t{:04x}", self.0 >> 48)
    }
}

/// A client's call to the server.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Call {
    /// Opens a transaction, and aborts the client's previous one if that is still open.
    Begin,
    /// Reads a list, or appends to it.
    Access(TransactionId, Access),
    /// Commits a transaction, or aborts it after a conflict.
    Commit(TransactionId),
}

/// The server's answer to a [`Call`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Answer {
    /// The transaction is open.
    Begun(TransactionId),
    /// The list that was read.
    List(Vec<u64>),
    /// The append is buffered.
    Appended,
    /// The transaction's writes, and all that it has read, are durable.
    Committed,
    /// The transaction is aborted, and has no effect.
    Conflict,
    /// The transaction is not open. It may have committed before a crash.
    NotOpen,
}
