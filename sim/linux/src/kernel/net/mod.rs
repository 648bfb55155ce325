//! The node's place in the network: the hosts that it knows, its interfaces, its ports, and the queues behind them.

pub(crate) mod datagrams;
mod discovery;
mod dns;
pub(crate) mod hosts;
pub(crate) mod interfaces;
pub(crate) mod listeners;
mod name_server;
pub(crate) mod ports;
pub(crate) mod stack;
pub(crate) mod unix;
