//! Concurrent clients on one thread, for workloads that redis-benchmark cannot send.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    runtime::Builder,
    task::JoinSet,
    time::timeout,
};

use super::{Measurement, Result, Server, TIMEOUT, p99_ms};

/// Runs a future on this thread.
pub fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    Builder::new_current_thread().enable_all().build()?.block_on(future)
}

pub async fn connect(port: u16) -> Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns redis-benchmark's key with this number.
pub fn key(number: u64) -> String {
    format!("key:{number:012}")
}

/// Encoded commands, and the bytes that their replies must begin with.
#[derive(Default)]
pub struct Batch {
    commands: Vec<u8>,
    expected: Vec<u8>,
}

impl Batch {
    /// Adds a command. The reply of the last one may stop short of the end of its last line.
    pub fn push(&mut self, command: &[&str], reply: &str) -> &mut Self {
        kv::resp::codec::reply::command(&mut self.commands, command);
        self.expected.extend(reply.as_bytes());
        self
    }

    /// Sends the commands, checks the replies, and empties the batch. Returns the rest of the last line.
    pub async fn exchange(&mut self, stream: &mut TcpStream) -> Result<String> {
        stream.write_all(&self.commands).await?;

        // Read whole lines until the expected bytes are complete, or the replies differ from them.
        let mut replies = Vec::with_capacity(self.expected.len() + 32);
        while !replies.ends_with(b"\n")
            || (replies.len() < self.expected.len() && self.expected.starts_with(&replies))
        {
            if stream.read_buf(&mut replies).await? == 0 {
                return Err("the connection was closed".into());
            }
        }

        let Some(rest) = replies.strip_prefix(&*self.expected) else {
            return Err(format!("unexpected reply: {:?}", String::from_utf8_lossy(&replies)).into());
        };
        self.commands.clear();
        self.expected.clear();
        Ok(str::from_utf8(rest)?.trim_end().into())
    }
}

/// Runs clients until all have finished. Each returns the latencies of its batches, which have `batch_size` operations.
pub async fn drive(
    server: &Server,
    batch_size: u64,
    clients: impl Iterator<Item = impl Future<Output = Result<Vec<Duration>>> + Send + 'static>,
) -> Result<Measurement> {
    let before = server.cpu_us()?;
    let begin = Instant::now();

    let mut tasks = JoinSet::from_iter(clients);
    let mut latencies = Vec::new();
    while let Some(finished) =
        timeout(TIMEOUT, tasks.join_next()).await.map_err(|_| "timed out waiting for a client")?
    {
        latencies.extend(finished??);
    }

    let done = (latencies.len() as u64 * batch_size) as f64;
    let rate = done / begin.elapsed().as_secs_f64();
    let cpu_us = server.cpu_us()? - before;
    Ok(Measurement { rate, cpu_us: cpu_us / done, p99_ms: p99_ms(&mut latencies) })
}

/// Sends `operations` to the server's first port, in batches of `batch_size`. `encode` fills the batch with this number.
pub fn pipelines(
    server: &Server,
    connections: usize,
    operations: u32,
    batch_size: u64,
    encode: impl Fn(&mut Batch, u64) + Clone + Send + 'static,
) -> Result<Measurement> {
    let batches = u64::from(operations) / batch_size;
    let next = Arc::new(AtomicU64::new(0));

    let client = |mut stream| {
        let next = next.clone();
        let encode = encode.clone();
        async move {
            let mut batch = Batch::default();
            let mut latencies = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= batches {
                    return Ok(latencies);
                }

                encode(&mut batch, number);
                let sent = Instant::now();
                batch.exchange(&mut stream).await?;
                latencies.push(sent.elapsed());
            }
        }
    };

    block_on(async {
        let mut streams = Vec::new();
        for _ in 0..connections {
            streams.push(connect(server.port()).await?);
        }
        drive(server, batch_size, streams.into_iter().map(client)).await
    })
}
