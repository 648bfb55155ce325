//! Throughput against other servers as one workload parameter varies, as tables, a JSON file and plots.
//!
//! All servers get the same load generator, [`load`], which uses fixed-size keys and values and checks every reply. A
//! server that is not installed is reported as SKIPPED. `limit` is the null server, which only parses and replies.

mod load;
mod report;
mod servers;

use std::{path::PathBuf, time::Duration};

use clap::Args;
use load::Load;
use report::{Figures, Measurement, Report};
use servers::Running;

use crate::support::{Result, median, null_server, print_line, raise_file_limit};

#[derive(Args)]
pub struct Options {
    /// The parameters to vary. The default is all of them, which takes minutes.
    #[arg(value_enum)]
    parts: Vec<Parameter>,
    /// Measurements per server and workload.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    turns: u16,
    /// Duration of each measurement, in milliseconds.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    time: u64,
    /// Output directory for bench.json, rates.svg and cpu.svg.
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
    /// Smoke test: one short measurement of a few workloads.
    #[arg(long, conflicts_with_all = ["turns", "time"])]
    quick: bool,
    /// Run the null server on this port instead of a benchmark.
    #[arg(long, hide = true)]
    limit: Option<u16>,
}

/// The workload parameter that varies.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Parameter {
    /// Commands in flight per connection
    Pipeline,
    /// Number of connections
    Connections,
    /// Value size in bytes
    Value,
    /// Number of keys
    Keys,
    /// Size of an in-memory cluster with replication factor 3
    Members,
    /// Replication factor in a cluster of five
    Replication,
}

/// The base workload, of which one parameter varies at a time.
const BASE_LOAD: Load =
    Load { is_get: false, pipeline: 16, connections: 50, value: 100, keys: 100_000 };

impl Parameter {
    const ALL: [Self; 6] = [
        Self::Pipeline,
        Self::Connections,
        Self::Value,
        Self::Keys,
        Self::Members,
        Self::Replication,
    ];

    /// Returns the parameter's name. bench.json uses it as an identifier, so it must not change.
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
        let base = Load { is_get, ..BASE_LOAD };
        match self {
            Self::Pipeline => Load { pipeline: value, ..base },
            Self::Connections => Load { connections: value, ..base },
            // Use fewer keys, because every server holds all values in memory.
            Self::Value => Load { value, keys: 10_000, ..base },
            Self::Keys => Load { keys: value as u32, ..base },
            Self::Members | Self::Replication => base,
        }
    }
}

pub fn run(options: Options) -> Result<()> {
    if let Some(port) = options.limit {
        return null_server::serve(port, None);
    }

    // Each of up to 1,000 connections needs a file descriptor.
    raise_file_limit(2_000)?;
    let (turns, time) = if options.quick {
        (1, Duration::from_millis(30))
    } else {
        (options.turns, Duration::from_millis(options.time))
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut report = Report::new(turns, time);

    let (servers, missing) = servers::all()?;
    for error in &missing {
        print_line(&format!("SKIPPED: {error}"))?;
    }
    for server in &servers {
        print_line(&format!("{}: {}", server.name, server.version))?;
    }

    let parts = if options.parts.is_empty() { &Parameter::ALL } else { &options.parts[..] };
    // Start the servers once. They are idle while another one is measured.
    let mut running =
        servers.iter().map(|server| Running::start(server, 1, 1)).collect::<Result<Vec<_>>>()?;
    for part in parts {
        print_line(&format!("\n{}\n{}", part.name(), report::header()))?;
        for value in part.values(options.quick) {
            let mut cluster = match part {
                Parameter::Members => vec![Running::start(servers::orrery(&servers)?, *value, 3)?],
                Parameter::Replication => {
                    vec![Running::start(servers::orrery(&servers)?, 5, *value)?]
                }
                _ => Vec::new(),
            };
            let running = if cluster.is_empty() { &mut running } else { &mut cluster };

            for is_get in [false, true] {
                let load = part.load(*value, is_get);
                let figures = runtime.block_on(compare(running, load, turns, time))?;
                let row = Measurement { part: part.name(), value: *value, is_get, figures };
                print_line(&row.line())?;
                report.rows.push(row);
            }
        }
    }

    report.versions = servers.iter().map(|s| (s.name.into(), s.version.clone())).collect();
    report.write(&options.out)?;
    let directory = options.out.display();
    print_line(&format!(
        "\nmedians of {turns} runs; wrote bench.json, rates.svg and cpu.svg to {directory}"
    ))
}

/// Measures the servers alternately, `turns` times each, and returns their medians.
async fn compare(
    running: &mut [Running],
    load: Load,
    turns: u16,
    time: Duration,
) -> Result<Vec<(&'static str, Figures)>> {
    if load.is_get {
        for server in &mut *running {
            server.fill(load).await?;
        }
    }

    let mut all = vec![Vec::new(); running.len()];
    for _ in 0..turns {
        for (server, figures) in running.iter_mut().zip(&mut all) {
            figures.push(server.measure(load, time).await?);
        }
    }

    let medians = |figures: Vec<Figures>| {
        let median_of = |figure: fn(&Figures) -> f64| median(figures.iter().map(figure).collect());
        Figures {
            rate: median_of(|f| f.rate),
            cpu_us: median_of(|f| f.cpu_us),
            p99_ms: median_of(|f| f.p99_ms),
        }
    };
    Ok(running.iter().map(|server| server.name).zip(all.into_iter().map(medians)).collect())
}

/// A server's wire protocol.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    Redis,
    Memcached,
}
