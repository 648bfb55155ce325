//! Sockets. A `Socket` is the file, with its options. Its `Transport` is TCP, UDP, Unix or netlink.

mod error_queue;
mod internet;
mod netlink;
mod option_table;
mod options;
pub(crate) mod state;
mod tcp;
pub(crate) mod transport;
mod udp;
mod unix;
