//! A store of lists with interactive transactions, under optimistic concurrency control.
//!
//! A transaction reads from a snapshot and buffers its writes. It commits only if no key that it has read or written has
//! changed since the snapshot, so it appears to run at the instant of its commit. One that only reads appears to run at the
//! instant of its snapshot. Both instants lie within the transaction, so the store is strictly serializable.

mod client;
mod protocol;
mod server;

pub use self::{
    client::client,
    protocol::{Answer, Call, TransactionId},
    server::{Mode, Server},
};
