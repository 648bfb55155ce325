//! The one model of TCP and UDP, which services and programs share.

pub mod capture;
pub mod connection;
pub mod datagrams;
pub mod header;
pub mod loopback;
pub mod options;
pub mod packet;
pub mod sockets;
