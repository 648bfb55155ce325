//! Workloads: the requests of a test, and the check of their history.
//!
//! A [`Spec`](crate::Spec) is a workload that is checked for linearizability. The others here need no specification.
//! Their checks take plain values, so they also apply to a history that was recorded elsewhere.
//!
//! # Example
//!
//! Two concurrent transactions each find one key empty, and append to the other. This is write skew, which snapshot
//! isolation allows, but no serial order explains:
//!
//! ```
//! use harness::{
//!     Outcome, RecordedOperation,
//!     workload::{Access, Isolation, Transaction, Transactions, Workload},
//! };
//!
//! let transaction = |client: u32, read_key: u32, append_key: u32| RecordedOperation {
//!     client,
//!     node: 1,
//!     action: Transaction(vec![Access::Read(read_key), Access::Append(append_key, 7)]),
//!     invoked: u64::from(client),
//!     invoked_us: 0,
//!     returned: Some(u64::from(client) + 2),
//!     returned_us: Some(1_000),
//!     // The response has one list for each read.
//!     outcome: Outcome::Ok(vec![Vec::<u64>::new()]),
//! };
//! let history = [transaction(0, 0, 1), transaction(1, 1, 0)];
//!
//! assert_eq!(Transactions::new(Isolation::SnapshotIsolation).check_history(&history), Ok(()));
//!
//! let anomaly = Transactions::new(Isolation::Serializable).check_history(&history).unwrap_err();
//! assert_eq!(anomaly.name, "G2-item");
//! assert_eq!(anomaly.operations, [0, 1]);
//! ```

mod anomaly;
mod bank;
mod interface;
mod log;
mod set;
mod transactions;
mod unique_ids;
mod validation;

pub use self::interface::LINEARIZABILITY;
pub use self::interface::UNDECIDED;
pub use self::{
    anomaly::{Anomaly, Dependency},
    bank::{Bank, BankRequest, BankResponse},
    interface::{OperationOf, Requests, SpecVisitor, Workload},
    log::{Log, LogRequest, LogResponse},
    set::{Set, SetRequest, SetResponse},
    transactions::{
        Access, Isolation, RegisterAccess, RegisterTransaction, RegisterTransactions, Transaction,
        Transactions,
    },
    unique_ids::{GenerateId, UniqueIds},
};
