//! The one model of TCP and UDP, which services and programs share.

#![cfg_attr(
    not(feature = "async"),
    allow(dead_code, reason = "only the tasks of a service wait, and make calls")
)]

pub(crate) mod capture;
pub(crate) mod connection;
pub(crate) mod datagrams;
pub(crate) mod header;
pub(crate) mod loopback;
pub(crate) mod options;
pub(crate) mod packet;
pub(crate) mod sockets;
