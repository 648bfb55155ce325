//! Counters on three nodes and on three etcd members, all on disk. Only successful increments count.
//!
//! A client swaps the value that it expects for the next one. A failed swap returns the current value, so each attempt is
//! one request on both sides: `SET … IFEQ … GET` for Orrery, and a transaction for etcd. etcd has no increment, so INCR is
//! compared with the same loop.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::net::TcpStream;

use crate::{
    suites::pairs,
    support::{
        Measurement, Result, Server, etcd,
        load::{self, Batch, block_on, connect, drive},
    },
};

/// The first value of each counter. All later ones have as many digits, and begin with the same one.
const ZERO: u64 = 1_000_000_000;
const HOT_KEY: &str = "hot";

/// A connection, and how it increments.
enum Connection {
    Swap(TcpStream),
    Increment(TcpStream),
    Etcd(etcd::Connection),
}

#[derive(Clone, Copy)]
enum Method {
    Swap,
    Increment,
    Etcd,
}

impl Connection {
    async fn open(method: Method, port: u16) -> Result<Self> {
        Ok(match method {
            Method::Swap => Self::Swap(connect(port).await?),
            Method::Increment => Self::Increment(connect(port).await?),
            Method::Etcd => Self::Etcd(etcd::Connection::open(port).await?),
        })
    }

    async fn reset(&mut self, key: &str) -> Result<()> {
        let zero = ZERO.to_string();
        match self {
            Self::Swap(stream) | Self::Increment(stream) => {
                let mut batch = Batch::default();
                batch.push(&["SET", key, &zero], "+OK\r\n").exchange(stream).await.map(drop)
            }
            Self::Etcd(etcd) => etcd.put(key, &zero).await,
        }
    }

    /// Tries to increment a counter. Returns whether it did, and the counter's value afterwards.
    async fn attempt(&mut self, key: &str, expected: u64) -> Result<(bool, u64)> {
        let old = expected.to_string();
        let new = (expected + 1).to_string();
        let mut batch = Batch::default();

        let found = match self {
            Self::Increment(stream) => {
                let value = batch.push(&["INCR", key], ":").exchange(stream).await?.parse()?;
                return Ok((true, value));
            }
            Self::Swap(stream) => {
                // The expected reply includes the value's first digit, so the rest is the distance from `ZERO`.
                batch.push(&["SET", key, &new, "IFEQ", &old, "GET"], "$10\r\n1");
                ZERO + batch.exchange(stream).await?.parse::<u64>()?
            }
            Self::Etcd(etcd) => etcd.swap(key, &old, &new).await?.parse()?,
        };

        Ok(if found == expected { (true, found + 1) } else { (false, found) })
    }
}

/// Counters that the clients take in turn. The turn determines the value, so a swap fails only if it overtakes the last lap.
#[derive(Clone)]
struct Spread {
    keys: u64,
    turns: Arc<AtomicU64>,
}

impl Spread {
    /// Returns the next key, and its value.
    fn next(&self) -> (String, u64) {
        let turn = self.turns.fetch_add(1, Ordering::Relaxed);
        (load::key(turn % self.keys), ZERO + turn / self.keys)
    }
}

/// Increments the spread counters, or else the hot one, until `end`. Returns the latency of each increment.
async fn client(
    mut connection: Connection,
    spread: Option<Spread>,
    end: Instant,
) -> Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    let mut key = HOT_KEY.to_string();
    let mut value = ZERO;

    while Instant::now() < end {
        if let Some(spread) = &spread {
            (key, value) = spread.next();
        }

        let begin = Instant::now();
        let mut is_done = false;
        // A turn must be completed, or later turns would expect the wrong value.
        while !is_done && (spread.is_some() || Instant::now() < end) {
            (is_done, value) = connection.attempt(&key, value).await?;
        }
        latencies.extend(is_done.then(|| begin.elapsed()));
    }
    Ok(latencies)
}

/// Opens connections, round-robin across the members.
async fn open_all(server: &Server, method: Method, count: usize) -> Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for port in server.ports.iter().cycle().take(count) {
        connections.push(Connection::open(method, *port).await?);
    }
    Ok(connections)
}

async fn create_counters(server: &Server, method: Method, keys: u64) -> Result<()> {
    const WRITERS: usize = 200;
    let writers = (0..).zip(open_all(server, method, WRITERS).await?);
    let write = |(first, mut connection): (u64, Connection)| async move {
        for number in (first..keys).step_by(WRITERS) {
            connection.reset(&load::key(number)).await?;
        }
        Ok(Vec::new())
    };
    drive(server, 1, writers.map(write)).await.map(drop)
}

async fn measure(
    server: &Server,
    mut connections: Vec<Connection>,
    spread: Option<&Spread>,
    time: Duration,
) -> Result<Measurement> {
    connections[0].reset(HOT_KEY).await?;
    let end = Instant::now() + time;
    drive(server, 1, connections.into_iter().map(|it| client(it, spread.cloned(), end))).await
}

/// Compares Orrery, the first server, with etcd.
pub fn compare(pairs: &pairs::Options, servers: &[Server; 2], clients: usize) -> Result<()> {
    let keys = u64::from(pairs.keys()) / 2;
    let time = pairs.time(Duration::from_millis(1_500));

    block_on(etcd::wait_for_leader(servers[1].port()))?;
    block_on(create_counters(&servers[0], Method::Swap, keys))?;
    block_on(create_counters(&servers[1], Method::Etcd, keys))?;
    let spreads = [(); 2].map(|()| Spread { keys, turns: Arc::default() });

    pairs.print_heading(&format!("successful increments, 3 members on disk, {clients} clients"))?;
    for (workload, is_spread) in [(&*format!("{keys} keys"), true), ("one key", false)] {
        for (name, method) in
            [("SET IFEQ / etcd", Method::Swap), ("INCR / etcd", Method::Increment)]
        {
            pairs.compare(name, workload, |side| {
                let server = &servers[side];
                let spread = is_spread.then_some(&spreads[side]);
                block_on(async {
                    let connections =
                        open_all(server, [method, Method::Etcd][side], clients).await?;
                    measure(server, connections, spread, time).await
                })
            })?;
        }
    }
    Ok(())
}
