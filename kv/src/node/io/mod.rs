//! A node's interface to its environment: ports, batches and outgoing messages.

pub mod delivery;
pub(super) mod outbox;
pub(super) mod ports;
