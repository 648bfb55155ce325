//! Rust clients against real clusters.

mod failover;
mod redis_cluster;
