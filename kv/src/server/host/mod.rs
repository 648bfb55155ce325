//! The node's ports on a real server.

pub(super) mod ports;
pub(super) mod timers;
