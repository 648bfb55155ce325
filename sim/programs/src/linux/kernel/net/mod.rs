//! The node's place in the network: the hosts that it knows, its interfaces and its ports.

pub(crate) mod hosts;
pub(crate) mod interfaces;
pub(crate) mod ports;
pub(crate) mod stack;
