//! Async services under the harness: a key-value store on openraft, and a counter over HTTP. Each has planted bugs, which
//! flags select.

pub mod counter;
#[cfg(feature = "libraries")]
pub mod raft;
