//! What a server does in a second, beside others, as the load changes: tables, a JSON file and plots.
//!
//! `cargo run --release -p kv --example bench`. One load generator for all, the one of `load.rs`: keys and values of fixed
//! lengths, every answer compared with what it has to be. Servers are measured in turn, and medians are printed: on a
//! machine that others use too, only the ratios mean something. A server that is not installed is left out, and said to be.
//!
//! `limit` stands for a server that parses and answers, and does nothing else.

// A program that measures real processes has real time.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

#[path = "../common/mod.rs"]
mod common;
mod load;
mod report;
mod servers;

use std::{
    io::{self, Write as _},
    path::PathBuf,
    time::Duration,
};

use clap::Parser;
use common::{Result, allow_files, median};
use load::Load;
use report::{Figures, Measured, Report};
use servers::Running;

#[derive(Parser)]
struct Options {
    /// What is measured. By default everything, which takes minutes.
    #[arg(value_enum)]
    parts: Vec<Part>,
    /// How often each server is measured with each load.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    turns: u16,
    /// How long each time, in milliseconds.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    time: u64,
    /// The folder for bench.json, rates.svg and cpu.svg.
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
    /// One short turn of few loads: to see that it works.
    #[arg(long, conflicts_with_all = ["turns", "time"])]
    quick: bool,
    /// Instead, serve at this port as a server that does nothing.
    #[arg(long, hide = true)]
    limit: Option<u16>,
}

/// What changes from load to load.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Part {
    /// How many commands a connection has under way
    Pipeline,
    /// How many connections there are
    Connections,
    /// The bytes of a value
    Value,
    /// How many keys there are
    Keys,
    /// The members of a cluster in memory, each key on three of them
    Members,
    /// On how many of five members each key is
    Replication,
}

/// What all loads have but for what changes.
const USUAL: Load =
    Load { is_get: false, pipeline: 16, connections: 50, value: 100, keys: 100_000 };

impl Part {
    const ALL: [Self; 6] = [
        Self::Pipeline,
        Self::Connections,
        Self::Value,
        Self::Keys,
        Self::Members,
        Self::Replication,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Pipeline => "commands under way on a connection",
            Self::Connections => "connections",
            Self::Value => "bytes of a value",
            Self::Keys => "keys",
            Self::Members => "members",
            Self::Replication => "owners of a key, of five members",
        }
    }

    fn values(self, is_quick: bool) -> &'static [usize] {
        match self {
            Self::Pipeline | Self::Connections if is_quick => &[1, 16],
            Self::Pipeline => &[1, 2, 4, 8, 16, 32, 64, 128],
            Self::Connections => &[1, 4, 16, 50, 200, 1_000],
            Self::Value | Self::Keys if is_quick => &[10],
            Self::Value => &[10, 100, 1_000, 10_000],
            Self::Keys => &[1, 1_000, 100_000, 1_000_000],
            Self::Members if is_quick => &[3],
            Self::Members => &[1, 3, 5, 7],
            Self::Replication if is_quick => &[2],
            Self::Replication => &[1, 2, 3, 4, 5],
        }
    }

    fn load(self, value: usize, is_get: bool) -> Load {
        let usual = Load { is_get, ..USUAL };
        match self {
            Self::Pipeline => Load { pipeline: value, ..usual },
            Self::Connections => Load { connections: value, ..usual },
            // Fewer keys: each server holds all of them.
            Self::Value => Load { value, keys: 10_000, ..usual },
            Self::Keys => Load { keys: value as u32, ..usual },
            Self::Members | Self::Replication => usual,
        }
    }
}

fn tell(line: &str) -> Result<()> {
    Ok(writeln!(io::stdout(), "{line}")?)
}

fn main() -> Result<()> {
    let options = Options::parse();
    if let Some(port) = options.limit {
        return common::limit::serve(port, None);
    }
    // A thousand connections, each an open file.
    allow_files(2_000)?;
    let (turns, time) = match options.quick {
        true => (1, Duration::from_millis(30)),
        false => (options.turns, Duration::from_millis(options.time)),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut report = Report::new(turns, time);
    let (servers, missing) = servers::all()?;
    missing.iter().try_for_each(|why| tell(&format!("SKIPPED: {why}")))?;
    servers.iter().try_for_each(|server| tell(&format!("{}: {}", server.name, server.version)))?;
    let parts = if options.parts.is_empty() { &Part::ALL } else { &options.parts[..] };
    // Started once: they wait for nothing while another one is measured.
    let mut running =
        servers.iter().map(|server| Running::start(server, 1, 1)).collect::<Result<Vec<_>>>()?;
    for part in parts {
        tell(&format!("\n{}\n{}", part.name(), report::head()))?;
        for value in part.values(options.quick) {
            let mut of_members = match part {
                Part::Members => vec![Running::start(servers::ours(&servers)?, *value, 3)?],
                Part::Replication => vec![Running::start(servers::ours(&servers)?, 5, *value)?],
                _ => Vec::new(),
            };
            let running = if of_members.is_empty() { &mut running } else { &mut of_members };
            for is_get in [false, true] {
                let load = part.load(*value, is_get);
                let figures = runtime.block_on(compare(running, load, turns, time))?;
                let row = Measured { part: part.name(), value: *value, is_get, figures };
                tell(&row.line())?;
                report.rows.push(row);
            }
        }
    }
    report.versions = servers.iter().map(|s| (s.name.into(), s.version.clone())).collect();
    report.write(&options.out)?;
    let folder = options.out.display();
    tell(&format!("\nmedians of {turns} turns; {folder} has bench.json, rates.svg and cpu.svg"))
}

/// All servers in turn, so many times.
async fn compare(
    running: &mut [Running],
    load: Load,
    turns: u16,
    time: Duration,
) -> Result<Vec<(&'static str, Figures)>> {
    for server in running.iter_mut().filter(|_| load.is_get) {
        server.fill(load).await?;
    }
    let mut all = vec![Vec::new(); running.len()];
    for _ in 0..turns {
        for (server, figures) in running.iter_mut().zip(&mut all) {
            figures.push(server.measure(load, time).await?);
        }
    }
    let middle = |figures: Vec<Figures>| {
        let of = |figure: fn(&Figures) -> f64| median(figures.iter().map(figure).collect());
        Figures { rate: of(|f| f.rate), cpu_us: of(|f| f.cpu_us), p99_ms: of(|f| f.p99_ms) }
    };
    Ok(running.iter().map(|server| server.name).zip(all.into_iter().map(middle)).collect())
}

/// Whoever speaks to this server, does it in this manner.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    Redis,
    Memcached,
}
