//! The client that writes throughout a runbook, and remembers which writes were acknowledged.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use kv::node::config::NodeConfig;
use madsim::time::sleep;

use crate::servers::{
    client::{Connection, reply_parser::Reply},
    cluster::{Cluster, Server},
    recorder::Recorder,
};

/// The key that every turn of the client increments.
pub(super) const COUNTER: &str = "counter";
const INTERVAL: Duration = Duration::from_millis(150);
const TIMEOUT: Duration = Duration::from_millis(500);
/// The number of keys, which is small so that they take little memory beside the data that fills the cluster.
const MAX_KEYS: usize = 100;

/// Sends commands on a new connection. Spaces separate their words, and `~` stands for a space within one.
pub(super) async fn pipeline(
    recorder: &Arc<Recorder>,
    node: u32,
    commands: &[impl AsRef<str>],
    timeout: Duration,
) -> Option<Vec<Reply>> {
    let split: Vec<Vec<String>> = commands.iter().map(|line| split_words(line.as_ref())).collect();
    let borrowed: Vec<Vec<&str>> =
        split.iter().map(|words| words.iter().map(String::as_str).collect()).collect();

    let scratch = recorder.scratch();
    let mut connection = Connection::open(Server::on(node), &scratch, timeout).await?;
    connection.pipeline(&borrowed).await
}

fn split_words(line: &str) -> Vec<String> {
    line.split(' ').map(|word| word.replace('~', " ")).collect()
}

/// Returns a reply as one line.
pub(super) fn text(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Bulk(text) | Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Null(_) => "nil".into(),
        Reply::Array(items) => Vec::from_iter(items.iter().map(text)).join(" "),
    }
}

/// Returns one of a pipeline's replies as a line, which is empty if the reply is missing.
pub(super) fn text_at(replies: &[Reply], index: usize) -> String {
    replies.get(index).map(text).unwrap_or_default()
}

/// The client's writes so far.
#[derive(Clone, Default)]
pub(super) struct Writes {
    /// The key of each acknowledged SET, with repetitions.
    pub keys: Vec<String>,
    /// The number of increments sent.
    pub increments: i64,
    /// The replies to increments, in order.
    pub counts: Vec<i64>,
}

/// The client, with the facts about the configuration that the checks of its writes need.
pub(super) struct Load {
    /// Twice the request timeout, plus the clock drift.
    pub write_lifetime: Duration,
    /// Whether the grace period allows conditional commands.
    pub has_conditional_writes: bool,
    writes: Mutex<Writes>,
}

impl Load {
    pub fn new(config: &NodeConfig) -> Self {
        let write_lifetime =
            2 * config.request_timeout.duration() + config.max_clock_drift.duration();

        // Conditional writes need a GC grace period that is either zero or long enough.
        let grace = config.gc_grace.duration();
        let has_conditional_writes =
            grace.is_zero() || grace >= Duration::from_secs(60).max(4 * write_lifetime);
        Self { write_lifetime, has_conditional_writes, writes: Mutex::default() }
    }

    pub fn writes(&self) -> MutexGuard<'_, Writes> {
        self.writes.lock().expect("the lock is not poisoned")
    }

    /// Writes through the nodes in turn, for as long as there are any.
    pub async fn run(self: Arc<Self>, cluster: Arc<Cluster>, recorder: Arc<Recorder>) {
        for turn in 0.. {
            sleep(INTERVAL).await;
            let nodes = cluster.nodes();
            if nodes.is_empty() {
                return;
            }
            let node = nodes[turn % nodes.len()];

            let key = format!("w{}", turn % MAX_KEYS);
            let commands = [
                "CONSISTENCY WRITE QUORUM".into(),
                format!("SET {key} 1"),
                format!("INCR {COUNTER}"),
            ];
            self.writes().increments += 1;
            let replies = pipeline(&recorder, node, &commands, TIMEOUT).await.unwrap_or_default();

            // The SET counts only if both it and the change of level have replied OK.
            if let [Reply::Simple(_), Reply::Simple(_), _] = replies[..] {
                self.writes().keys.push(key);
            }
            if let [_, _, Reply::Integer(count)] = replies[..] {
                self.writes().counts.push(count);
            }
        }
    }
}
