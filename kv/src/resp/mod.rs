//! The Redis protocol (RESP): framing, replies and commands. It does no I/O, and never allocates by a length that a
//! client declares.
//!
//! Source: Redis serialization protocol specification, RESP2 and RESP3.

// Public only for its fuzz target.
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod acl;
pub mod codec;
pub mod command;
pub mod error;
pub mod glob;
pub mod table;
pub mod ttl;
