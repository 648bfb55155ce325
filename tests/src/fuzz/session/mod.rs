//! Session fuzz target: two connections take turns to send pipelines, split arbitrarily, to a fresh socketless node whose
//! clock moves only between pipelines. The replies must match, byte for byte, those of a sequential model.

mod reference;
#[cfg(test)]
mod tests;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use kv::{
    core::time::{Micros, Timestamp},
    node::config::NodeConfig,
    server::SocketlessNode,
};
use redis_model::Replies;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
    runtime::Builder,
    task::yield_now,
    time::timeout,
};

use self::reference::{
    arguments::{EPOCH_MS, Setup},
    generator::{Pipeline, decode},
    model::Model,
};

/// Generous, because test machines are shared.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The time to start a node grows with its ring.
const SLOTS: u16 = 16;

/// Fuzzes client sessions. The input encodes two chunk sizes, then a sequence of steps.
pub fn session(data: &[u8]) {
    let ([short, long], steps) = data.split_first_chunk().unwrap_or((&[0, 0], &[]));
    let chunks = [1 + usize::from(*short), 1 + usize::from(*long) * 80];
    let pipelines = decode(steps, Setup::default());
    let runtime = Builder::new_current_thread().enable_time().build().expect("a runtime");
    let outcome = runtime.block_on(async { timeout(TEST_TIMEOUT, run(&pipelines, chunks)).await });
    outcome.expect("all replies arrive").expect("the connections stay open");
}

fn start_node(now_ms: Arc<AtomicI64>) -> SocketlessNode {
    // Neither a busy machine nor a step of the clock may count as a pause, after which a node closes its connections.
    let config = NodeConfig {
        request_timeout: Micros::from_millis(3_600_000),
        pause_after: Micros::from_millis(365 * 24 * 3_600_000),
        ..NodeConfig::default()
    };
    let clock =
        move || Timestamp::from_micros(now_ms.load(Ordering::SeqCst).cast_unsigned() * 1_000);
    SocketlessNode::start_with_clock(config, SLOTS, clock).expect("the node starts")
}

async fn run(pipelines: &[Pipeline], chunks: [usize; 2]) -> io::Result<()> {
    let now_ms = Arc::new(AtomicI64::new(EPOCH_MS));
    let node = start_node(now_ms.clone());
    let mut streams = [node.connect(), node.connect()];
    let mut model = Model::default();
    for (index, pipeline) in pipelines.iter().enumerate() {
        now_ms.fetch_add(pipeline.delay_ms, Ordering::SeqCst);
        model.keyspace.set_time(now_ms.load(Ordering::SeqCst), 0);
        let is_last =
            pipelines[index + 1..].iter().all(|later| later.connection != pipeline.connection);
        let replies =
            exchange(&mut streams[pipeline.connection], pipeline, chunks, is_last).await?;
        if let Err(mismatch) = model.check(pipeline, &replies) {
            let history: String = pipelines[..=index].iter().map(Pipeline::to_string).collect();
            panic!("{history}{mismatch}");
        }
    }
    Ok(())
}

/// Sends a pipeline in chunks of these lengths, and returns its replies. After its last one, a connection half-closes
/// without waiting for them.
async fn exchange(
    stream: &mut DuplexStream,
    pipeline: &Pipeline,
    chunks: [usize; 2],
    is_last: bool,
) -> io::Result<Replies> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let write = async {
        for pair in pipeline.encode().chunks(chunks[0] + chunks[1]) {
            let (first, second) = pair.split_at(chunks[0].min(pair.len()));
            for chunk in [first, second] {
                writer.write_all(chunk).await?;
                yield_now().await;
            }
        }
        if is_last { writer.shutdown().await } else { Ok(()) }
    };
    let read = async {
        let mut replies = Replies::default();
        let mut buffer = vec![0; 16 * 1024];
        while is_last || replies.complete.len() < pipeline.commands.len() {
            match reader.read(&mut buffer).await? {
                0 => break,
                length => replies.receive(&buffer[..length]),
            }
        }
        Ok(replies)
    };
    tokio::try_join!(write, read).map(|((), replies)| replies)
}
