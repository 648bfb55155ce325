//! The Redis protocol (RESP): framing, replies and commands. It does no I/O, and never allocates by a length that a
//! client declares.
//!
//! Source: Redis serialization protocol specification, RESP2 and RESP3.

#[cfg(feature = "server")]
pub mod acl;
pub mod codec;
pub mod command;
pub mod error;
pub(crate) mod glob;
pub mod table;
pub mod ttl;
