//! `cargo run --release -p tests --bin kills -- --rounds 200`: crash soak test. Each round kills all nodes at once
//! under load, restarts them, and reads back every acknowledged write. Exits with 1 if any is lost.

use std::{
    fmt::Arguments,
    io::{self, Write as _},
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::Parser;
use tests::{
    cluster::Cluster,
    kills::{Written, missing, restart_nodes, write_and_kill},
};

#[derive(Parser)]
struct Args {
    /// Number of times to kill all nodes.
    #[arg(long, default_value_t = 200)]
    rounds: u32,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Number of clients, each writing its own key.
    #[arg(long, default_value_t = 12)]
    writers: usize,
}

fn main() -> ExitCode {
    let Args { rounds, nodes, writers } = Args::parse();
    let mut cluster = Cluster::start_with_data(nodes, &[]);
    let mut keys = Written::keys(writers);
    let mut acknowledged = 0;
    let mut lost = 0;
    for round in 1..=rounds {
        // Vary the time of the kill from round to round.
        let load = Duration::from_millis(50 + u64::from(round * 37 % 400));
        acknowledged += write_and_kill(&mut cluster, &mut keys, load);
        let start = Instant::now();
        restart_nodes(&mut cluster);
        let elapsed = start.elapsed().as_secs_f64();
        let missing = missing(&cluster, &keys);
        for problem in missing.iter() {
            print_line(format_args!("round {round}: {problem}"));
        }
        lost += missing.len();
        print_line(format_args!(
            "round {round}: {acknowledged} writes so far, started in {elapsed:.1} s"
        ));
    }
    print_line(format_args!("{rounds} rounds, {acknowledged} writes acknowledged: lost {lost}"));
    ExitCode::from(u8::from(lost > 0 || acknowledged == 0))
}

/// Prints a line, ignoring write errors: the exit code also carries the result.
fn print_line(line: Arguments<'_>) {
    let _ = writeln!(io::stdout(), "{line}");
}
