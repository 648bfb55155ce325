//! Exploration: generates scenarios, runs many of them, and shrinks those that fail.

pub mod aimed;
pub mod determinism;
pub mod distinct;
#[cfg(feature = "fuzz")]
pub mod fuzz;
pub mod novelty;
pub mod offsets;
pub mod report;
pub mod search;
pub mod shard;
pub mod shrink;
pub mod swarm;
pub mod sweep;
