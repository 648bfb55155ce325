//! The load: connections that each send a few commands in one piece, wait for all answers, and compare them.

use std::time::{Duration, Instant};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
};

use crate::{Protocol, common::Result};

/// How long a server may be silent.
const PATIENCE: Duration = Duration::from_secs(30);
/// Digits of a key, behind `key:`.
const DIGITS: usize = 12;

/// What clients ask for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Load {
    /// They read, and do not write.
    pub is_get: bool,
    /// Commands that a connection has under way.
    pub pipeline: usize,
    pub connections: usize,
    /// Bytes of a value.
    pub value: usize,
    pub keys: u32,
}

/// Commands in one piece, and what has to come back.
#[derive(Clone)]
struct Batch {
    bytes: Vec<u8>,
    /// Where the digits of each key are.
    keys: Vec<usize>,
    answers: Vec<u8>,
}

impl Batch {
    fn new(protocol: Protocol, load: &Load) -> Self {
        let (key, value) = (format!("key:{:0>DIGITS$}", 0), "x".repeat(load.value));
        let mut batch = Self { bytes: Vec::new(), keys: Vec::new(), answers: Vec::new() };
        for _ in 0..load.pipeline {
            let begin = batch.bytes.len();
            let answer = match (protocol, load.is_get) {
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
            batch.answers.extend(answer.as_bytes());
        }
        batch
    }

    /// Names the key of one of its commands.
    fn about(&mut self, command: usize, mut key: u32) {
        let at = self.keys[command];
        for digit in self.bytes[at..at + DIGITS].iter_mut().rev() {
            *digit = b'0' + (key % 10) as u8;
            key /= 10;
        }
    }

    /// Sends it, and waits for the answers.
    async fn ask(&self, stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Result<()> {
        stream.write_all(&self.bytes).await?;
        buffer.clear();
        while buffer.len() < self.answers.len() {
            let read = tokio::time::timeout(PATIENCE, stream.read_buf(buffer));
            if read.await.map_err(|_| "the server is silent")?? == 0 {
                return Err("the server closed the connection".into());
            }
            if !self.answers.starts_with(buffer) {
                let differs = buffer.iter().zip(&self.answers).position(|(a, b)| a != b);
                let from = differs.unwrap_or(self.answers.len()).min(buffer.len());
                let said = String::from_utf8_lossy(&buffer[from.saturating_sub(20)..]);
                let said: String = said.chars().take(200).collect();
                return Err(format!("the server answers with something else: {said:?}").into());
            }
        }
        Ok(())
    }
}

async fn connect(port: u16) -> Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Writes all keys once.
pub async fn fill(protocol: Protocol, port: u16, load: Load) -> Result<()> {
    const AT_ONCE: usize = 100;
    let mut batch = Batch::new(protocol, &Load { is_get: false, pipeline: AT_ONCE, ..load });
    let (mut stream, mut buffer) = (connect(port).await?, Vec::new());
    for first in (0..load.keys).step_by(AT_ONCE) {
        for command in 0..AT_ONCE {
            batch.about(command, (first + command as u32).min(load.keys - 1));
        }
        batch.ask(&mut stream, &mut buffer).await?;
    }
    Ok(())
}

/// Connections that are spread over the ports, as many as a load has.
pub async fn connect_all(ports: &[u16], load: Load) -> Result<Vec<TcpStream>> {
    let mut streams = Vec::new();
    for port in ports.iter().cycle().take(load.connections) {
        streams.push(connect(*port).await?);
    }
    Ok(streams)
}

/// Asks for so long: how many commands were answered, and how long each batch took.
pub async fn run(
    protocol: Protocol,
    streams: Vec<TcpStream>,
    load: Load,
    time: Duration,
) -> Result<(u64, Vec<Duration>)> {
    let batch = Batch::new(protocol, &load);
    let (end, mut tasks) = (Instant::now() + time, JoinSet::new());
    for (seed, mut stream) in (0..).zip(streams) {
        let mut batch = batch.clone();
        tasks.spawn(async move {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let (mut took, mut buffer) = (Vec::new(), Vec::with_capacity(batch.answers.len()));
            while Instant::now() < end {
                for command in 0..load.pipeline {
                    batch.about(command, random.random_range(0..load.keys));
                }
                let begin = Instant::now();
                batch.ask(&mut stream, &mut buffer).await?;
                took.push(begin.elapsed());
            }
            Result::Ok(took)
        });
    }
    let mut all = Vec::new();
    while let Some(took) = tasks.join_next().await {
        all.extend(took??);
    }
    Ok((all.len() as u64 * load.pipeline as u64, all))
}
