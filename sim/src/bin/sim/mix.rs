//! The default sweep: a mix of all kinds of scenario, with one verdict.

use anyhow::Result;
use clap::Parser as _;
use harness::sweep::{Sweep, Swept};

use crate::args::Settings;

/// The flags and the number of seeds of each part. The first part has the coverage assertions. Together they take about
/// a minute on two cores.
const PARTS: [(&str, u64); 7] = [
    ("", 400),
    ("--focused", 2_000),
    ("--aimed", 40),
    ("--focused --aimed", 500),
    ("--world full --focused", 100),
    ("--world full", 12),
    ("--nodes 40 --replication 9", 4),
];

/// The seeds of one kind of scenario, and their result.
pub struct Part {
    pub settings: Settings,
    pub sweep: Sweep,
    pub swept: Swept,
}

/// Runs the parts one after the other, each with `scale` times its seeds. `base` has the other parameters.
pub fn run(
    base: &Sweep,
    scale: u64,
    run_seeds: impl Fn(&Settings, &Sweep) -> Result<Swept>,
) -> Result<Vec<Part>> {
    let mut parts = Vec::new();
    for (flags, seeds) in PARTS {
        let settings =
            Settings::try_parse_from(["sim"].into_iter().chain(flags.split_whitespace()))?;
        let sweep = Sweep { seeds: seeds * scale, ..base.clone() };
        let swept = run_seeds(&settings, &sweep)?;
        let must_stop = base.stop_at_first && !swept.failed.is_empty();
        parts.push(Part { settings, sweep, swept });
        if must_stop {
            break;
        }
    }
    Ok(parts)
}

/// Returns the number of seeds of the largest part.
pub fn max_seeds(scale: u64) -> u64 {
    PARTS.iter().map(|(_, seeds)| seeds * scale).max().unwrap_or(0)
}

/// Adds up the results. Pairwise coverage and the slowest seed are those of the first part.
pub fn total(parts: &[Part]) -> Swept {
    let mut total = parts[0].swept.clone();
    for Part { swept, .. } in &parts[1..] {
        total.seeds += swept.seeds;
        total.failed.extend(swept.failed.iter().cloned());
        total.tally.merge(&swept.tally);
        total.events += swept.events;
        total.hash = total.hash.rotate_left(1) ^ swept.hash;
        total.simulated_us += swept.simulated_us;
        total.cpu += swept.cpu;
        total.wall += swept.wall;
    }
    total
}
