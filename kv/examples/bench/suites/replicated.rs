//! Replication: three nodes with their defaults against a Valkey primary with two replicas, pipelines whose commands depend on each
//! other, and larger clusters.
//!
//! All clients connect to one process, and the CPU time is that of all processes. Data directories are in the working
//! directory.

use std::path::Path;

use clap::{Args, ValueEnum};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    pairs::{self, PIPELINE},
    redis::{VALUE, fill, measure, test},
    valkey::{VALKEY, has_valkey},
};
use crate::support::{
    Result, Server, binary,
    load::{self, Batch},
    require,
};

#[derive(Args)]
pub struct Options {
    /// The comparisons to run [default: all]
    #[arg(value_enum)]
    parts: Vec<Part>,
    #[command(flatten)]
    pairs: pairs::Options,
    /// Worker threads of each Orrery node. Valkey has one
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=128))]
    workers: u16,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// SET and GET in memory, against Valkey
    Memory,
    /// SET with an fsync before each reply, against Valkey with `appendfsync always`
    Disk,
    /// SET in memory, against Valkey with `WAIT 1` after each batch
    Wait,
    /// A pipeline that alternates SET and GET of a key, against the same commands grouped
    Alternate,
    /// Five and nine nodes against three
    Nodes,
    /// Ten times the keys
    Keys,
}

/// The settings of all parts.
struct Suite<'a> {
    pairs: &'a pairs::Options,
    program: &'a Path,
    directory: &'a Path,
    workers: &'a str,
}

pub fn run(Options { parts, pairs, workers }: &Options) -> Result<()> {
    require("redis-benchmark", "redis-tools")?;
    let program = binary()?;
    let directory = tempfile::tempdir_in(".")?;
    let workers = workers.to_string();
    let suite = Suite { pairs, program: &program, directory: directory.path(), workers: &workers };

    pairs.print_heading(&format!("default levels, R = 3, workers per node: {workers}"))?;
    for part in if parts.is_empty() { Part::value_variants() } else { parts } {
        match part {
            Part::Memory | Part::Disk | Part::Wait if !has_valkey()? => {}
            Part::Memory => suite.memory()?,
            Part::Disk => suite.disk()?,
            Part::Wait => suite.wait()?,
            Part::Alternate => suite.alternate()?,
            Part::Nodes => suite.nodes()?,
            Part::Keys => suite.keys()?,
        }
    }
    Ok(())
}

/// Returns `count` pseudo-random keys out of `keys`, which depend only on the number of the batch.
fn random_keys(batch: u64, count: u32, keys: u32) -> impl Iterator<Item = String> {
    let count = u64::from(count);
    let random = move |index: u64| xxh3_64(&index.to_le_bytes()) % u64::from(keys);
    (batch * count..(batch + 1) * count).map(random).map(load::key)
}

impl Suite<'_> {
    fn orrery(&self, nodes: usize, data: Option<&Path>) -> Result<Server> {
        Server::orrery(self.program, nodes, data, &["--workers", self.workers])
    }

    fn valkey(&self, flags: &[&str]) -> Result<Server> {
        Server::redis(VALKEY, 2, self.directory, flags)
    }

    fn memory(&self) -> Result<()> {
        let servers = [&self.orrery(3, None)?, &self.valkey(&[])?];
        self.pairs.compare_plain("orrery / valkey", servers, &["set", "get"], 500_000)
    }

    fn disk(&self) -> Result<()> {
        let valkey = self.valkey(&["--appendonly", "yes", "--appendfsync", "always"])?;
        let servers = [&self.orrery(3, Some(self.directory))?, &valkey];
        self.pairs.compare_plain("on disk / valkey", servers, &["set"], 200_000)
    }

    /// redis-benchmark cannot end a batch with another command, so both sides get this program's load.
    fn wait(&self) -> Result<()> {
        let servers = [self.orrery(3, None)?, self.valkey(&[])?];
        let keys = self.pairs.keys();
        for server in &servers {
            fill(server, 0..keys)?;
        }

        let label = test("set", PIPELINE, Some(keys)).label();
        self.pairs.compare("orrery / WAIT 1", &label, |side| {
            let value = "x".repeat(VALUE);
            let encode = move |batch: &mut Batch, number| {
                for key in random_keys(number, PIPELINE, keys) {
                    batch.push(&["SET", &key, &value], "+OK\r\n");
                }
                if side == 1 {
                    // Without a timeout, the reply is 1 or 2.
                    batch.push(&["WAIT", "1", "0"], ":");
                }
            };
            self.pairs.pipelines(&servers[side], 300_000, encode)
        })
    }

    fn alternate(&self) -> Result<()> {
        let keys = self.pairs.keys();
        for (name, nodes, data, operations) in [
            ("1 node in memory", 1, None, 500_000),
            ("3 nodes in memory", 3, None, 150_000),
            ("3 nodes on disk", 3, Some(self.directory), 80_000),
        ] {
            let server = self.orrery(nodes, data)?;
            fill(&server, 0..keys)?;

            self.pairs.compare("alternating / grouped", name, |side| {
                // The number of SETs that precede their GETs.
                let group = [1, PIPELINE as usize / 2][side];
                let value = "x".repeat(VALUE);
                let found = format!("${VALUE}\r\n{value}\r\n");
                let encode = move |batch: &mut Batch, number| {
                    let keys: Vec<String> = random_keys(number, PIPELINE / 2, keys).collect();
                    for group in keys.chunks(group) {
                        for key in group {
                            batch.push(&["SET", key, &value], "+OK\r\n");
                        }
                        for key in group {
                            batch.push(&["GET", key], &found);
                        }
                    }
                };
                self.pairs.pipelines(&server, operations, encode)
            })?;
        }
        Ok(())
    }

    fn nodes(&self) -> Result<()> {
        let three = self.orrery(3, None)?;
        for nodes in [5, 9] {
            let name = format!("{nodes} nodes / 3");
            let servers = [&self.orrery(nodes, None)?, &three];
            self.pairs.compare_plain(&name, servers, &["set", "get"], 500_000)?;
        }
        Ok(())
    }

    fn keys(&self) -> Result<()> {
        let keys = [self.pairs.keys() * 10, self.pairs.keys()];
        let servers = [self.orrery(3, None)?, self.orrery(3, None)?];
        for (server, keys) in servers.iter().zip(keys) {
            fill(server, 0..keys)?;
        }

        for command in ["set", "get"] {
            let workloads = keys.map(|keys| test(command, PIPELINE, Some(keys)));
            let operations = self.pairs.operations(500_000);
            let once =
                |side: usize| measure(&servers[side], &[], workloads[side], operations, true);
            self.pairs.compare("10 times the keys / 1", &workloads[0].label(), once)?;
        }
        Ok(())
    }
}
