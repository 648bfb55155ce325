//! Paired measurements under redis-benchmark, and the table that compares them.

use std::io::{self, Write as _};

use clap::Args;

use super::redis::Measurement;
use crate::support::{Result, median};

#[derive(Args)]
#[group(id = "paired")]
pub struct Options {
    /// Number of paired measurements.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    /// Smoke test: one pair of 20000 operations.
    #[arg(long, conflicts_with = "pairs")]
    quick: bool,
}

impl Options {
    /// Returns the number of operations of one measurement.
    pub fn operations(&self, full: u32) -> u32 {
        if self.quick { 20_000 } else { full }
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
        Ok(writeln!(out, "{:42} {:^25} {:^20}", "", "operations per second", "CPU us per op")?)
    }

    /// Alternates between the subject (side 0) and the baseline (side 1), and prints their medians and their ratio.
    pub(super) fn compare(
        &self,
        name: &str,
        workload: &str,
        once: impl Fn(usize) -> Result<Measurement>,
    ) -> Result<()> {
        let rounds = (0..self.count()).map(|_| Ok([once(0)?, once(1)?]));
        let rounds = rounds.collect::<Result<Vec<_>>>()?;
        let compare = |figure: fn(&Measurement) -> f64| {
            let pairs = || rounds.iter().map(|[ours, baseline]| (figure(ours), figure(baseline)));
            let (ours, baseline) = pairs().unzip();
            (median(ours), median(baseline), median(pairs().map(|(a, b)| a / b).collect()))
        };
        let (rate, cpu) = (compare(|it| it.rate), compare(|it| it.cpu_us));
        let mut out = io::stdout();
        write!(out, "{name:<22}{workload:<20}")?;
        write!(out, " {:>9.0} {:>9.0} {:>5.2}", rate.0, rate.1, rate.2)?;
        Ok(writeln!(out, " {:>7.2} {:>6.2} {:>5.2}", cpu.0, cpu.1, cpu.2)?)
    }
}
