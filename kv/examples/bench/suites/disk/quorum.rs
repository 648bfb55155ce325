//! Three nodes against three etcd members. Both acknowledge a write once it is durable on a majority.
//!
//! Both get the same load, over connections spread across the members: RESP for Orrery, and gRPC for etcd. With several
//! requests in flight, Orrery gets the next batch after all replies, and etcd gets a new request after any reply, which
//! favors etcd. etcd's reads are linearizable, its default.
//!
//! Latency is measured at a fixed rate, half of etcd's best. If a connection is still waiting when its next request is
//! due, that wait counts too (Tene, "How NOT to Measure Latency", on coordinated omission).

use std::time::{Duration, Instant};

use tokio::{net::TcpStream, task::JoinSet, time::sleep_until};

use super::VALUE;
use crate::support::{
    Measurement, Result, Server, binary, etcd,
    load::{self, Batch, connect, drive},
    median, print_line, require_or_skip,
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

/// Three Orrery nodes or etcd members.
struct Cluster {
    server: Server,
    is_etcd: bool,
}

/// A connection to an Orrery node or an etcd member.
enum Connection {
    Orrery(TcpStream),
    Etcd(etcd::Connection),
}

impl Connection {
    async fn open(cluster: &Cluster, port: u16, level: &str) -> Result<Self> {
        if cluster.is_etcd {
            return Ok(Self::Etcd(etcd::Connection::open(port).await?));
        }

        let mut stream = connect(port).await?;
        let mut batch = Batch::default();
        batch.push(&["CONSISTENCY", "READ", level, "WRITE", level], "+OK\r\n");
        batch.exchange(&mut stream).await?;
        Ok(Self::Orrery(stream))
    }

    /// Sends one request per key, and waits for the replies. All keys have the same value.
    async fn execute(&mut self, request: Request, keys: impl Iterator<Item = u64>) -> Result<()> {
        let mut batch = Batch::default();
        let value = "0".repeat(VALUE);
        let found = format!("${VALUE}\r\n{value}\r\n");
        for key in keys.map(load::key) {
            match (&mut *self, request) {
                (Self::Etcd(etcd), Request::Put) => etcd.put(&key, &value).await?,
                (Self::Etcd(etcd), Request::Get) => etcd.get(&key, &value).await?,
                (Self::Orrery(_), Request::Put) => {
                    _ = batch.push(&["SET", &key, &value], "+OK\r\n")
                }
                (Self::Orrery(_), Request::Get) => _ = batch.push(&["GET", &key], &found),
            }
        }

        match self {
            Self::Orrery(stream) => batch.exchange(stream).await.map(drop),
            Self::Etcd(_) => Ok(()),
        }
    }
}

/// Runs client `number` of `clients` on its own keys. Returns the latency of each batch.
async fn client(
    mut connection: Connection,
    number: u64,
    clients: u64,
    batch_size: u64,
    load: Load,
    begin: Instant,
) -> Result<Vec<Duration>> {
    let keys_per_client = (load.keys / clients).max(1);
    let key = |index: u64| (number * keys_per_client + index % keys_per_client) % load.keys;

    let mut latencies = Vec::new();
    while begin.elapsed() < load.time {
        let first = latencies.len() as u64 * batch_size;
        let mut since = Instant::now();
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
    let (clients_per_connection, batch_size) = if cluster.is_etcd || load.rate.is_some() {
        (load.pipeline, 1)
    } else {
        (1, load.pipeline as u64)
    };

    let mut connections = Vec::new();
    for port in cluster.server.ports.iter().cycle().take(CONNECTIONS) {
        let first = Connection::open(cluster, *port, load.level).await?;
        for _ in 1..clients_per_connection {
            connections.push(match &first {
                Connection::Etcd(etcd) => Connection::Etcd(etcd.clone()),
                Connection::Orrery(_) => Connection::open(cluster, *port, load.level).await?,
            });
        }
        connections.push(first);
    }

    let clients = connections.len() as u64;
    let begin = Instant::now();
    let start = |(number, connection)| client(connection, number, clients, batch_size, load, begin);
    drive(&cluster.server, batch_size, (0..).zip(connections).map(start)).await
}

/// Writes all keys.
async fn fill(cluster: &Cluster, keys: u64) -> Result<()> {
    let mut tasks = JoinSet::new();
    let part = keys.div_ceil(200);
    for first in (0..keys).step_by(part as usize) {
        let mut connection = Connection::open(cluster, cluster.server.port(), "ALL").await?;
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
    let (rate, etcd_rate) = both(|measured| measured.rate);
    let (cpu, etcd_cpu) = both(|measured| measured.cpu_us);
    let (p99, etcd_p99) = both(|measured| measured.p99_ms);
    let ratio = median_of(&|round| Some(round[0].rate / round.get(1)?.rate));

    let request = if load.request == Request::Put { "put" } else { "get" };
    let mode = load.rate.map_or(format!("{} in flight", load.pipeline), |_| "fixed rate".into());
    let rates = format!("{rate:>9.0} {etcd_rate:>7.0} {ratio:>6.1}");
    let costs = format!("{cpu:>8.1} {etcd_cpu:>6.1} {p99:>8.2} {etcd_p99:>6.2}");
    print_line(&format!("{request} {:<13} {mode:<13}{rates} {costs}", load.level))?;
    Ok(median_of(&|round| round.last().map(|measured| measured.rate)))
}

/// Runs all workloads. Each measurement lasts for `time`.
pub async fn compare(pairs: u16, pipelines: &[u16], time: Duration) -> Result<()> {
    let directory = tempfile::tempdir_in(".")?;
    let server = Server::orrery(&binary()?, 3, Some(directory.path()), &[])?;
    let mut clusters = vec![Cluster { server, is_etcd: false }];
    if require_or_skip("etcd", "apt install etcd-server")? {
        let server = Server::etcd(directory.path())?;
        etcd::wait_for_leader(server.port()).await?;
        clusters.push(Cluster { server, is_etcd: true });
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
