//! The cost of a slot with many keys, compared with the same number of keys spread over all slots.
//!
//! Measures the duration of a join that moves the slot, the latency of *other* keys meanwhile, and how fast a paused
//! node catches up. On a shared machine, only ratios and CPU times are meaningful.

use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread::sleep,
    time::{Duration, Instant},
};

use clap::Args;
use rustix::process::Signal;

use crate::support::{Client, Process, Result, binary, free_ports, p99_ms, poll};

#[derive(Args)]
pub struct Options {
    /// Key counts for the join. Each is run with one hash tag, and spread over all slots.
    #[arg(long, value_delimiter = ',', default_values_t = [20_000, 60_000, 300_000])]
    keys: Vec<u64>,
    /// Number of records that the paused node misses.
    #[arg(long, default_value_t = 300_000)]
    lacking: u64,
    /// Path of another orrery binary to measure.
    #[arg(long)]
    binary: Option<PathBuf>,
}

const SETTLE_TIME: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(400);

/// Three nodes, with ports reserved for a fourth.
struct Cluster {
    binary: PathBuf,
    clients: [u16; 4],
    peers: [u16; 4],
    nodes: Vec<Process>,
}

impl Cluster {
    fn start(binary: &Path) -> Result<Self> {
        let all: [u16; 8] = free_ports()?;
        let [clients, peers] = [0, 4].map(|at| [all[at], all[at + 1], all[at + 2], all[at + 3]]);
        let mut cluster = Self { binary: binary.to_path_buf(), clients, peers, nodes: Vec::new() };

        let members = peers[..3].iter().map(|port| format!("127.0.0.1:{port}"));
        let members = members.collect::<Vec<_>>().join(",");
        for node in 0..3 {
            cluster.add(node, &["--initial-cluster", &members])?;
        }

        for port in &clients[..3] {
            // A node serves only after it has checked its peers' clocks.
            wait_until("a node accepts writes", || {
                Client::connect(*port).and_then(|mut c| c.call(&["SET", "first", ""])).is_ok()
            })?;
        }
        Ok(cluster)
    }

    fn add(&mut self, node: usize, args: &[&str]) -> Result<()> {
        let client = self.clients[node];
        let peer = self.peers[node];
        let mut command = Command::new(&self.binary);
        command.args(["serve", "--client", &format!("127.0.0.1:{client}")]);
        command.args(["--peer", &format!("127.0.0.1:{peer}"), "--in-memory"]).args(args);
        self.nodes.push(Process::start_logging_errors(&mut command)?);
        Ok(())
    }

    /// Returns the number of members, and whether a membership change is in progress.
    fn ring(&self, node: usize) -> Result<(usize, bool)> {
        let ring = Client::connect(self.clients[node])?.ring()?;
        Ok((ring["members"].as_array().ok_or("no members")?.len(), ring["joint"] == true))
    }

    fn info(&self, node: usize, name: &str) -> Result<u64> {
        let text = Client::connect(self.clients[node])?.call(&["INFO"])?;
        let mut lines = text.lines().filter_map(|line| line.split_once(':'));
        let (_, value) = lines.find(|(key, _)| *key == name).ok_or("INFO lacks a field")?;
        Ok(value.parse()?)
    }

    /// Returns the total CPU time of the nodes, in seconds.
    fn cpu(&self) -> f64 {
        self.nodes.iter().filter_map(|node| node.cpu_us().ok()).sum::<f64>() / 1e6
    }

    fn fill(&self, keys: u64, name: impl Fn(u64) -> String) -> Result<()> {
        let set = |key| vec!["SET".into(), name(key), format!("{key:0>50}")];
        Client::connect(self.clients[0])?.pipeline(500, (0..keys).map(set))
    }
}

fn wait_until(description: &str, condition: impl FnMut() -> bool) -> Result<()> {
    poll(TIMEOUT, Duration::from_millis(10), description, condition)
}

/// Writes keys across all slots, one at a time, until stopped. Returns the start and latency of each write, including
/// failed ones.
fn write(port: u16, stop: &AtomicBool) -> Result<Vec<(Instant, Duration)>> {
    let mut client = Client::connect(port)?;
    let mut latencies = Vec::new();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let start_time = Instant::now();
        let _ = client.call(&["SET", &format!("other-{}", number % 5_000), "v"]);
        latencies.push((start_time, start_time.elapsed()));
    }
    Ok(latencies)
}

/// Returns the p99 and the maximum, in milliseconds.
fn p99_and_max(mut latencies: Vec<Duration>) -> (f64, f64) {
    let p99 = p99_ms(&mut latencies);
    (p99, latencies.last().map_or(0.0, |max| max.as_secs_f64() * 1e3))
}

/// Measures a join, and returns its table row, or `None` if the tag's slot does not move to the new node.
fn join(binary: &Path, keys: u64, tag: Option<u32>) -> Result<Option<String>> {
    let mut cluster = Cluster::start(binary)?;
    match tag {
        Some(tag) => cluster.fill(keys, |key| format!("{{tag{tag}}}{key}"))?,
        None => cluster.fill(keys, |key| format!("key-{key}"))?,
    }

    let stop = AtomicBool::new(false);
    let port = cluster.clients[1];
    let (latencies, start_time, joined, cpu) = std::thread::scope(|scope| -> Result<_> {
        let writer = scope.spawn(|| write(port, &stop));
        let mut change = || -> Result<_> {
            sleep(SETTLE_TIME);
            let start_time = Instant::now();
            let cpu = cluster.cpu();
            let member = format!("127.0.0.1:{}", cluster.peers[0]);
            cluster.add(3, &["--join", &member])?;
            wait_until("the fourth node has joined", || {
                cluster.ring(1).is_ok_and(|(members, joint)| members == 4 && !joint)
            })?;

            let joined = start_time.elapsed();
            wait_until("the old owners have dropped their slots", || {
                (0..3).all(|node| cluster.info(node, "slots_to_hand_over").is_ok_and(|n| n == 0))
            })?;
            Ok((start_time, joined, cluster.cpu() - cpu))
        };

        // The writer must stop even if the change has failed, or the scope would never end.
        let changed = change();
        stop.store(true, Ordering::Relaxed);
        let latencies = writer.join().map_err(|_| "the writer panicked")??;
        let (start_time, joined, cpu) = changed?;
        Ok((latencies, start_time, joined, cpu))
    })?;

    if tag.is_some() && cluster.info(3, "records")? < keys {
        return Ok(None);
    }

    let part = |is_before: bool| {
        latencies
            .iter()
            .filter(|(at, _)| (*at < start_time) == is_before)
            .map(|(_, latency)| *latency)
            .collect()
    };
    let (p99, max) = p99_and_max(part(true));
    let (p99_during, max_during) = p99_and_max(part(false));

    let layout = if tag.is_some() { "one tag" } else { "spread" };
    let total = latencies.last().map_or(Duration::ZERO, |(at, _)| *at - start_time);
    Ok(Some(format!(
        "{keys:>7}  {layout:<10} {:>7.1} {:>9.1} {cpu:>7.1} {p99:>10.2} {max:>7.1} {p99_during:>10.2} {max_during:>8.1}",
        joined.as_secs_f64(),
        total.as_secs_f64(),
    )))
}

/// Pauses a node during writes, then resumes it. Returns the number of records that it missed, the time it took to
/// catch up, and the CPU time of all nodes meanwhile.
fn catch_up(
    binary: &Path,
    count: u64,
    name: impl Fn(u64) -> String,
) -> Result<(u64, Duration, f64)> {
    let cluster = Cluster::start(binary)?;
    let before = cluster.info(2, "records")?;

    cluster.nodes[2].signal(Signal::STOP)?;
    let filled = cluster.fill(count, name);
    sleep(SETTLE_TIME);
    cluster.nodes[2].signal(Signal::CONT)?;
    filled?;

    let start_time = Instant::now();
    let cpu = cluster.cpu();

    // The node closes connections that were opened while it was paused.
    let mut present = None;
    wait_until("the resumed node replies", || {
        present = cluster.info(2, "records").ok();
        present.is_some()
    })?;
    let present = present.ok_or("the resumed node did not report its record count")?;

    wait_until("the resumed node has caught up", || {
        cluster.info(2, "records").is_ok_and(|records| records >= before + count)
    })?;
    Ok((before + count - present, start_time.elapsed(), cluster.cpu() - cpu))
}

pub fn run(options: Options) -> Result<()> {
    let binary = options.binary.map_or_else(binary, Ok)?;
    let mut out = io::stdout();
    writeln!(
        out,
        "three nodes, R = 3, values of 50 characters; a fourth one joins while other keys are written"
    )?;
    writeln!(
        out,
        "                     joined,   cleanup,   CPU,  before, ms          during, ms"
    )?;
    writeln!(
        out,
        "   keys                    s         s       s         p99   worst        p99    worst"
    )?;

    for keys in options.keys {
        // The fourth node receives three quarters of the slots, so try several tags.
        let lines = (0..8).map(|tag| join(&binary, keys, Some(tag)));
        let line = lines.filter_map(std::result::Result::transpose).next();
        writeln!(out, "{}", line.ok_or("no tag's slot moved to the new node")??)?;
        writeln!(out, "{}", join(&binary, keys, None)?.ok_or("no keys moved to the new node")?)?;
    }

    let count = options.lacking;
    writeln!(out, "catch-up of a node that was paused during {count} writes:")?;
    for (layout, tag) in [("spread", ""), ("one tag", "{tag}")] {
        let (lacking, elapsed, cpu) = catch_up(&binary, count, |key| format!("{tag}key-{key}"))?;
        let seconds = elapsed.as_secs_f64();
        let rate = lacking as f64 / elapsed.as_secs_f64();
        writeln!(
            out,
            "{layout:<10} {lacking:>7} missing, {seconds:>6.1} s, {rate:>8.0} per second, {cpu:.1} s of CPU"
        )?;
    }
    Ok(())
}
