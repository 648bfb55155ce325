//! Microbenchmarks, which run in this process.

pub mod fsync;
pub mod ring;
pub mod shard_steps;
