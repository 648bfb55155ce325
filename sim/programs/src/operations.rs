//! The named workloads: the harness's workloads, with their requests as named operations and their results as JSON values.
//!
//! Templates, client programs and recorded histories share this one vocabulary, which `docs/orrery-sim/test-file.md` lists.

pub use sim_history::operations::{
    Argument, Bank, Call, ConditionalKeyValue, Counter, DefinitionError, GrowOnlySet, Isolation,
    KeyValue, KeyValueResponse, Lock, LockResponse, Log, NamedWorkload, Operation, OwnOperations,
    OwnRequest, OwnResponse, Register, RegisterTransactions, Set, Signature, Transactions,
    UniqueIds,
};
