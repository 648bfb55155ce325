//! The benchmarks. All but `fsync` start real server processes.

pub mod conditional;
pub mod disk;
pub mod fsync;
pub mod memory;
pub mod pairs;
pub mod rebalance;
pub mod redis;
pub mod replicated;
pub mod security;
pub mod valkey;
