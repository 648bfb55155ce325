//! Latency of small requests while a cluster moves large values: during a join, a restart after a kill, and a backup.
//! Also checks that no large value is lost or changed.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    process::{Command, Stdio},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use clap::Args;
use kv::client::{Client, ClientConfig, ClientError};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng as _, SeedableRng as _},
};

use crate::support::{
    self, Process, Result, binary, free_ports, print_line, wait_until, wait_until_serving,
};

#[derive(Args)]
pub struct Options {
    /// Number of large values.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..))]
    values: u64,
    /// Size of each value, in random bytes.
    #[arg(long, default_value_t = 1_048_576, value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    size: u32,
    /// Durability mode: always, interval or none. All nodes share one disk.
    #[arg(long, default_value = "always")]
    durability: String,
    /// Duration of the first and last phases, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

/// Clients that write and read small values, one request at a time.
const CLIENTS: u64 = 8;
const NODES: usize = 4;
/// Large values in flight at a time.
const CONCURRENCY: usize = 4;

/// Returns pseudorandom bytes seeded by `number`.
fn bytes(number: u64, size: u32) -> Vec<u8> {
    let mut bytes = vec![0; size as usize];
    ChaCha8Rng::seed_from_u64(number).fill_bytes(&mut bytes);
    bytes
}

/// The cluster's processes, which are killed on drop.
struct Nodes {
    binary: PathBuf,
    directory: PathBuf,
    clients: [u16; NODES],
    peers: [u16; NODES],
    durability: String,
    running: Mutex<BTreeMap<usize, Process>>,
}

impl Nodes {
    fn running(&self) -> MutexGuard<'_, BTreeMap<usize, Process>> {
        self.running.lock().expect("the lock is not poisoned")
    }

    fn start(&self, node: usize) -> Result<()> {
        let peer = |node: usize| format!("127.0.0.1:{}", self.peers[node]);
        let first: Vec<String> = (0..NODES - 1).map(peer).collect();
        let mut command = Command::new(&self.binary);
        command.args(["serve", "--client", &format!("127.0.0.1:{}", self.clients[node])]);
        command.args(["--peer", &peer(node), "--data"]).arg(self.directory.join(node.to_string()));
        command.args(["--durability", &self.durability]);
        if node == NODES - 1 {
            command.args(["--join", &first[0]]);
        } else {
            command.args(["--initial-cluster", &first.join(",")]).args([
                "--max-value",
                "1048576",
                "--max-client-memory",
                "1073741824",
            ]);
        };

        self.running().insert(node, Process::start("orrery", &mut command)?);
        Ok(())
    }

    /// Returns whether a node sees a stable ring of `members` members, and has all its data.
    fn is_caught_up(&self, node: usize, members: usize) -> bool {
        let ring =
            support::Client::connect(self.clients[node]).and_then(|mut client| client.ring());
        ring.is_ok_and(|ring| {
            ring["members"].as_array().is_some_and(|all| all.len() == members)
                && ring["joint"] == false
                && ring["slots_to_pull"] == 0
                && ring["records_behind"] == 0
        })
    }
}

/// Runs small requests until stopped. Returns their sorted latencies in microseconds, and the number of errors.
async fn small_requests(client: &Client, stop: Arc<AtomicBool>) -> Result<(Vec<u128>, usize)> {
    let one = |number: u64| {
        let client = client.clone();
        let stop = stop.clone();
        async move {
            let mut times = Vec::new();
            let mut errors = 0;
            for round in 0.. {
                if stop.load(Relaxed) {
                    break;
                }

                let key = format!("small {number} {}", round % 100);
                let began = Instant::now();
                let done = match round % 2 {
                    0 => client.put(key, [b's'; 100]).await,
                    _ => client.get(key).await.map(|_| ()),
                };
                errors += usize::from(done.is_err());
                times.push(began.elapsed().as_micros());
            }
            (times, errors)
        }
    };

    let tasks: Vec<_> = (0..CLIENTS).map(|number| tokio::spawn(one(number))).collect();
    let mut all = Vec::new();
    let mut errors = 0;
    for task in tasks {
        let (times, failed) = task.await?;
        all.extend(times);
        errors += failed;
    }
    all.sort_unstable();
    Ok((all, errors))
}

/// Runs `action` concurrently with small requests, prints their latencies, and returns their p99.
async fn phase(
    name: &str,
    client: &Client,
    before: Option<f64>,
    action: impl FnOnce() -> Result<()> + Send + 'static,
) -> Result<f64> {
    let stop = Arc::new(AtomicBool::new(false));
    let began = Instant::now();
    let stop_clients = stop.clone();
    let action = tokio::task::spawn_blocking(move || {
        let done = action();
        stop_clients.store(true, Relaxed);
        done.map(|()| began.elapsed())
    });

    let (times, errors) = small_requests(client, stop).await?;
    let elapsed = action.await??;

    let at = |per_mille: usize| {
        times.get(times.len() * per_mille / 1_000).map_or(f64::NAN, |t| *t as f64 / 1e3)
    };
    let median = at(500);
    let p99 = at(990);
    let p999 = at(999);
    let ratio = before.map_or(String::new(), |before| format!("{:>7.1}", p99 / before));
    print_line(&format!(
        "{name:<34} {:>6.1} s {:>8} {median:>9.2} {p99:>9.2} {p999:>9.2} {errors:>7}{ratio}",
        elapsed.as_secs_f64(),
        times.len(),
    ))?;
    Ok(p99)
}

/// Writes or reads all large values. Returns the number that are missing or changed.
async fn large_values(client: &Client, options: &Options, is_write: bool) -> Result<usize> {
    let numbers: Vec<u64> = (0..options.values).collect();
    let mut wrong = 0;
    for chunk in numbers.chunks(CONCURRENCY) {
        let one = |number: u64| {
            let client = client.clone();
            let size = options.size;
            async move {
                let key = format!("large {number}");
                let value = bytes(number, size);
                if is_write {
                    client.put(key, value).await.map(|()| true)
                } else {
                    Ok::<_, ClientError>(client.get(key).await? == Some(value))
                }
            }
        };

        let tasks: Vec<_> = chunk.iter().map(|number| tokio::spawn(one(*number))).collect();
        for task in tasks {
            wrong += usize::from(!task.await??);
        }
    }
    Ok(wrong)
}

#[tokio::main]
pub async fn run(options: Options) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let binary = binary()?;
    let clients = free_ports()?;
    let peers = free_ports()?;
    let running = Mutex::default();
    let durability = options.durability.clone();
    let nodes =
        Nodes { binary, directory: directory.path().into(), clients, peers, durability, running };
    let nodes = Arc::new(nodes);

    for node in 0..NODES - 1 {
        nodes.start(node)?;
    }
    for port in &clients[..NODES - 1] {
        wait_until_serving("a node", *port)?;
    }

    let seeds = clients.map(|port| format!("127.0.0.1:{port}"));
    let config = ClientConfig { deadline: Duration::from_secs(30), ..ClientConfig::default() };
    let client = Client::connect(&seeds, config).await?;
    large_values(&client, &options, true).await?;

    print_line(&format!("{} values of {} bytes, on three nodes", options.values, options.size))?;
    print_line(&format!(
        "{:<43} {:>8} {:>9} {:>9} {:>9} {:>7} {:>6}",
        "small requests, in ms", "count", "median", "p99", "p99.9", "errors", "ratio"
    ))?;

    let idle = move || {
        std::thread::sleep(Duration::from_secs(options.seconds));
        Ok(())
    };
    let before = Some(phase("before", &client, None, idle).await?);

    let cluster = nodes.clone();
    let joins = move || {
        cluster.start(NODES - 1)?;
        wait_until("the node has its data", || cluster.is_caught_up(NODES - 1, NODES))
    };
    phase("while a fourth node joins", &client, before, joins).await?;

    let cluster = nodes.clone();
    let restart = move || {
        drop(cluster.running().remove(&0));
        std::thread::sleep(Duration::from_secs(1));
        cluster.start(0)?;
        wait_until("the node has caught up", || cluster.is_caught_up(0, NODES))
    };
    phase("while one is killed and restarts", &client, before, restart).await?;

    let cluster = nodes.clone();
    let backup = move || {
        let mut command = Command::new(&cluster.binary);
        command.arg("backup").arg(cluster.directory.join("backup"));
        command.args(["--connect", &format!("127.0.0.1:{}", cluster.clients[1])]);
        let done = command.stdout(Stdio::null()).stderr(Stdio::null()).status()?;
        if done.success() { Ok(()) } else { Err("orrery backup failed".into()) }
    };
    phase("while a backup is taken", &client, before, backup).await?;

    phase("after", &client, before, idle).await?;

    let wrong = large_values(&client, &options, false).await?;
    print_line(&format!("large values that are missing or changed: {wrong}"))?;
    if wrong == 0 { Ok(()) } else { Err("large values are missing or changed".into()) }
}
