//! Async services under the harness: a key-value store on openraft, a counter over HTTP, brokers that share a bucket, and a
//! transactional store. Each has planted bugs, which flags or its configuration select.

pub mod brokers;
pub mod counter;
#[cfg(feature = "libraries")]
pub mod raft;
pub mod transactions;
