//! Three nodes beside the three members of etcd. Each write is on the disks of a majority when it is answered.
//!
//! Both get the same load: connections that are spread over the members, with RESP to us and gRPC to etcd. If a connection
//! has several requests under way, it sends us the next ones when all are answered. To etcd it sends a new one as soon as
//! any is answered, which is the better for etcd. Its reads are linearizable, as by default.
//!
//! Latency is measured at a fixed rate: half of the best that etcd reached. If a connection is still waiting when its next
//! request is due, that wait counts too (Tene, "How NOT to Measure Latency", on coordinated omission).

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

use crate::{
    VALUE,
    common::{Process, Result, cpu_us, free_ports, median, needs, until_it_serves},
    grpc, ours, tell,
};

/// Connections of a load.
const CONNECTIONS: usize = 48;
/// Keys of a load. All of them are written before any is read.
const KEYS: u64 = 100_000;

/// What is asked.
#[derive(Clone, Copy, PartialEq)]
enum Request {
    Put,
    Get,
}

/// What all connections do.
#[derive(Clone, Copy)]
struct Load {
    request: Request,
    /// Our consistency level. etcd has one only.
    level: &'static str,
    /// Requests that each connection has under way.
    pipeline: usize,
    /// Requests a second of all connections together. None: as many as are answered.
    rate: Option<f64>,
    keys: u64,
    time: Duration,
}

/// Requests a second, the CPU time of all members for each, and the latency that 99 % of them keep.
#[derive(Clone, Copy)]
struct Measured {
    rate: f64,
    cpu_us: f64,
    p99_ms: f64,
}

/// Three processes of a cluster, and where clients reach them.
struct Cluster {
    members: Vec<Process>,
    ports: [u16; 3],
    is_etcd: bool,
}

impl Cluster {
    fn cpu_us(&self) -> Result<f64> {
        self.members.iter().map(cpu_us).sum()
    }
}

fn our_cluster(folder: &Path) -> Result<Cluster> {
    let (ports, peers) = (free_ports::<3>()?, free_ports::<3>()?);
    let all = peers.map(|port| format!("127.0.0.1:{port}")).join(",");
    let mut members = Vec::new();
    for (client, peer) in ports.into_iter().zip(peers) {
        let mut command = ours([client, peer], &folder.join(client.to_string()), "always")?;
        command.args(["--initial-cluster", &all, "--replication", "3"]);
        members.push(Process::start("orrery", &mut command)?);
    }
    ports.iter().try_for_each(|port| until_it_serves("orrery", *port))?;
    Ok(Cluster { members, ports, is_etcd: false })
}

fn etcd_cluster(folder: &Path) -> Result<Cluster> {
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
        members.push(Process::start("etcd", command.arg(folder.join(format!("m{peer}"))))?);
    }
    Ok(Cluster { members, ports, is_etcd: true })
}

/// A connection to a member, of either kind.
enum Connection {
    Ours(TcpStream),
    Etcd(grpc::Connection),
}

impl Connection {
    async fn open(cluster: &Cluster, port: u16, level: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        if cluster.is_etcd {
            return Ok(Self::Etcd(grpc::Connection::new(stream, port).await?));
        }
        let mut out = Vec::new();
        kv::resp::codec::reply::command(&mut out, &["CONSISTENCY", "READ", level, "WRITE", level]);
        exchange(&mut stream, &out, b"+OK\r\n").await?;
        Ok(Self::Ours(stream))
    }

    /// Asks about all of these keys, and waits for the answers. All keys have one value.
    async fn ask(&mut self, request: Request, keys: impl Iterator<Item = u64>) -> Result<()> {
        let (mut out, mut wanted) = (Vec::new(), Vec::new());
        let value = "0".repeat(VALUE);
        for key in keys.map(|number| format!("key:{number:012}")) {
            match (&mut *self, request) {
                (Self::Etcd(etcd), Request::Put) => etcd.put(&key, &value).await?,
                (Self::Etcd(etcd), Request::Get) => etcd.get(&key, &value).await?,
                (Self::Ours(_), Request::Put) => {
                    kv::resp::codec::reply::command(&mut out, &["SET", &key, &value]);
                    kv::resp::codec::reply::simple(&mut wanted, "OK");
                }
                (Self::Ours(_), Request::Get) => {
                    kv::resp::codec::reply::command(&mut out, &["GET", &key]);
                    kv::resp::codec::reply::bulk(&mut wanted, value.as_bytes());
                }
            }
        }
        match self {
            Self::Ours(stream) => exchange(stream, &out, &wanted).await,
            Self::Etcd(_) => Ok(()),
        }
    }
}

/// Sends commands, and compares what comes back.
async fn exchange(stream: &mut TcpStream, commands: &[u8], wanted: &[u8]) -> Result<()> {
    stream.write_all(commands).await?;
    let mut answers = Vec::with_capacity(wanted.len());
    while answers.len() < wanted.len() && wanted.starts_with(&answers) {
        if stream.read_buf(&mut answers).await? == 0 {
            return Err("the connection was closed".into());
        }
    }
    match answers == wanted {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&answers).into_owned().into()),
    }
}

/// One of so many clients, each with keys of its own. Returns the latency of each of its batches.
async fn client(
    mut connection: Connection,
    (number, clients): (u64, u64),
    at_once: u64,
    load: Load,
    begin: Instant,
) -> Result<Vec<Duration>> {
    let own = (load.keys / clients).max(1);
    let key = |turn: u64| (number * own + turn % own) % load.keys;
    let mut latencies = Vec::new();
    while begin.elapsed() < load.time {
        let (first, mut since) = (latencies.len() as u64 * at_once, Instant::now());
        if let Some(rate) = load.rate {
            let due = begin + Duration::from_secs_f64((first * clients + number) as f64 / rate);
            if due > since {
                sleep_until(due.into()).await;
            }
            // A timer that fires late is no fault of the server.
            since = if due > since { Instant::now() } else { due };
        }
        connection.ask(load.request, (first..first + at_once).map(key)).await?;
        latencies.push(since.elapsed());
    }
    Ok(latencies)
}

async fn measure(cluster: &Cluster, load: Load) -> Result<Measured> {
    // At a fixed rate each request goes alone.
    let (clients_of_each, at_once) = match cluster.is_etcd || load.rate.is_some() {
        true => (load.pipeline, 1),
        false => (1, load.pipeline as u64),
    };
    let mut connections = Vec::new();
    for port in cluster.ports.iter().cycle().take(CONNECTIONS) {
        let first = Connection::open(cluster, *port, load.level).await?;
        for _ in 1..clients_of_each {
            connections.push(match &first {
                Connection::Etcd(etcd) => Connection::Etcd(etcd.clone()),
                Connection::Ours(_) => Connection::open(cluster, *port, load.level).await?,
            });
        }
        connections.push(first);
    }
    let (clients, mut tasks) = (connections.len() as u64, JoinSet::new());
    let (before, begin) = (cluster.cpu_us()?, Instant::now());
    for (number, connection) in (0..).zip(connections) {
        tasks.spawn(client(connection, (number, clients), at_once, load, begin));
    }
    let mut latencies = Vec::new();
    while let Some(of_one) = tasks.join_next().await {
        latencies.extend(of_one??);
    }
    let done = (latencies.len() as u64 * at_once) as f64;
    let (rate, cpu_us) = (done / begin.elapsed().as_secs_f64(), cluster.cpu_us()? - before);
    latencies.sort_unstable();
    let p99 = latencies.get(latencies.len() * 99 / 100).copied().unwrap_or_default();
    Ok(Measured { rate, cpu_us: cpu_us / done, p99_ms: p99.as_secs_f64() * 1e3 })
}

/// Waits until the cluster takes writes, and writes all keys. etcd takes them once it has a leader.
async fn fill(cluster: &Cluster, keys: u64) -> Result<()> {
    let open = async || Connection::open(cluster, cluster.ports[0], "ALL").await;
    let end = Instant::now() + Duration::from_secs(60);
    while let Err(why) = async { open().await?.ask(Request::Put, 0..1).await }.await {
        if Instant::now() > end {
            return Err(format!("a cluster takes no write within 60 s: {why}").into());
        }
        sleep(Duration::from_millis(100)).await;
    }
    let (mut tasks, part) = (JoinSet::new(), keys.div_ceil(200));
    for first in (0..keys).step_by(part as usize) {
        let mut connection = open().await?;
        tasks.spawn(async move { connection.ask(Request::Put, first..first + part).await });
    }
    tasks.join_all().await.into_iter().collect()
}

/// Measures both in turn, and prints the medians. Returns the rate of the last one.
async fn row(clusters: &[Cluster], load: Load, pairs: u16) -> Result<f64> {
    let mut rounds = Vec::new();
    for _ in 0..pairs {
        let mut round = Vec::new();
        for cluster in clusters {
            round.push(measure(cluster, load).await?);
        }
        rounds.push(round);
    }
    let of = |figure: &dyn Fn(&[Measured]) -> Option<f64>| {
        median(rounds.iter().filter_map(|round| figure(round)).collect())
    };
    let both = |figure: fn(&Measured) -> f64| {
        (of(&|round| round.first().map(figure)), of(&|round| round.get(1).map(figure)))
    };
    let (rate, cpu, p99) = (both(|m| m.rate), both(|m| m.cpu_us), both(|m| m.p99_ms));
    let ratio = of(&|round| Some(round[0].rate / round.get(1)?.rate));
    let request = if load.request == Request::Put { "put" } else { "get" };
    let how = load.rate.map_or(format!("{} under way", load.pipeline), |_| "fixed rate".into());
    let rates = format!("{:>9.0} {:>7.0} {ratio:>6.1}", rate.0, rate.1);
    let costs = format!("{:>8.1} {:>6.1} {:>8.2} {:>6.2}", cpu.0, cpu.1, p99.0, p99.1);
    tell(&format!("{request} {:<13} {how:<13}{rates} {costs}", load.level))?;
    Ok(of(&|round| round.last().map(|measured| measured.rate)))
}

/// Measures all loads, each for so long at a time.
pub async fn compare(pairs: u16, pipelines: &[u16], time: Duration) -> Result<()> {
    let folder = tempfile::tempdir_in(".")?;
    let mut clusters = vec![our_cluster(folder.path())?];
    match needs("etcd", "etcd-server") {
        Ok(()) => clusters.push(etcd_cluster(folder.path())?),
        Err(why) => tell(&format!("SKIPPED, there is nothing to compare with: {why}"))?,
    }
    let keys = if time < Duration::from_secs(1) { KEYS / 100 } else { KEYS };
    for cluster in &clusters {
        fill(cluster, keys).await?;
    }
    tell(&format!("three members on disk, {CONNECTIONS} connections, medians of {pairs} pairs"))?;
    tell(&format!("{:31}     requests per second  CPU us of each       p99 in ms", ""))?;
    tell(&format!("{:31}   orrery    etcd  ratio   orrery   etcd   orrery   etcd", ""))?;
    for request in [Request::Put, Request::Get] {
        let usual = Load { request, level: "QUORUM", pipeline: 1, rate: None, keys, time };
        let mut best: f64 = 1.0;
        for level in ["QUORUM", "LINEARIZABLE"] {
            for pipeline in pipelines.iter().copied().map(usize::from) {
                best = best.max(row(&clusters, Load { level, pipeline, ..usual }, pairs).await?);
            }
        }
        // Enough clients that none falls behind for want of a connection.
        row(&clusters, Load { pipeline: 4, rate: Some(best / 2.0), ..usual }, pairs).await?;
    }
    Ok(())
}
