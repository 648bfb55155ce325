//! `cargo run --release -p tests --bin rolling -- --rounds 100`: rolling restart soak test. Restarts the nodes of a
//! cluster one at a time under load, as docs/store/deploy.md describes, and counts lost writes and rounds that did
//! not settle. Exits with 1 if there are any. Set ORRERY_BIN to test another build.

use std::{
    fmt::Arguments,
    io::{self, Write as _},
    process::ExitCode,
};

use clap::Parser;
use tests::{
    cluster::Cluster,
    rolling::{Trial, restart_all},
};

#[derive(Parser)]
struct Args {
    /// Number of node restarts.
    #[arg(long, default_value_t = 100)]
    rounds: usize,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=9))]
    nodes: u16,
    /// Number of clients that write throughout the run.
    #[arg(long, default_value_t = 4)]
    writers: usize,
    /// Number of records to preload.
    #[arg(long, default_value_t = 50_000)]
    records: usize,
    /// Give each node a data directory, so that it restarts as the same member.
    #[arg(long)]
    data: bool,
    /// Timeout of `orrery ring --wait`, in seconds.
    #[arg(long, default_value_t = 120)]
    timeout: u64,
}

fn main() -> ExitCode {
    let Args { rounds, nodes, writers, records, data, timeout } = Args::parse();
    let start = if data { Cluster::start_with_data } else { Cluster::start };
    let mut cluster = start(nodes, &[]);
    let trial = Trial { rounds, writers, records, timeout_s: timeout };
    let outcome = restart_all(&mut cluster, trial, |round, elapsed, error| {
        let elapsed = elapsed.as_secs_f64();
        match error {
            None => print_line(format_args!("round {}: settled after {elapsed:.1} s", round + 1)),
            Some(error) => {
                print_line(format_args!(
                    "round {}: not settled after {elapsed:.1} s: {error}",
                    round + 1
                ));
            }
        }
    });
    print_line(format_args!(
        "{rounds} rounds, {} writes acknowledged: lost {}, wedged {}, slots moved {}; errors: {:?}",
        outcome.acknowledged, outcome.lost, outcome.wedged, outcome.moved, outcome.refused
    ));
    let moved = u64::from(data) * outcome.moved;
    let has_failed = outcome.lost + outcome.wedged > 0 || moved > 0 || outcome.acknowledged == 0;
    ExitCode::from(u8::from(has_failed))
}

/// Prints a line, ignoring write errors: the exit code also carries the result.
fn print_line(line: Arguments<'_>) {
    let _ = writeln!(io::stdout(), "{line}");
}
