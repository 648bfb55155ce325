//! One client's read and write latency when one of three members is killed: before, until the others detect the
//! failure, and afterwards.

use std::{
    io::{self, Write as _},
    time::{Duration, Instant},
};

use clap::Args;

use crate::support::{Client, Result, Server, binary};

#[derive(Args)]
pub struct Options {
    /// Duration of each phase. Members detect a failure within a few seconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

const KEYS: usize = 1_000;

/// Alternates reads and writes, one at a time. Returns the sorted latencies of each, in microseconds.
fn measure(client: &mut Client, time: Duration) -> Result<[Vec<f64>; 2]> {
    let start_time = Instant::now();
    let mut latencies = [Vec::new(), Vec::new()];
    for number in 0.. {
        if start_time.elapsed() >= time {
            break;
        }
        let key = format!("key-{}", number / 2 % KEYS);
        let args: &[&str] = if number % 2 == 0 { &["GET", &key] } else { &["SET", &key, "v"] };
        let sent = Instant::now();
        client.call(args)?;
        latencies[number % 2].push(sent.elapsed().as_secs_f64() * 1e6);
    }

    for latencies in &mut latencies {
        latencies.sort_by(f64::total_cmp);
    }
    Ok(latencies)
}

fn print_phase(phase: &str, [gets, sets]: [Vec<f64>; 2]) -> Result<()> {
    for (command, latencies) in [("GET", gets), ("SET", sets)] {
        let at = |percent: usize| {
            latencies.get(latencies.len() * percent / 100).copied().unwrap_or(f64::NAN)
        };
        let mean = latencies.iter().sum::<f64>() / latencies.len() as f64;
        let median = at(50);
        let p99 = at(99);
        writeln!(
            io::stdout(),
            "{phase:<16} {command}  mean {mean:>6.0} µs  median {median:>6.0} µs  p99 {p99:>6.0} µs"
        )?;
    }
    Ok(())
}

pub fn run(options: Options) -> Result<()> {
    let time = Duration::from_secs(options.seconds);
    let mut cluster = Server::orrery(&binary()?, 3, None, &[])?;
    let mut client = Client::connect(cluster.port())?;
    print_phase("all members up", measure(&mut client, time)?)?;

    cluster.kill_last();
    print_phase("one killed", measure(&mut client, time)?)?;
    print_phase("failure detected", measure(&mut client, time)?)
}
