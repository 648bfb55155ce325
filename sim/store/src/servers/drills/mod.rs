//! Drills: faults that are injected into the healed cluster at the end of a run, each with its own invariant.
//!
//! The guarantees that they check hold only while nothing else goes wrong. For example, a member that has just restarted
//! cannot recognize an outdated copy of a peer.

mod abandoned_requests;
mod access_control;
mod address_change;
pub(super) mod ballast;
mod capacity;
mod client_limits;
mod clock_skew;
mod cloned_disk;
mod default_levels;
mod drain;
mod forced_eviction;
mod full_memory;
mod hot_key;
mod peer_secret;
pub(super) mod process;
mod readiness;
mod restore;

use std::time::Duration;

use madsim::time::{Instant, sleep};
use sim_engine::{
    Violation,
    low_level::{tally::Topic, world::INVARIANT},
};

use super::{
    POLL_INTERVAL, Run,
    checks::{Complaint, require},
    client::{Connection, reply_parser::Reply},
    cluster::Server,
    eligibility::{durability_delay, is_possible},
};
use crate::scenario::Drill;

/// How long the cluster may take to react to a drill.
const REACTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The time that a node gets to act on input that has arrived.
const MARGIN: Duration = Duration::from_millis(5);

pub(super) fn violated(message: String) -> Violation {
    Violation::new(INVARIANT, message)
}

fn numeric_field(info: &str, name: &str) -> Option<u64> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
}

/// Repeats a check until it passes, and returns its result. After [`REACTION_TIMEOUT`], its last complaint becomes the
/// violation.
pub(super) async fn expect<T>(
    check: impl AsyncFn() -> Result<T, Complaint>,
) -> Result<T, Violation> {
    let deadline = Instant::now() + REACTION_TIMEOUT;
    loop {
        match check().await {
            Ok(found) => return Ok(found),
            Err(complaint) if Instant::now() >= deadline => return Err(violated(complaint)),
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

impl Run<'_> {
    /// Runs the scenario's drill, if it has one.
    pub(super) async fn drill(&self) -> Result<(), Violation> {
        // Shrinking, or an edit of the file, may have left a cluster to which the drill does not apply.
        let drill =
            self.scenario.cluster.drill.filter(|planned| is_possible(*planned, self.scenario));
        let Some(drill) = drill else { return Ok(()) };

        // Most drills kill a process, which must not lose writes that the run has yet to check.
        sleep(durability_delay(self.scenario).unwrap_or_default()).await;
        self.phase("drill");
        self.recorder.count(Topic::Fault, <&str>::from(drill));
        self.await_full_mesh().await?;

        match drill {
            Drill::ClonedDisk { node, while_running, takes_address } => {
                self.clone_disk(node, while_running, takes_address).await
            }
            Drill::FullMemory(node) => self.fill_memory(node).await,
            Drill::ClientLimits(node) => self.limit_clients(node).await,
            Drill::AbandonedRequests(node) => self.abandon_requests(node).await,
            Drill::AccessControl(node) => self.restrict_access(node).await,
            Drill::AddressChange { node, moves_all } => self.move_members(node, moves_all).await,
            Drill::Readiness(node) => self.probe_readiness(node).await,
            Drill::HotKey(node) => self.contend(node).await,
            Drill::Restore(node) => self.restore_records(node).await,
            Drill::ForcedEviction(node) => self.force_eviction(node).await,
            Drill::ClockSkew(node) => self.skew_clock(node).await,
        }
    }

    /// Returns the time within which a node has acted on what a client sends now.
    fn delivery_time(&self) -> Duration {
        let (_, max_latency_us) = self.scenario.network.usual.latency_us;
        Duration::from_micros(max_latency_us) + MARGIN
    }

    /// Sends one command to a node on a new connection. It is not part of the history.
    pub(super) async fn command(&self, node: u32, words: &[&str]) -> Option<Reply> {
        self.connect(node, self.timeout).await?.request(words).await
    }

    /// Sends a pipeline on a new connection, and returns a reply for each command. The replies may be errors.
    pub(super) async fn replies(
        &self,
        node: u32,
        commands: &[Vec<&str>],
    ) -> Result<Vec<Reply>, Complaint> {
        self.replies_within(self.timeout, node, commands).await
    }

    /// Like [`Self::replies`], but waits longer, and repeats the pipeline until the node replies to all of it.
    pub(super) async fn await_replies(
        &self,
        node: u32,
        commands: &[Vec<&str>],
    ) -> Result<Vec<Reply>, Violation> {
        let timeout = self.timeout.max(REACTION_TIMEOUT);
        expect(async || self.replies_within(timeout, node, commands).await).await
    }

    async fn replies_within(
        &self,
        timeout: Duration,
        node: u32,
        commands: &[Vec<&str>],
    ) -> Result<Vec<Reply>, Complaint> {
        let Some(mut connection) = self.connect(node, timeout).await else {
            return Err(format!("n{node} does not accept connections"));
        };

        connection.pipeline(commands).await.ok_or_else(|| {
            let names: Vec<&str> = commands.iter().map(|words| words[0]).collect();
            format!("n{node} does not reply to {names:?}")
        })
    }

    /// Opens a connection whose commands are not part of the history.
    pub(super) async fn connect(&self, node: u32, timeout: Duration) -> Option<Connection> {
        let scratch = self.recorder.scratch();
        Connection::open(Server::on(node), &scratch, timeout).await
    }

    /// Returns a node's reply to `RING`, or null.
    pub(super) async fn ring(&self, node: u32) -> serde_json::Value {
        serde_json::from_str(&self.text(node, &["RING"]).await).unwrap_or_default()
    }

    /// Returns a numeric field of a section of a node's INFO.
    pub(super) async fn info_field(
        &self,
        node: u32,
        section: &str,
        name: &str,
    ) -> Result<u64, Complaint> {
        let info = self.text(node, &["INFO", section]).await;
        numeric_field(&info, name).ok_or_else(|| format!("n{node} does not report {name}"))
    }

    /// Like [`Self::info_field`], but repeats the request until the node reports the field.
    pub(super) async fn await_field(
        &self,
        node: u32,
        section: &str,
        name: &str,
    ) -> Result<u64, Violation> {
        expect(async || self.info_field(node, section, name).await).await
    }

    /// Returns the text of a node's reply, or an empty string. A check must therefore require what the text has, and not
    /// only what it lacks.
    pub(super) async fn text(&self, node: u32, words: &[&str]) -> String {
        match self.command(node, words).await {
            Some(Reply::Bulk(text) | Reply::Simple(text) | Reply::Error(text)) => text,
            _ => String::new(),
        }
    }

    /// Waits until a node has accepted a write.
    async fn write(&self, node: u32, words: &[&str]) -> Result<(), Violation> {
        expect(async || {
            let reply = self.text(node, words).await;
            require(reply == "OK", || format!("n{node} does not accept writes: {reply:?}"))
        })
        .await
    }

    /// Repeats a command until its reply starts with `prefix`.
    async fn await_reply(&self, node: u32, words: &[&str], prefix: &str) -> Result<(), Violation> {
        expect(async || {
            let reply = self.text(node, words).await;
            require(reply.starts_with(prefix), || {
                format!("wrong reply: n{node} answers {words:?} with {reply:?}, not {prefix:?}")
            })
        })
        .await
    }

    /// Waits until every node answers PONG and reports every peer as healthy.
    async fn await_full_mesh(&self) -> Result<(), Violation> {
        let nodes = self.scenario.cluster.nodes;
        expect(async || {
            for node in 1..=nodes {
                let pong = self.text(node, &["PING"]).await;
                let peers = self.text(node, &["INFO", "peers"]).await;
                let healthy = peers.matches("health=ok").count();
                if pong != "PONG" || healthy + 1 != nodes as usize {
                    return Err(format!(
                        "n{node} of a healthy cluster answers PING with {pong:?}, and has {healthy} healthy peers"
                    ));
                }
            }
            Ok(())
        })
        .await
    }
}
