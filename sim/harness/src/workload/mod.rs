//! Workloads: the requests of a test, and the check of their history.
//!
//! A [`Spec`](crate::Spec) is a workload that is checked for linearizability. The others here need no specification. Their checks take plain
//! values, so they also judge a history that was recorded elsewhere.

mod anomaly;
mod interface;
mod log;
mod set;
mod transactions;
mod validation;

pub(crate) use self::interface::{LINEARIZABILITY, UNDECIDED};
pub use self::{
    anomaly::{Anomaly, Dependency},
    interface::{OperationOf, Requests, SpecVisitor, Workload},
    log::{Log, LogRequest, LogResponse},
    set::{Set, SetRequest, SetResponse},
    transactions::{Access, Isolation, Transaction, Transactions},
};
