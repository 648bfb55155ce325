//! One client's read and write latency when one of three members is killed: before, until the others detect the
//! failure, and afterwards.

use std::{
    io::{self, Write as _},
    process::Command,
    time::{Duration, Instant},
};

use clap::Args;

use crate::support::{Client, Process, Result, binary, free_ports, wait_until_serving};

#[derive(Args)]
pub struct Options {
    /// Duration of each phase. Members detect a failure within a few seconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

const KEYS: usize = 1_000;

/// Alternates reads and writes, one at a time. Returns the sorted latencies of each, in microseconds.
fn measure(client: &mut Client, time: Duration) -> Result<[Vec<f64>; 2]> {
    let (start_time, mut latencies) = (Instant::now(), [Vec::new(), Vec::new()]);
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
    latencies.iter_mut().for_each(|latencies| latencies.sort_by(f64::total_cmp));
    Ok(latencies)
}

fn print_phase(phase: &str, [gets, sets]: [Vec<f64>; 2]) -> Result<()> {
    for (command, latencies) in [("GET", gets), ("SET", sets)] {
        let at = |percent: usize| {
            latencies.get(latencies.len() * percent / 100).copied().unwrap_or(f64::NAN)
        };
        let mean = latencies.iter().sum::<f64>() / latencies.len() as f64;
        let (median, p99) = (at(50), at(99));
        writeln!(
            io::stdout(),
            "{phase:<16} {command}  mean {mean:>6.0} µs  median {median:>6.0} µs  p99 {p99:>6.0} µs"
        )?;
    }
    Ok(())
}

pub fn run(options: Options) -> Result<()> {
    let time = Duration::from_secs(options.seconds);
    let (binary, ports, peers) = (binary()?, free_ports::<3>()?, free_ports::<3>()?);
    let all = peers.map(|port| format!("127.0.0.1:{port}")).join(",");
    let mut members = Vec::new();
    for (client, peer) in ports.into_iter().zip(peers) {
        let mut command = Command::new(&binary);
        command.args(["serve", "--in-memory", "--initial-cluster", &all, "--replication", "3"]);
        command.args(["--client", &format!("127.0.0.1:{client}")]);
        command.args(["--peer", &format!("127.0.0.1:{peer}")]);
        members.push(Process::start("orrery", &mut command)?);
    }
    ports.iter().try_for_each(|port| wait_until_serving("orrery", *port))?;
    let mut client = Client::connect(ports[0])?;
    print_phase("all members up", measure(&mut client, time)?)?;
    drop(members.pop());
    print_phase("one killed", measure(&mut client, time)?)?;
    print_phase("failure detected", measure(&mut client, time)?)
}
