//! Orrery's benchmarks: `cargo run --release -p kv --example bench -- NAME`. `docs/results/performance.md` has the results.
//!
//! The suites start real processes, and the microbenchmarks run in this one. Comparisons alternate between their
//! subjects and print medians. On a shared machine, only the ratios are meaningful.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "benchmarks measure real time"
)]

mod micro;
mod suites;
mod support;

use clap::{Parser, Subcommand};

/// The server's allocator, because the microbenchmarks time the server's code in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Orrery's benchmarks. Without a subcommand, runs `throughput`.
#[derive(Parser)]
#[command(name = "bench", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    benchmark: Option<Benchmark>,
    #[command(flatten)]
    throughput: suites::throughput::Options,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Throughput against other servers across workloads, as tables, JSON and plots
    Throughput(suites::throughput::Options),
    /// One node against redis-server, under redis-benchmark
    Redis(suites::redis::Options),
    /// One node against valkey-server: counters and large values
    Valkey(suites::valkey::Options),
    /// The cost of a user, and TLS against redis-server with TLS
    Security(suites::security::Options),
    /// The cost of scraping metrics every second
    Metrics(suites::metrics::Options),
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
    /// Client latency before and after one of three members is killed
    Failover(suites::failover::Options),
    /// A join and a catch-up with all keys in one slot
    HotSlot(suites::hot_slot::Options),
    /// Latency of small requests while the cluster moves large values
    LargeValues(suites::large_values::Options),
    /// Throughput under invalid connections while the log cannot be written
    LogStorm(suites::log_storm::Options),
    /// Cost of a durable write: fdatasync, O_DSYNC and O_DIRECT
    Fsync(micro::fsync::Options),
    /// Replica lookup and token allocation with 100 members
    Ring(micro::ring::Options),
    /// Duration of each shard step during a join and a leave
    ShardSteps(micro::shard_steps::Options),
}

fn main() -> support::Result<()> {
    let cli = Cli::parse();
    match cli.benchmark.unwrap_or(Benchmark::Throughput(cli.throughput)) {
        Benchmark::Throughput(options) => suites::throughput::run(options),
        Benchmark::Redis(options) => suites::redis::run(options),
        Benchmark::Valkey(options) => suites::valkey::run(&options),
        Benchmark::Security(options) => suites::security::run(&options),
        Benchmark::Metrics(options) => suites::metrics::run(&options),
        Benchmark::Memory(options) => suites::memory::run(options),
        Benchmark::Disk(options) => suites::disk::run(options),
        Benchmark::Replicated(options) => suites::replicated::run(&options),
        Benchmark::Conditional(options) => suites::conditional::run(&options),
        Benchmark::Rebalance(options) => suites::rebalance::run(options),
        Benchmark::Failover(options) => suites::failover::run(options),
        Benchmark::HotSlot(options) => suites::hot_slot::run(options),
        Benchmark::LargeValues(options) => suites::large_values::run(options),
        Benchmark::LogStorm(options) => suites::log_storm::run(options),
        Benchmark::Fsync(options) => micro::fsync::run(options),
        Benchmark::Ring(options) => micro::ring::run(options),
        Benchmark::ShardSteps(options) => micro::shard_steps::run(options),
    }
}
