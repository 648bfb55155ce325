//! Sockets with the names of `tokio::net`, so that code switches to the simulation by one import. It needs the cargo feature
//! `async`.
//!
//! ```
//! #[cfg(test)]
//! use harness::net::{TcpListener, TcpStream};
//! # #[cfg(any())]
//! #[cfg(not(test))]
//! use tokio::net::{TcpListener, TcpStream};
//! ```
//!
//! `cfg(test)` holds only in unit tests. For a test in `tests/`, switch by a cargo feature of your own instead.
//!
//! They work in any task of a simulated node, and are its [streams](crate::service::Stream) under another name. Node 3 has the
//! address `10.0.0.3`. Its name resolves to that, the name of a role to all its initial nodes, and `localhost` to the node itself.
//! Every address is IPv4, and `::` and `::1` stand for `0.0.0.0` and `127.0.0.1`.
//!
//! # Example
//!
//! An echo server runs as a [host](crate::Sim::host), and a [script](crate::Sim::script) cuts its link. It needs
//! `--cfg tokio_unstable`.
//!
//! ```ignore
#![doc = include_str!("../../../../examples/async/sockets.rs")]
//! ```

mod address;
mod tcp_socket;
mod udp_socket;

pub use self::{
    address::{ToSocketAddrs, lookup_host},
    tcp_socket::{TcpListener, TcpStream},
    udp_socket::UdpSocket,
};

/// The halves of a [`TcpStream`].
pub mod tcp {
    pub use super::tcp_socket::{OwnedReadHalf, OwnedWriteHalf, ReadHalf, WriteHalf};
}
