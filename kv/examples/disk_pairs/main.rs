//! What is on a disk, beside others: how long a start takes, how fast three nodes write, how much room is used.
//!
//! `cargo run --release -p kv --example disk_pairs -- recovery`: one node and redis-server start with the same records
//! in their journals, after each was killed; measured until they answer. Redis reads a log as it was written, without
//! its own rewrites.
//!
//! `... -- quorum`: three nodes and the three members of etcd (`quorum.rs`).
//!
//! `... -- space`: what a folder takes after keys were overwritten again and again.
//!
//! Data is kept in the working directory. Pairs are measured in turn, and medians are printed: on a machine that others
//! use too, only the ratios mean something.

// A program that measures real processes has real time.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

#[path = "../common/mod.rs"]
mod common;
mod grpc;
mod quorum;

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use clap::Parser;
use common::{Client, Result, Server, binary, free_ports, median, needs, until};
use xxhash_rust::xxh3::xxh3_64;

#[derive(Parser)]
struct Options {
    /// What is measured.
    #[arg(value_enum)]
    trial: Trial,
    /// How often both are measured.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    /// How many requests each connection has under way, beside etcd. Each number is a load of its own.
    #[arg(long, default_values_t = [1, 16], value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=100))]
    pipeline: Vec<u16>,
    /// One pair with few records: to see that it works.
    #[arg(long, conflicts_with = "pairs")]
    quick: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Trial {
    /// A start with a million records, beside redis-server.
    Recovery,
    /// Writes to three nodes and reads from them, beside etcd.
    Quorum,
    /// The room that 100,000 keys take after ten million writes.
    Space,
}

/// Characters of a key and of a value.
const KEY: usize = 16;
const VALUE: usize = 100;

/// Ours and theirs: seconds, and CPU time.
type Pair = ((f64, f64), (f64, f64));

fn tell(line: &str) -> Result<()> {
    Ok(writeln!(io::stdout(), "{line}")?)
}

/// Of a key by its number, and of a value that tells the round in which it was written.
fn words(number: u64, round: u64) -> [String; 2] {
    [format!("key:{number:0>width$}", width = KEY - 4), format!("{round:0>VALUE$}")]
}

fn main() -> Result<()> {
    let Options { trial, pairs, pipeline, quick } = Options::parse();
    let pairs = if quick { 1 } else { pairs };
    match trial {
        Trial::Recovery => recovery(pairs, if quick { 5_000 } else { 1_000_000 }),
        Trial::Quorum => {
            let took = Duration::from_millis(if quick { 100 } else { 2_000 });
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(quorum::compare(pairs, &pipeline, took))
        }
        Trial::Space if quick => space(1_000, 20_000),
        Trial::Space => space(100_000, 10_000_000),
    }
}

/// One node with a folder.
fn ours([client, peer]: [u16; 2], folder: &Path, durability: &str) -> Result<Command> {
    let mut command = Command::new(binary()?);
    command.args(["serve", "--client", &format!("127.0.0.1:{client}")]);
    command.args(["--peer", &format!("127.0.0.1:{peer}"), "--durability", durability]);
    command.arg("--data").arg(folder);
    Ok(command)
}

fn redis(port: u16, folder: &Path) -> Command {
    let mut command = Command::new("redis-server");
    command.args(["--port", &port.to_string(), "--save", "", "--appendonly", "yes"]);
    command.args(["--auto-aof-rewrite-percentage", "0", "--dir"]).arg(folder);
    command
}

/// Writes records, many at a time.
fn write(port: u16, numbers: impl Iterator<Item = u64>, round: u64) -> Result<()> {
    const AT_ONCE: usize = 500;
    let mut client = Client::connect(port)?;
    let mut numbers = numbers.peekable();
    while numbers.peek().is_some() {
        let set = |number| {
            let [key, value] = words(number, round);
            vec!["SET".to_string(), key, value]
        };
        let commands: Vec<_> = numbers.by_ref().take(AT_ONCE).map(set).collect();
        client.send(&commands)?;
        for _ in &commands {
            if let ('-', why) = client.answer()? {
                return Err(why.into());
            }
        }
    }
    Ok(())
}

/// Starts a server that was killed: seconds until it answers, and seconds of CPU time until then.
fn started(name: &str, command: Command, port: u16, key: &str) -> Result<(f64, f64)> {
    let begin = Instant::now();
    let server = Server::start(name, command, port)?;
    let took = begin.elapsed().as_secs_f64();
    let cpu = server.cpu_us()? / 1e6;
    match Client::connect(port)?.ask(&["GET", key])? {
        ('$', _) => Ok((took, cpu)),
        answer => Err(format!("{name} has lost {key}: {answer:?}").into()),
    }
}

fn recovery(pairs: u16, records: u64) -> Result<()> {
    needs("redis-server", "redis-server")?;
    let [client, peer, port] = free_ports()?;
    let folder = tempfile::tempdir_in(".")?;
    let (own, their) = (folder.path().join("ours"), folder.path());
    let ours = || ours([client, peer], &own, "interval");
    for (name, command, port) in
        [("orrery", ours()?, client), ("redis-server", redis(port, their), port)]
    {
        let _server = Server::start(name, command, port)?;
        write(port, 0..records, 0)?;
        // Both have written it to the disk by then.
        std::thread::sleep(Duration::from_secs(2));
    }
    let last = &words(records - 1, 0)[0];
    let mut measured = Vec::new();
    for _ in 0..pairs {
        let ours = started("orrery", ours()?, client, last)?;
        measured.push((ours, started("redis-server", redis(port, their), port, last)?));
    }
    let of = |figure: fn(&Pair) -> f64| median(measured.iter().map(figure).collect());
    tell(&format!(
        "a start with {records} records of {KEY} and {VALUE} characters, {pairs} pairs"
    ))?;
    tell(&format!("seconds  orrery {:.2}  redis-server {:.2}", of(|p| p.0.0), of(|p| p.1.0)))?;
    tell(&format!("CPU      orrery {:.2}  redis-server {:.2}", of(|p| p.0.1), of(|p| p.1.1)))?;
    tell(&format!("ratio of the seconds: {:.2}", of(|p| p.0.0 / p.1.0)))
}

/// The bytes that a folder takes on the disk.
fn bytes_in(folder: &Path) -> Result<u64> {
    use std::os::unix::fs::MetadataExt as _;
    let (mut bytes, mut folders): (u64, Vec<PathBuf>) = (0, vec![folder.into()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let (entry, blocks) = entry.and_then(|entry| Ok((entry.path(), entry.metadata()?)))?;
            bytes += blocks.blocks() * 512;
            folders.extend(blocks.is_dir().then_some(entry));
        }
    }
    Ok(bytes)
}

fn space(keys: u64, writes: u64) -> Result<()> {
    let [client, peer] = free_ports()?;
    let folder = tempfile::tempdir_in(".")?;
    let server = Server::start("orrery", ours([client, peer], folder.path(), "interval")?, client)?;
    write(client, 0..keys, 0)?;
    let (before, begin, mut most) = (server.cpu_us()?, Instant::now(), 0);
    for round in 1..=writes / keys {
        // Any key may be next, and some are not written for long.
        let any = |number: u64| xxh3_64(&(round * keys + number).to_le_bytes()) % keys;
        write(client, (0..keys).map(any), round)?;
        most = most.max(bytes_in(folder.path())?);
    }
    let cpu = (server.cpu_us()? - before) / writes as f64;
    let seconds = begin.elapsed().as_secs_f64();
    let mut then = bytes_in(folder.path())?;
    until("the folder is at rest", || {
        std::thread::sleep(Duration::from_secs(1));
        let before = std::mem::replace(&mut then, bytes_in(folder.path()).unwrap_or_default());
        before == then
    })?;
    let live = keys * (KEY + VALUE) as u64;
    let (most, then) = (most as f64 / live as f64, then as f64 / live as f64);
    tell(&format!("{keys} keys, {writes} writes in {seconds:.0} s, {cpu:.2} us of CPU time each"))?;
    tell(&format!(
        "keys and values are {live} bytes; the folder is {then:.2} times that, {most:.2} at most"
    ))
}
