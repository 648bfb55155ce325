//! A simulated network of TCP-like byte streams, for servers that run under madsim.
//!
//! madsim's own streams hang forever after a link breaks, and support neither partial writes nor half-close; these
//! streams do. A server uses [`TcpListener`] and [`TcpStream`] as it would use tokio's. The simulation driver starts
//! each process on a host ([`Network::start`]), and slows, cuts and heals the links.
//!
//! All randomness comes from madsim's generator, so the seed determines the run.

mod backlog;
mod disk;
mod join_set;
mod links;
mod listener;
mod network;
mod pipe;
mod stream;
mod tap;
pub mod watch;

pub use self::{
    disk::Disk,
    join_set::JoinSet,
    links::Link,
    listener::TcpListener,
    network::{Network, OUTSIDE, disk, end_process, lookup_host, machine, sync_fails, wall_clock},
    stream::TcpStream,
    tap::{Tap, tap_connections},
};
