//! The named workloads: the harness's workloads, with their requests as named operations and their results as JSON values.
//!
//! Templates, client programs and recorded histories share this one vocabulary, which `docs/orrery-sim/test-file.md` lists.

mod bank;
pub mod choice;
mod interface;
mod key_value;
mod lock;
mod log;
mod numbers;
mod own;
mod own_request;
mod register_transactions;
mod set;
mod transactions;
mod unique_ids;
pub(crate) mod values;
pub mod vocabulary;

pub use harness::{
    specs::{Counter, Register},
    workload::{Bank, Isolation, Log, RegisterTransactions, Set, Transactions, UniqueIds},
};

pub use self::{
    interface::{Call, NamedWorkload, Signature},
    key_value::{ConditionalKeyValue, KeyValue, KeyValueResponse},
    lock::{Lock, LockResponse},
    own::{Argument, DefinitionError, Operation, OwnOperations},
    own_request::{OwnRequest, OwnResponse},
    set::GrowOnlySet,
};
