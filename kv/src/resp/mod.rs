//! The protocol of Redis clients: framing, replies and commands. Pure and bounded: no I/O, and no
//! memory by a length that a client declares.
//!
//! Source: Redis serialization protocol specification, RESP2 and RESP3.

pub mod answer;
pub mod args;
pub mod client;
pub mod cluster;
pub mod command;
pub mod docs;
mod entries;
pub mod entry;
pub mod error;
pub mod expiry;
pub mod facet;
pub mod frame;
pub mod glob;
mod groups;
pub mod http;
pub mod inline;
pub mod plain;
pub mod refused;
pub mod reply;
pub mod scan;
pub mod slow;
mod subentries;
pub mod table;
