//! Persistence benchmarks. All keep their data in the working directory.
//!
//! `recovery` kills one node and redis-server with the same records in their logs, and times each restart until the
//! first reply. Redis's log rewriting is disabled.
//!
//! `quorum` compares three nodes with three etcd members.
//!
//! `space` measures the data directory after many overwrites.

mod quorum;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use clap::Args;
use xxhash_rust::xxh3::xxh3_64;

use crate::support::{
    Client, Result, Server, binary, free_ports, load::block_on, median, print_line, require,
    wait_until,
};

#[derive(Args)]
pub struct Options {
    /// The benchmark to run.
    #[arg(value_enum)]
    trial: Trial,
    /// Number of paired measurements.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    /// Requests in flight per connection, for `quorum`. Each number is a separate workload.
    #[arg(long, default_values_t = [1, 16], value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=100))]
    pipeline: Vec<u16>,
    /// Smoke test: one pair with few records.
    #[arg(long, conflicts_with = "pairs")]
    quick: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Trial {
    /// Startup with a million records, against redis-server.
    Recovery,
    /// Writes and reads on three nodes, against etcd.
    Quorum,
    /// Disk usage of 100,000 keys after ten million writes.
    Space,
}

/// Key and value sizes in bytes.
const KEY: usize = 16;
const VALUE: usize = 100;

/// The time that a restart takes, in seconds.
struct Restart {
    wall: f64,
    cpu: f64,
}

/// One restart of each server.
struct Pair {
    orrery: Restart,
    redis: Restart,
}

/// Returns the key with this number, and a value that encodes the round.
fn record(number: u64, round: u64) -> [String; 2] {
    [format!("key:{number:0>width$}", width = KEY - 4), format!("{round:0>VALUE$}")]
}

pub fn run(options: Options) -> Result<()> {
    let Options { trial, pairs, pipeline, quick } = options;
    let pairs = if quick { 1 } else { pairs };
    match trial {
        Trial::Recovery => recovery(pairs, if quick { 5_000 } else { 1_000_000 }),
        Trial::Quorum => {
            let duration = Duration::from_millis(if quick { 100 } else { 2_000 });
            block_on(quorum::compare(pairs, &pipeline, duration))
        }
        Trial::Space if quick => space(1_000, 20_000),
        Trial::Space => space(100_000, 10_000_000),
    }
}

/// Returns the command that starts a node with a data directory.
fn orrery([client, peer]: [u16; 2], directory: &Path) -> Result<Command> {
    let mut command = Command::new(binary()?);
    command.args(["serve", "--client", &format!("127.0.0.1:{client}")]);
    command.args(["--peer", &format!("127.0.0.1:{peer}"), "--durability", "interval"]);
    command.arg("--data").arg(directory);
    Ok(command)
}

fn redis(port: u16, directory: &Path) -> Command {
    let mut command = Command::new("redis-server");
    command.args(["--port", &port.to_string(), "--save", "", "--appendonly", "yes"]);
    command.args(["--auto-aof-rewrite-percentage", "0", "--dir"]).arg(directory);
    command
}

/// Writes records through a pipeline.
fn write(port: u16, numbers: impl Iterator<Item = u64>, round: u64) -> Result<()> {
    let set = |number| {
        let [key, value] = record(number, round);
        vec!["SET".to_string(), key, value]
    };
    Client::connect(port)?.pipeline(500, numbers.map(set))
}

/// Restarts a killed server, and returns the time until its first reply.
fn time_restart(name: &str, command: Command, port: u16, key: &str) -> Result<Restart> {
    let begin = Instant::now();
    let server = Server::start(name, command, port)?;
    let wall = begin.elapsed().as_secs_f64();
    let cpu = server.cpu_us()? / 1e6;

    match Client::connect(port)?.request(&["GET", key])? {
        ('$', _) => Ok(Restart { wall, cpu }),
        reply => Err(format!("{name} has lost {key}: {reply:?}").into()),
    }
}

fn recovery(pairs: u16, records: u64) -> Result<()> {
    require("redis-server", "redis-server")?;
    let [client, peer, port] = free_ports()?;
    let directory = tempfile::tempdir_in(".")?;
    let orrery_dir = directory.path().join("ours");
    let redis_dir = directory.path();
    let orrery = || orrery([client, peer], &orrery_dir);

    for (name, command, port) in
        [("orrery", orrery()?, client), ("redis-server", redis(port, redis_dir), port)]
    {
        let _server = Server::start(name, command, port)?;
        write(port, 0..records, 0)?;
        // Give both servers time to fsync.
        std::thread::sleep(Duration::from_secs(2));
    }

    let last = &record(records - 1, 0)[0];
    let mut measured = Vec::new();
    for _ in 0..pairs {
        let orrery = time_restart("orrery", orrery()?, client, last)?;
        let redis = time_restart("redis-server", redis(port, redis_dir), port, last)?;
        measured.push(Pair { orrery, redis });
    }

    let median_of = |figure: fn(&Pair) -> f64| median(measured.iter().map(figure).collect());
    print_line(&format!(
        "startup with {records} records of {KEY} and {VALUE} characters, {pairs} pairs"
    ))?;
    print_line(&format!(
        "seconds  orrery {:.2}  redis-server {:.2}",
        median_of(|pair| pair.orrery.wall),
        median_of(|pair| pair.redis.wall)
    ))?;
    print_line(&format!(
        "CPU      orrery {:.2}  redis-server {:.2}",
        median_of(|pair| pair.orrery.cpu),
        median_of(|pair| pair.redis.cpu)
    ))?;
    print_line(&format!(
        "wall time ratio: {:.2}",
        median_of(|pair| pair.orrery.wall / pair.redis.wall)
    ))
}

/// Returns the disk usage of a directory, in bytes.
fn disk_usage(directory: &Path) -> Result<u64> {
    use std::os::unix::fs::MetadataExt as _;
    let mut bytes: u64 = 0;
    let mut directories: Vec<PathBuf> = vec![directory.into()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            bytes += metadata.blocks() * 512;
            if metadata.is_dir() {
                directories.push(entry.path());
            }
        }
    }
    Ok(bytes)
}

fn space(keys: u64, writes: u64) -> Result<()> {
    let [client, peer] = free_ports()?;
    let directory = tempfile::tempdir_in(".")?;
    let server = Server::start("orrery", orrery([client, peer], directory.path())?, client)?;
    write(client, 0..keys, 0)?;

    let before = server.cpu_us()?;
    let begin = Instant::now();
    let mut peak = 0;
    for round in 1..=writes / keys {
        // Pick keys at random, so that some stay unwritten for a long time.
        let random_key = |number: u64| xxh3_64(&(round * keys + number).to_le_bytes()) % keys;
        write(client, (0..keys).map(random_key), round)?;
        peak = peak.max(disk_usage(directory.path())?);
    }
    let cpu = (server.cpu_us()? - before) / writes as f64;
    let seconds = begin.elapsed().as_secs_f64();

    let mut settled = disk_usage(directory.path())?;
    wait_until("the data directory stops changing", || {
        std::thread::sleep(Duration::from_secs(1));
        let before =
            std::mem::replace(&mut settled, disk_usage(directory.path()).unwrap_or_default());
        before == settled
    })?;

    let live = keys * (KEY + VALUE) as u64;
    let peak = peak as f64 / live as f64;
    let settled = settled as f64 / live as f64;
    print_line(&format!(
        "{keys} keys, {writes} writes in {seconds:.0} s, {cpu:.2} us of CPU time each"
    ))?;
    print_line(&format!(
        "keys and values are {live} bytes; the data directory is {settled:.2} times that, {peak:.2} at its peak"
    ))
}
