//! Orrery's benchmarks: `cargo run --release -p kv --example bench -- NAME`. `docs/results/performance.md` has the results.
//!
//! Comparisons alternate between their subjects and print medians. On a shared machine, only the ratios are meaningful.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "benchmarks measure real time"
)]

mod suites;
mod support;

use clap::{Parser, Subcommand};

/// The server's allocator, because the server that measures the ceiling runs in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Orrery's benchmarks.
#[derive(Parser)]
#[command(name = "bench")]
struct Cli {
    #[command(subcommand)]
    benchmark: Benchmark,
}

#[derive(Subcommand)]
enum Benchmark {
    /// One node against redis-server, under redis-benchmark
    Redis(suites::redis::Options),
    /// One node against valkey-server: counters and large values
    Valkey(suites::valkey::Options),
    /// The cost of a user, and TLS against redis-server with TLS
    Security(suites::security::Options),
    /// Memory use against redis-server
    Memory(suites::memory::Options),
    /// Recovery time, durable quorum writes and disk usage
    Disk(suites::disk::Options),
    /// Three nodes against a Valkey primary with two replicas, and larger clusters
    Replicated(suites::replicated::Options),
    /// Conditional writes against redis-server and etcd, and their cost to other commands
    Conditional(suites::conditional::Options),
    /// Throughput and latency while one node joins and another leaves
    Rebalance(suites::rebalance::Options),
    /// Cost of a durable write: fdatasync, O_DSYNC and O_DIRECT
    Fsync(suites::fsync::Options),
}

fn main() -> support::Result<()> {
    match Cli::parse().benchmark {
        Benchmark::Redis(options) => suites::redis::run(options),
        Benchmark::Valkey(options) => suites::valkey::run(&options),
        Benchmark::Security(options) => suites::security::run(&options),
        Benchmark::Memory(options) => suites::memory::run(options),
        Benchmark::Disk(options) => suites::disk::run(options),
        Benchmark::Replicated(options) => suites::replicated::run(&options),
        Benchmark::Conditional(options) => suites::conditional::run(&options),
        Benchmark::Rebalance(options) => suites::rebalance::run(options),
        Benchmark::Fsync(options) => suites::fsync::run(options),
    }
}
