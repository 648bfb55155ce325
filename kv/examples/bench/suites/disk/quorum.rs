//! Three nodes against three etcd members. Both acknowledge a write once it is durable on a majority.
//!
//! Both get the same load, over connections spread across the members: RESP for Orrery, and gRPC for etcd. With several
//! requests in flight, Orrery gets the next batch after all replies, and etcd gets a new request after any reply, which
//! favors etcd. etcd's reads are linearizable, its default.
//!
//! Latency is measured at a fixed rate, half of etcd's best. If a connection is still waiting when its next request is
//! due, that wait counts too (Tene, "How NOT to Measure Latency", on coordinated omission).

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::{sleep, sleep_until},
};

use super::{VALUE, etcd_client, orrery};
use crate::support::{
    Process, Result, free_ports, median, p99_ms, print_line, require, wait_until_serving,
};

/// Connections per workload.
const CONNECTIONS: usize = 48;
/// Keys per workload. All are written before any is read.
const KEYS: u64 = 100_000;

/// The kind of request.
#[derive(Clone, Copy, PartialEq)]
enum Request {
    Put,
    Get,
}

/// A workload.
#[derive(Clone, Copy)]
struct Load {
    request: Request,
    /// Orrery's consistency level. etcd ignores it.
    level: &'static str,
    /// Requests in flight per connection.
    pipeline: usize,
    /// Total requests per second. `None` means as fast as possible.
    rate: Option<f64>,
    keys: u64,
    time: Duration,
}

/// Requests per second, CPU time of all members per request, and p99 latency.
#[derive(Clone, Copy)]
struct Measurement {
    rate: f64,
    cpu_us: f64,
    p99_ms: f64,
}

/// The three processes of a cluster, and their client ports.
struct Cluster {
    members: Vec<Process>,
    ports: [u16; 3],
    is_etcd: bool,
}

impl Cluster {
    fn cpu_us(&self) -> Result<f64> {
        self.members.iter().map(Process::cpu_us).sum()
    }
}

fn orrery_cluster(directory: &Path) -> Result<Cluster> {
    let (ports, peers) = (free_ports::<3>()?, free_ports::<3>()?);
    let all = peers.map(|port| format!("127.0.0.1:{port}")).join(",");
    let mut members = Vec::new();
    for (client, peer) in ports.into_iter().zip(peers) {
        let mut command = orrery([client, peer], &directory.join(client.to_string()), "always")?;
        command.args(["--initial-cluster", &all, "--replication", "3"]);
        members.push(Process::start("orrery", &mut command)?);
    }
    ports.iter().try_for_each(|port| wait_until_serving("orrery", *port))?;
    Ok(Cluster { members, ports, is_etcd: false })
}

fn etcd_cluster(directory: &Path) -> Result<Cluster> {
    let (ports, peers) = (free_ports::<3>()?, free_ports::<3>()?);
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let all = peers.map(|port| format!("m{port}={}", url(port))).join(",");
    let mut members = Vec::new();
    for (client, peer) in ports.into_iter().zip(peers) {
        let mut command = Command::new("etcd");
        command.args(["--name", &format!("m{peer}"), "--initial-cluster", &all]);
        command.args(["--listen-client-urls", &url(client), "--advertise-client-urls"]);
        command.args([&url(client), "--listen-peer-urls", &url(peer)]);
        command.args(["--initial-advertise-peer-urls", &url(peer), "--data-dir"]);
        members.push(Process::start("etcd", command.arg(directory.join(format!("m{peer}"))))?);
    }
    Ok(Cluster { members, ports, is_etcd: true })
}

/// A connection to an Orrery node or an etcd member.
enum Connection {
    Orrery(TcpStream),
    Etcd(etcd_client::Connection),
}

impl Connection {
    async fn open(cluster: &Cluster, port: u16, level: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        if cluster.is_etcd {
            return Ok(Self::Etcd(etcd_client::Connection::new(stream, port).await?));
        }
        let mut out = Vec::new();
        kv::resp::codec::reply::command(&mut out, &["CONSISTENCY", "READ", level, "WRITE", level]);
        exchange(&mut stream, &out, b"+OK\r\n").await?;
        Ok(Self::Orrery(stream))
    }

    /// Sends one request per key, and waits for the replies. All keys have the same value.
    async fn execute(&mut self, request: Request, keys: impl Iterator<Item = u64>) -> Result<()> {
        let (mut out, mut expected) = (Vec::new(), Vec::new());
        let value = "0".repeat(VALUE);
        for key in keys.map(|number| format!("key:{number:012}")) {
            match (&mut *self, request) {
                (Self::Etcd(etcd), Request::Put) => etcd.put(&key, &value).await?,
                (Self::Etcd(etcd), Request::Get) => etcd.get(&key, &value).await?,
                (Self::Orrery(_), Request::Put) => {
                    kv::resp::codec::reply::command(&mut out, &["SET", &key, &value]);
                    kv::resp::codec::reply::simple(&mut expected, "OK");
                }
                (Self::Orrery(_), Request::Get) => {
                    kv::resp::codec::reply::command(&mut out, &["GET", &key]);
                    kv::resp::codec::reply::bulk(&mut expected, value.as_bytes());
                }
            }
        }
        match self {
            Self::Orrery(stream) => exchange(stream, &out, &expected).await,
            Self::Etcd(_) => Ok(()),
        }
    }
}

/// Sends commands, and checks that the replies are the expected bytes.
async fn exchange(stream: &mut TcpStream, commands: &[u8], expected: &[u8]) -> Result<()> {
    stream.write_all(commands).await?;
    let mut replies = Vec::with_capacity(expected.len());
    while replies.len() < expected.len() && expected.starts_with(&replies) {
        if stream.read_buf(&mut replies).await? == 0 {
            return Err("the connection was closed".into());
        }
    }
    match replies == expected {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&replies).into_owned().into()),
    }
}

/// Runs client `number` of `clients` on its own keys. Returns the latency of each batch.
async fn client(
    mut connection: Connection,
    (number, clients): (u64, u64),
    batch_size: u64,
    load: Load,
    begin: Instant,
) -> Result<Vec<Duration>> {
    let keys_per_client = (load.keys / clients).max(1);
    let key = |index: u64| (number * keys_per_client + index % keys_per_client) % load.keys;
    let mut latencies = Vec::new();
    while begin.elapsed() < load.time {
        let (first, mut since) = (latencies.len() as u64 * batch_size, Instant::now());
        if let Some(rate) = load.rate {
            let due = begin + Duration::from_secs_f64((first * clients + number) as f64 / rate);
            if due > since {
                sleep_until(due.into()).await;
            }
            // A late timer is not the server's fault.
            since = if due > since { Instant::now() } else { due };
        }
        connection.execute(load.request, (first..first + batch_size).map(key)).await?;
        latencies.push(since.elapsed());
    }
    Ok(latencies)
}

async fn measure(cluster: &Cluster, load: Load) -> Result<Measurement> {
    // At a fixed rate, requests are not batched.
    let (clients_per_connection, batch_size) = match cluster.is_etcd || load.rate.is_some() {
        true => (load.pipeline, 1),
        false => (1, load.pipeline as u64),
    };
    let mut connections = Vec::new();
    for port in cluster.ports.iter().cycle().take(CONNECTIONS) {
        let first = Connection::open(cluster, *port, load.level).await?;
        for _ in 1..clients_per_connection {
            connections.push(match &first {
                Connection::Etcd(etcd) => Connection::Etcd(etcd.clone()),
                Connection::Orrery(_) => Connection::open(cluster, *port, load.level).await?,
            });
        }
        connections.push(first);
    }
    let (clients, mut tasks) = (connections.len() as u64, JoinSet::new());
    let (before, begin) = (cluster.cpu_us()?, Instant::now());
    for (number, connection) in (0..).zip(connections) {
        tasks.spawn(client(connection, (number, clients), batch_size, load, begin));
    }
    let mut latencies = Vec::new();
    while let Some(client_latencies) = tasks.join_next().await {
        latencies.extend(client_latencies??);
    }
    let done = (latencies.len() as u64 * batch_size) as f64;
    let (rate, cpu_us) = (done / begin.elapsed().as_secs_f64(), cluster.cpu_us()? - before);
    Ok(Measurement { rate, cpu_us: cpu_us / done, p99_ms: p99_ms(&mut latencies) })
}

/// Waits until the cluster accepts writes, which etcd does once it has a leader, and writes all keys.
async fn fill(cluster: &Cluster, keys: u64) -> Result<()> {
    let open = async || Connection::open(cluster, cluster.ports[0], "ALL").await;
    let end = Instant::now() + Duration::from_secs(60);
    while let Err(error) = async { open().await?.execute(Request::Put, 0..1).await }.await {
        if Instant::now() > end {
            return Err(format!("the cluster accepted no write within 60 s: {error}").into());
        }
        sleep(Duration::from_millis(100)).await;
    }
    let (mut tasks, part) = (JoinSet::new(), keys.div_ceil(200));
    for first in (0..keys).step_by(part as usize) {
        let mut connection = open().await?;
        tasks.spawn(async move { connection.execute(Request::Put, first..first + part).await });
    }
    tasks.join_all().await.into_iter().collect()
}

/// Measures the clusters alternately, and prints the medians. Returns the rate of the last cluster.
async fn row(clusters: &[Cluster], load: Load, pairs: u16) -> Result<f64> {
    let mut rounds = Vec::new();
    for _ in 0..pairs {
        let mut round = Vec::new();
        for cluster in clusters {
            round.push(measure(cluster, load).await?);
        }
        rounds.push(round);
    }
    let median_of = |figure: &dyn Fn(&[Measurement]) -> Option<f64>| {
        median(rounds.iter().filter_map(|round| figure(round)).collect())
    };
    let both = |figure: fn(&Measurement) -> f64| {
        (
            median_of(&|round| round.first().map(figure)),
            median_of(&|round| round.get(1).map(figure)),
        )
    };
    let (rate, cpu, p99) = (both(|m| m.rate), both(|m| m.cpu_us), both(|m| m.p99_ms));
    let ratio = median_of(&|round| Some(round[0].rate / round.get(1)?.rate));
    let request = if load.request == Request::Put { "put" } else { "get" };
    let mode = load.rate.map_or(format!("{} in flight", load.pipeline), |_| "fixed rate".into());
    let rates = format!("{:>9.0} {:>7.0} {ratio:>6.1}", rate.0, rate.1);
    let costs = format!("{:>8.1} {:>6.1} {:>8.2} {:>6.2}", cpu.0, cpu.1, p99.0, p99.1);
    print_line(&format!("{request} {:<13} {mode:<13}{rates} {costs}", load.level))?;
    Ok(median_of(&|round| round.last().map(|measured| measured.rate)))
}

/// Runs all workloads. Each measurement lasts for `time`.
pub async fn compare(pairs: u16, pipelines: &[u16], time: Duration) -> Result<()> {
    let directory = tempfile::tempdir_in(".")?;
    let mut clusters = vec![orrery_cluster(directory.path())?];
    match require("etcd", "etcd-server") {
        Ok(()) => clusters.push(etcd_cluster(directory.path())?),
        Err(error) => print_line(&format!("SKIPPED, there is nothing to compare with: {error}"))?,
    }
    let keys = if time < Duration::from_secs(1) { KEYS / 100 } else { KEYS };
    for cluster in &clusters {
        fill(cluster, keys).await?;
    }
    print_line(&format!(
        "three members on disk, {CONNECTIONS} connections, medians of {pairs} pairs"
    ))?;
    print_line(&format!("{:31}     requests per second   CPU us per op       p99 in ms", ""))?;
    print_line(&format!("{:31}   orrery    etcd  ratio   orrery   etcd   orrery   etcd", ""))?;
    for request in [Request::Put, Request::Get] {
        let base = Load { request, level: "QUORUM", pipeline: 1, rate: None, keys, time };
        let mut best: f64 = 1.0;
        for level in ["QUORUM", "LINEARIZABLE"] {
            for pipeline in pipelines.iter().copied().map(usize::from) {
                best = best.max(row(&clusters, Load { level, pipeline, ..base }, pairs).await?);
            }
        }
        // Use enough clients that no request waits for a connection.
        row(&clusters, Load { pipeline: 4, rate: Some(best / 2.0), ..base }, pairs).await?;
    }
    Ok(())
}
