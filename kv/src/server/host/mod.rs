//! The server's implementation of a node's environment: clocks, timers, the journal and message delivery.

pub(super) mod ports;
pub(super) mod timers;
