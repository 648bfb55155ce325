//! The deterministic core: a node's protocol logic as plain values and functions. Inputs go in, and effects leave
//! through an environment ([`mod@env`]). The core imports no other layer, does no I/O, never waits and takes no locks.

pub mod canonical;
pub mod clock;
mod clock_votes;
pub mod conditional;
pub(crate) mod correction;
pub mod detector;
mod elapsed;
pub mod env;
pub mod message;
pub mod node_map;
pub mod quorum;
pub mod record;
pub mod ring;
pub mod session;
pub mod shard;
pub mod store;
#[cfg(test)]
pub(crate) mod tests;
pub mod time;
pub mod topology;
pub mod types;
