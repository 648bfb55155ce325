//! The node's place in the network: the hosts that it knows, its interfaces, its ports, and the queues behind them.

pub(crate) mod datagrams;
pub(crate) mod hosts;
pub(crate) mod interfaces;
pub(crate) mod listeners;
pub(crate) mod ports;
pub(crate) mod stack;
pub(crate) mod unix;
