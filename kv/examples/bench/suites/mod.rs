//! Benchmarks that start real server processes.

pub mod conditional;
pub mod disk;
pub mod failover;
pub mod hot_slot;
pub mod large_values;
pub mod log_storm;
pub mod memory;
pub mod metrics;
pub mod pairs;
pub mod rebalance;
pub mod redis;
pub mod replicated;
pub mod security;
pub mod throughput;
pub mod valkey;
