//! Paired measurements, and the table that compares them.

use std::{
    io::{self, Write as _},
    time::Duration,
};

use clap::Args;

use super::redis::{fill, measure, test};
use crate::support::{
    Measurement, Result, Server,
    load::{self, Batch},
    median,
};

/// Commands per batch.
pub const PIPELINE: u32 = 16;
/// The flags that give an Orrery node as many threads as Redis.
pub const ONE_WORKER: &[&str] = &["--workers", "1"];

#[derive(Args)]
#[group(id = "paired")]
pub struct Options {
    /// Number of paired measurements.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    /// Smoke test: one pair of short measurements.
    #[arg(long, conflicts_with = "pairs")]
    quick: bool,
}

impl Options {
    /// Returns the number of operations of one measurement.
    pub fn operations(&self, full: u32) -> u32 {
        if self.quick { 4_000 } else { full }
    }

    /// Returns the duration of one measurement.
    pub fn time(&self, full: Duration) -> Duration {
        if self.quick { Duration::from_millis(100) } else { full }
    }

    /// Returns the number of connections. A smoke test must not overload a debug build.
    pub fn connections(&self, full: usize) -> usize {
        if self.quick { full.min(3) } else { full }
    }

    /// Sends batches from as many connections as redis-benchmark opens. `encode` fills the batch with this number.
    pub fn pipelines(
        &self,
        server: &Server,
        operations: u32,
        encode: impl Fn(&mut Batch, u64) + Clone + Send + 'static,
    ) -> Result<Measurement> {
        load::pipelines(
            server,
            self.connections(50),
            self.operations(operations),
            PIPELINE.into(),
            encode,
        )
    }

    /// Returns the number of distinct keys.
    pub fn keys(&self) -> u32 {
        if self.quick { 1_000 } else { 100_000 }
    }

    fn count(&self) -> u16 {
        if self.quick { 1 } else { self.pairs }
    }

    pub fn print_heading(&self, setup: &str) -> Result<()> {
        let mut out = io::stdout();
        writeln!(out, "{setup}, medians of {} pairs", self.count())?;
        Ok(writeln!(out, "{:43} {:^26} {:^23}", "", "operations per second", "CPU us per op")?)
    }

    /// Alternates between the subject (side 0) and the baseline (side 1).
    pub fn rounds<T>(&self, once: impl Fn(usize) -> Result<T>) -> Result<Vec<[T; 2]>> {
        (0..self.count()).map(|_| Ok([once(0)?, once(1)?])).collect()
    }

    /// Compares two servers under redis-benchmark's `commands`, pipelined, on keys that exist.
    pub fn compare_plain(
        &self,
        name: &str,
        servers: [&Server; 2],
        commands: &[&'static str],
        operations: u32,
    ) -> Result<()> {
        for server in servers {
            fill(server, 0..self.keys())?;
        }

        for workload in commands.iter().map(|command| test(command, PIPELINE, Some(self.keys()))) {
            let once = |side: usize| {
                let has_replicas = servers[side].ports.len() > 1;
                measure(servers[side], &[], workload, self.operations(operations), has_replicas)
            };
            self.compare(name, &workload.label(), once)?;
        }
        Ok(())
    }

    /// Measures both sides, and prints their medians and their ratio.
    pub fn compare(
        &self,
        name: &str,
        workload: &str,
        once: impl Fn(usize) -> Result<Measurement>,
    ) -> Result<()> {
        let rounds = self.rounds(once)?;
        let (rate, baseline_rate, rate_ratio) = medians(&rounds, |it| it.rate);
        let (cpu, baseline_cpu, cpu_ratio) = medians(&rounds, |it| it.cpu_us);

        let mut out = io::stdout();
        write!(out, "{name:<22}{workload:<21}")?;
        write!(out, " {rate:>9.0} {baseline_rate:>9.0} {rate_ratio:>6.2}")?;
        Ok(writeln!(out, " {cpu:>8.2} {baseline_cpu:>8.2} {cpu_ratio:>5.2}")?)
    }
}

/// Returns the median of a figure for each side, and the median of its ratios.
pub fn medians<T>(rounds: &[[T; 2]], figure: fn(&T) -> f64) -> (f64, f64, f64) {
    let pairs = || rounds.iter().map(|[ours, baseline]| (figure(ours), figure(baseline)));
    let (ours, baseline) = pairs().unzip();
    (median(ours), median(baseline), median(pairs().map(|(a, b)| a / b).collect()))
}
