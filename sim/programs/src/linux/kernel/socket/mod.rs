//! Sockets of TCP, UDP, Unix and netlink.

mod connection;
mod options;
pub(crate) mod state;
pub(crate) mod transfer;
