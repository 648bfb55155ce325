//! The requests of the workload.

use serde::{Deserialize, Serialize};

use crate::record::history::RecordedOperation;

/// A step of a [`Transaction`]. The enum is exhaustive, because a node must serve every variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Access {
    /// `Append(key, element)` appends an element that nothing else appends to this key.
    Append(u32, u64),
    /// `Read(key)` reads the entire list, which is initially empty. It includes the transaction's own earlier appends.
    Read(u32),
}

/// A request of [`Transactions`](super::Transactions). Its response has the list of each read, in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Transaction(pub Vec<Access>);

/// A transaction in a history, with the lists that it has read.
pub(super) type Operation = RecordedOperation<Transaction, Vec<Vec<u64>>>;

/// A step of a [`RegisterTransaction`]. The workload generates a new variant only if a test asks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RegisterAccess {
    /// `Write(key, value)` writes a value that nothing else writes to this key.
    Write(u32, u64),
    /// `Read(key)` reads the value, which is initially absent.
    Read(u32),
}

/// A request of [`RegisterTransactions`](super::RegisterTransactions). Its response has the value of each read, in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RegisterTransaction {
    /// Its steps.
    pub accesses: Vec<RegisterAccess>,
}

impl From<Vec<RegisterAccess>> for RegisterTransaction {
    fn from(accesses: Vec<RegisterAccess>) -> Self {
        Self { accesses }
    }
}
