//! A store of lists with interactive transactions, under optimistic concurrency control.
//!
//! A transaction reads from a snapshot and buffers its writes. It commits only if no key that it has read or written has
//! changed since the snapshot, so it appears to run at the instant of its commit. One that only reads appears to run at the
//! instant of its snapshot. Both instants lie within the transaction, so the store is strictly serializable.

mod client;
mod server;

use std::fmt;

use harness::workload::Access;

pub use self::{client::client, server::Server};

/// The server's configured concurrency control. Every mode but the first is a planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// Strictly serializable.
    Correct,
    /// A commit validates only the keys that it has written. This is snapshot isolation.
    WriteSkew,
    /// A commit validates nothing, so it may overwrite another. This is still read committed.
    LostUpdate,
    /// A read returns the writes of a transaction that has not committed.
    DirtyRead,
}

/// The ID of a transaction. It is random, so that a server does not repeat one after a crash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TransactionId(u64);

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
