//! `cargo run --release -p tests --bin clocks`: clock step test. A cluster runs with all clocks ahead, the clocks are
//! corrected, and a new node joins. Every write acknowledged after that must be read back, even though older records
//! have later timestamps. Exits with 1 otherwise.

use std::{
    fmt::Arguments,
    io::{self, Write as _},
    process::ExitCode,
};

use clap::Parser;
use redis::Commands as _;
use rustix::process::Signal;
use tests::{
    cluster::Cluster,
    kills::restart_nodes,
    process::eventually,
    rings::{fill, wait_until_ready},
};

#[derive(Parser)]
struct Args {
    /// How far the clocks are ahead, in milliseconds.
    #[arg(long, default_value_t = 20_000)]
    ahead: u32,
    /// Number of keys written while the clocks are ahead.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
    /// Number of writes to acknowledge and read back after the correction.
    #[arg(long, default_value_t = 10_000)]
    writes: u32,
}

fn main() -> ExitCode {
    let Args { ahead, keys, writes } = Args::parse();
    let mut cluster = Cluster::start_with_data(3, &["--clock-offset-ms", &ahead.to_string()]);
    fill(&cluster, 0, keys as usize);
    for node in &mut cluster.nodes {
        node.signal(Signal::TERM);
        assert!(node.wait().success(), "{}", node.log());
    }
    cluster.start_with(&[]);
    restart_nodes(&mut cluster);
    let mut joiner = cluster.joiner(3, 0);
    let joined = wait_until_ready(&mut joiner);
    print_line(format_args!(
        "wrote {keys} keys with clocks {ahead} ms ahead; then {joined} joined"
    ));
    let mut lost = 0;
    for write in 0..writes {
        let node = u16::try_from(write % 4).expect("four nodes");
        let mut connection = cluster.connect(node);
        let key = format!("k{}", write % keys);
        // A restarted node rejects writes until its clock passes the persisted high-water mark.
        eventually("a write", || connection.set::<_, _, ()>(&key, write).ok());
        let found: Option<u32> = eventually("a read", || connection.get(&key).ok());
        lost += u32::from(found != Some(write));
    }
    print_line(format_args!("{writes} writes acknowledged after the correction: lost {lost}"));
    ExitCode::from(u8::from(lost > 0))
}

/// Prints a line, ignoring write errors: the exit code also carries the result.
fn print_line(line: Arguments<'_>) {
    let _ = writeln!(io::stdout(), "{line}");
}
