//! The load generator. Each connection sends a batch of commands, waits for all replies, and checks them.

use std::time::{Duration, Instant};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
};

use super::Protocol;
use crate::support::{Result, load::connect};

/// Maximum wait for a reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Digits in a key, after `key:`.
const DIGITS: usize = 12;

/// A workload.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Load {
    /// GET if true, otherwise SET.
    pub is_get: bool,
    /// Commands in flight per connection.
    pub pipeline: usize,
    pub connections: usize,
    /// Value size in bytes.
    pub value: usize,
    pub keys: u32,
}

/// Encoded commands, and the replies expected for them.
#[derive(Clone)]
struct Batch {
    bytes: Vec<u8>,
    /// Offset of each key's digits in `bytes`.
    keys: Vec<usize>,
    replies: Vec<u8>,
}

impl Batch {
    fn new(protocol: Protocol, load: &Load) -> Self {
        let key = format!("key:{:0>DIGITS$}", 0);
        let value = "x".repeat(load.value);
        let mut batch = Self { bytes: Vec::new(), keys: Vec::new(), replies: Vec::new() };

        for _ in 0..load.pipeline {
            let begin = batch.bytes.len();
            let reply = match (protocol, load.is_get) {
                (Protocol::Redis, false) => {
                    kv::resp::codec::reply::command(&mut batch.bytes, &["SET", &key, &value]);
                    "+OK\r\n".to_string()
                }
                (Protocol::Redis, true) => {
                    kv::resp::codec::reply::command(&mut batch.bytes, &["GET", &key]);
                    format!("${}\r\n{value}\r\n", load.value)
                }
                (Protocol::Memcached, false) => {
                    let set = format!("ms {key} {}\r\n{value}\r\n", load.value);
                    batch.bytes.extend(set.as_bytes());
                    "HD\r\n".to_string()
                }
                (Protocol::Memcached, true) => {
                    batch.bytes.extend(format!("mg {key} v\r\n").as_bytes());
                    format!("VA {}\r\n{value}\r\n", load.value)
                }
            };

            let command = &batch.bytes[begin..];
            let at = command.windows(4).position(|part| part == b"key:").unwrap_or_default();
            batch.keys.push(begin + at + 4);
            batch.replies.extend(reply.as_bytes());
        }
        batch
    }

    /// Sets the key of one command in place.
    fn set_key(&mut self, command: usize, mut key: u32) {
        let at = self.keys[command];
        for digit in self.bytes[at..at + DIGITS].iter_mut().rev() {
            *digit = b'0' + (key % 10) as u8;
            key /= 10;
        }
    }

    /// Sends the batch, and checks the replies.
    async fn request(&self, stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Result<()> {
        stream.write_all(&self.bytes).await?;

        buffer.clear();
        while buffer.len() < self.replies.len() {
            let read = tokio::time::timeout(REPLY_TIMEOUT, stream.read_buf(buffer));
            if read.await.map_err(|_| "timed out waiting for a reply")?? == 0 {
                return Err("the server closed the connection".into());
            }
            if !self.replies.starts_with(buffer) {
                let differs = buffer.iter().zip(&self.replies).position(|(a, b)| a != b);
                let from = differs.unwrap_or(self.replies.len()).min(buffer.len());
                let excerpt = String::from_utf8_lossy(&buffer[from.saturating_sub(20)..]);
                let excerpt: String = excerpt.chars().take(200).collect();
                return Err(format!("unexpected reply: {excerpt:?}").into());
            }
        }
        Ok(())
    }
}

/// Writes all keys once.
pub async fn fill(protocol: Protocol, port: u16, load: Load) -> Result<()> {
    const BATCH: usize = 100;
    let mut batch = Batch::new(protocol, &Load { is_get: false, pipeline: BATCH, ..load });
    let mut stream = connect(port).await?;
    let mut buffer = Vec::new();
    for first in (0..load.keys).step_by(BATCH) {
        for command in 0..BATCH {
            batch.set_key(command, (first + command as u32).min(load.keys - 1));
        }
        batch.request(&mut stream, &mut buffer).await?;
    }
    Ok(())
}

/// Opens the workload's connections, round-robin across the ports.
pub async fn connect_all(ports: &[u16], load: Load) -> Result<Vec<TcpStream>> {
    let mut streams = Vec::new();
    for port in ports.iter().cycle().take(load.connections) {
        streams.push(connect(*port).await?);
    }
    Ok(streams)
}

/// Runs the workload for `time`. Returns the number of completed commands, and the latency of each batch.
pub async fn run(
    protocol: Protocol,
    streams: Vec<TcpStream>,
    load: Load,
    time: Duration,
) -> Result<(u64, Vec<Duration>)> {
    let batch = Batch::new(protocol, &load);
    let end = Instant::now() + time;

    let mut tasks = JoinSet::new();
    for (seed, mut stream) in (0..).zip(streams) {
        let mut batch = batch.clone();
        tasks.spawn(async move {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let mut latencies = Vec::new();
            let mut buffer = Vec::with_capacity(batch.replies.len());
            while Instant::now() < end {
                for command in 0..load.pipeline {
                    batch.set_key(command, random.random_range(0..load.keys));
                }
                let begin = Instant::now();
                batch.request(&mut stream, &mut buffer).await?;
                latencies.push(begin.elapsed());
            }
            Result::Ok(latencies)
        });
    }

    let mut all = Vec::new();
    while let Some(latencies) = tasks.join_next().await {
        all.extend(latencies??);
    }
    Ok((all.len() as u64 * load.pipeline as u64, all))
}
