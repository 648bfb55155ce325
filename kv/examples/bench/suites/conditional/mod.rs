//! Conditional writes: INCR against redis-server, compare-and-swap against etcd, the exact DEL against UNLINK, and plain
//! commands against another build. Data directories are in the working directory.

mod swap;

use std::{
    path::{Path, PathBuf},
    time::Instant,
};

use clap::{Args, ValueEnum};

use super::{
    pairs::{self, ONE_WORKER, PIPELINE, medians},
    redis::{fill, measure, test},
    valkey::{VALKEY, has_valkey},
};
use crate::support::{
    Client, Result, Server, binary,
    load::{self, Batch},
    median, print_line, require, require_or_skip,
};

#[derive(Args)]
pub struct Options {
    /// The comparisons to run [default: all]
    #[arg(value_enum)]
    parts: Vec<Part>,
    #[command(flatten)]
    pairs: pairs::Options,
    /// Another build of orrery, for `counters`, `plain` and `memory`
    #[arg(long, value_name = "FILE", required_if_eq_any = [("parts", "counters"), ("parts", "plain"), ("parts", "memory")])]
    baseline: Option<PathBuf>,
    /// Clients of `swap`, each with one request in flight
    #[arg(long, default_value_t = 48, value_parser = clap::value_parser!(u16).range(1..=900))]
    connections: u16,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// INCR on one node in memory, against redis-server
    Incr,
    /// SET IFEQ and INCR on three nodes on disk, against etcd's compare-and-swap
    Swap,
    /// DEL against UNLINK, and against a Valkey primary with two replicas, on keys that exist
    Delete,
    /// INCR on three nodes against the baseline
    Counters,
    /// SET and GET against the baseline
    Plain,
    /// Memory per record against the baseline
    Memory,
}

pub fn run(options: &Options) -> Result<()> {
    let Options { parts, pairs, baseline, connections } = options;
    let program = binary()?;
    let directory = tempfile::tempdir_in(".")?;
    let data = directory.path();

    for part in if parts.is_empty() { Part::value_variants() } else { parts } {
        match (part, baseline) {
            (Part::Incr, _) => increment(pairs, &program, data)?,
            (Part::Swap, _) if require_or_skip("etcd", "apt install etcd-server")? => {
                let servers = [Server::orrery(&program, 3, Some(data), &[])?, Server::etcd(data)?];
                swap::compare(pairs, &servers, pairs.connections(usize::from(*connections)))?;
            }
            (Part::Swap, _) => {}
            (Part::Delete, _) => delete(pairs, &program, data)?,
            (Part::Counters, Some(baseline)) => counters(pairs, [&program, baseline])?,
            (Part::Plain, Some(baseline)) => plain(pairs, [&program, baseline])?,
            (Part::Memory, Some(baseline)) => memory(pairs, [&program, baseline])?,
            (Part::Counters, None) => print_line("SKIPPED: counters needs --baseline")?,
            (Part::Plain, None) => print_line("SKIPPED: plain needs --baseline")?,
            (Part::Memory, None) => print_line("SKIPPED: memory needs --baseline")?,
        }
    }
    Ok(())
}

fn increment(pairs: &pairs::Options, program: &Path, directory: &Path) -> Result<()> {
    require("redis-server", "redis-server")?;
    require("redis-benchmark", "redis-tools")?;
    let servers = [
        Server::orrery(program, 1, None, ONE_WORKER)?,
        Server::redis("redis-server", 0, directory, &[])?,
    ];

    pairs.print_heading("INCR in memory, one thread per server")?;
    for workload in [None, Some(pairs.keys())].map(|keys| test("incr", PIPELINE, keys)) {
        let operations = pairs.operations(1_000_000);
        let once = |side: usize| measure(&servers[side], &[], workload, operations, false);
        pairs.compare("orrery / redis", &workload.label(), once)?;
    }
    Ok(())
}

/// Each command has its own server, so that neither is charged for the other's background work.
fn delete(pairs: &pairs::Options, program: &Path, data: &Path) -> Result<()> {
    pairs.print_heading("DEL / UNLINK of existing keys, one worker per node")?;
    for (name, nodes, data, keys) in [
        ("1 node in memory", 1, None, 400_000),
        ("3 nodes in memory", 3, None, 60_000),
        ("3 nodes on disk", 3, Some(data), 40_000),
    ] {
        let start = || Server::orrery(program, nodes, data, ONE_WORKER);
        compare_deletes(pairs, name, [(start()?, "DEL"), (start()?, "UNLINK")], keys)?;
    }

    if has_valkey()? {
        let ours = Server::orrery(program, 3, None, ONE_WORKER)?;
        let sides = [(ours, "DEL"), (Server::redis(VALKEY, 2, data, &[])?, "DEL")];
        compare_deletes(pairs, "3 nodes / valkey's DEL", sides, 60_000)?;
    }
    Ok(())
}

fn compare_deletes(
    pairs: &pairs::Options,
    name: &str,
    sides: [(Server, &'static str); 2],
    keys: u32,
) -> Result<()> {
    pairs.compare(name, &format!(" -P {PIPELINE}"), |side| {
        let (server, command) = &sides[side];
        let command = *command;
        fill(server, 0..pairs.operations(keys))?;
        pairs.pipelines(server, keys, move |batch: &mut Batch, number| {
            for key in (number * u64::from(PIPELINE)..).take(PIPELINE as usize).map(load::key) {
                batch.push(&[command, &key], ":1\r\n");
            }
        })
    })
}

fn counters(pairs: &pairs::Options, programs: [&Path; 2]) -> Result<()> {
    require("redis-benchmark", "redis-tools")?;
    let [ours, baseline] = programs.map(|it| Server::orrery(it, 3, None, ONE_WORKER));
    let servers = [ours?, baseline?];

    pairs.print_heading("this build / the baseline in memory, one worker per node")?;
    for (keys, operations) in [(Some(pairs.keys()), 100_000), (None, 200_000)] {
        let workload = test("incr", PIPELINE, keys);
        let operations = pairs.operations(operations);
        let once = |side: usize| measure(&servers[side], &[], workload, operations, true);
        pairs.compare("3 nodes", &workload.label(), once)?;
    }

    let rounds = pairs.rounds(|side| lone_latency_us(&servers[side], pairs.operations(4_000)))?;
    let (ours, baseline, ratio) = medians(&rounds, |latency| *latency);
    print_line(&format!(
        "median latency of a lone INCR: this build {ours:.0} us, the baseline {baseline:.0} us, ratio {ratio:.2}"
    ))
}

/// Returns the median latency of increments that one client sends one at a time, each on another key.
fn lone_latency_us(server: &Server, operations: u32) -> Result<f64> {
    let mut client = Client::connect(server.port())?;
    let mut latencies = Vec::new();
    for number in 0..operations {
        let key = format!("lone:{number}");
        let sent = Instant::now();
        client.call(&["INCR", &key])?;
        latencies.push(sent.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(latencies))
}

fn plain(pairs: &pairs::Options, programs: [&Path; 2]) -> Result<()> {
    require("redis-benchmark", "redis-tools")?;
    pairs.print_heading("this build / the baseline in memory, one worker per node")?;
    for (name, nodes, operations) in [("1 node", 1, 1_000_000), ("3 nodes", 3, 200_000)] {
        let [ours, baseline] = programs.map(|it| Server::orrery(it, nodes, None, ONE_WORKER));
        pairs.compare_plain(name, [&ours?, &baseline?], &["set", "get"], operations)?;
    }
    Ok(())
}

fn memory(pairs: &pairs::Options, programs: [&Path; 2]) -> Result<()> {
    let records = pairs.operations(1_000_000);
    let rounds = pairs.rounds(|side| {
        let server = Server::orrery(programs[side], 1, None, ONE_WORKER)?;
        let empty = server.memory()?;
        fill(&server, 0..records)?;
        Ok(server.memory()?.saturating_sub(empty) as f64 / f64::from(records))
    })?;

    let (ours, baseline, ratio) = medians(&rounds, |bytes| *bytes);
    print_line(&format!(
        "resident bytes per record of 16 and 100 bytes, with {records} records: \
         this build {ours:.1}, the baseline {baseline:.1}, ratio {ratio:.3}"
    ))
}
