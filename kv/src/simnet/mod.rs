//! A simulated network of byte streams, for servers that run within madsim's runtime.
//!
//! madsim has streams of its own. Theirs stay silent for ever when a link was broken, and neither cut what is written
//! nor close one side; these do. A server uses [`TcpListener`] and [`TcpStream`] as it would use tokio's. Who runs the
//! simulation gives each process a machine ([`Network::start`]), and makes links slow, cuts and heals them.
//!
//! What is random comes from madsim's generator: a seed decides it all.

mod backlog;
mod disk;
mod join_set;
mod links;
mod listener;
mod network;
mod pipe;
mod stream;
pub mod watch;

pub use self::{
    disk::Disk,
    join_set::JoinSet,
    links::Link,
    listener::TcpListener,
    network::{Network, OUTSIDE, disk, end_process, lookup_host, machine, sync_fails, wall_clock},
    stream::TcpStream,
};
