//! The reads and writes that a healed cluster must serve.
//!
//! Most checks return a *complaint*: a description of what is still wrong, or `None` if they pass. The run polls them
//! until they pass. A *scratch* recorder keeps their commands out of the history.

use std::{collections::BTreeSet, time::Duration};

use harness::Outcome;
use kv::core::quorum::Level;
use strum::VariantArray as _;

use crate::{
    scenario::Action,
    servers::{
        FINAL_WRITE_KEY, Run,
        client::{Connection, behavior::Behavior},
        recorder::ANSWERED,
    },
    system::Done,
};

/// The reads that a check sends at once.
const READS_PER_BATCH: usize = 8;

/// The recorded outcome of a success. It counts as unknown until its version is inferred, at the end of the run.
const SUCCEEDED: crate::system::Outcome = Outcome::Unknown(ANSWERED);

impl Run<'_> {
    /// Reads keys at a node, outside the history. Returns each key's value, if it has one, or `None` if any read fails.
    pub(in crate::servers) async fn get(
        &self,
        node: u32,
        keys: &[String],
        level: Level,
    ) -> Option<Vec<Option<String>>> {
        let scratch = self.recorder.scratch();
        let server = self.cluster.server(node)?;
        let mut connection = Connection::open(server, &scratch, self.read_timeout(keys)).await?;
        let is_complete = self.read(&mut connection, keys, level).await;

        let data = scratch.take();
        let has_succeeded = |op: &Done| op.outcome == SUCCEEDED;
        if is_complete && data.history.iter().all(has_succeeded) { Some(data.values) } else { None }
    }

    /// Returns the time for a batch of reads. A server with a small window runs them one after another.
    fn read_timeout(&self, keys: &[String]) -> Duration {
        let reads = keys.len().clamp(1, READS_PER_BATCH);
        self.timeout * u32::try_from(reads).expect("a batch is small")
    }

    /// Reads keys in batches that are small enough to avoid BUSY. Returns false if the connection is lost.
    async fn read(&self, connection: &mut Connection, keys: &[String], level: Level) -> bool {
        let batch_size = self.scenario.cluster.config.max_in_flight.min(READS_PER_BATCH);
        for batch in keys.chunks(batch_size) {
            for key in batch {
                connection.add(&Action::Get(key.clone(), level));
            }
            if !connection.flush().await {
                return false;
            }
        }
        true
    }

    /// Describes a node that fails a read at ALL, if any.
    pub(in crate::servers) async fn read_failure(&self) -> Option<String> {
        for node in self.cluster.nodes() {
            if self.get(node, &["is it there?".into()], Level::All).await.is_none() {
                return Some(format!("n{node} does not serve reads"));
            }
        }
        None
    }

    /// Describes two nodes that return different values at ONE, if any.
    pub(in crate::servers) async fn divergence(&self) -> Option<String> {
        let keys = self.keys();
        let mut first = None;

        for node in self.cluster.nodes() {
            let Some(values) = self.get(node, &keys, Level::One).await else {
                return Some(format!("n{node} does not serve reads"));
            };

            // Every node is compared with the first.
            let (first_node, first_values) = first.get_or_insert_with(|| (node, values.clone()));
            for (index, key) in keys.iter().enumerate() {
                let found = &values[index];
                let expected = &first_values[index];
                if found != expected {
                    return Some(format!(
                        "{key:?} is {found:?} at n{node} but {expected:?} at n{first_node}"
                    ));
                }
            }
        }
        None
    }

    /// Returns the keys of the scenario's operations, sorted and without duplicates.
    pub(in crate::servers) fn keys(&self) -> Vec<String> {
        let keys = self.scenario.operations.iter().map(|op| op.action.key().to_string());
        keys.collect::<BTreeSet<String>>().into_iter().collect()
    }

    /// Describes a node that fails a write at ALL, if any. If some nodes are `cut_off`, checks the others at QUORUM.
    pub(in crate::servers) async fn write_failure(&self, cut_off: &[u32]) -> Option<String> {
        let level = if cut_off.is_empty() { Level::All } else { Level::Quorum };

        for node in self.cluster.nodes().into_iter().filter(|node| !cut_off.contains(node)) {
            let scratch = self.recorder.scratch();
            if let Some(server) = self.cluster.server(node)
                && let Some(mut connection) = Connection::open(server, &scratch, self.timeout).await
            {
                connection.add(&Action::Put(FINAL_WRITE_KEY.into(), format!("by n{node}"), level));
                connection.flush().await;
            }

            let data = scratch.take();
            let outcome = data.history.first().map(|op| op.outcome.clone());
            if outcome != Some(SUCCEEDED) {
                return Some(format!("a write at n{node} failed: {outcome:?}"));
            }
        }
        None
    }

    /// Describes a client behavior that misses replies, if any. Under load, that would look like a fault.
    pub(in crate::servers) async fn unanswered_behavior(&self) -> Option<String> {
        let server = self.cluster.nodes().into_iter().find_map(|node| self.cluster.server(node))?;

        // A half-closed client's reply often wins the race against the end of the stream, so one success proves little.
        let repeats = [Behavior::HalfClosed; 10];
        for behavior in Behavior::VARIANTS.iter().chain(&repeats) {
            let scratch = self.recorder.scratch();
            let mut is_answered = false;
            if let Some(mut open) = Connection::open(server.clone(), &scratch, self.timeout).await {
                open.add(&Action::Get(FINAL_WRITE_KEY.into(), Level::Quorum));
                is_answered = open.flush_with(*behavior).await;
            }

            if !is_answered {
                return Some(format!("n{} does not reply to a {behavior:?} client", server.member));
            }
        }
        None
    }

    /// Logs all sections of one node's INFO, so that a field that depends on the real host makes two logs differ. Returns a
    /// complaint if there is no reply.
    pub(in crate::servers) async fn log_info(&self) -> Option<String> {
        let node = *self.cluster.nodes().first()?;
        let info = self.text(node, &["INFO", "everything"]).await;
        if !info.starts_with("# Server") {
            return Some(format!("n{node} replies {info:?}"));
        }

        for section in info.trim_end().split("\r\n\r\n") {
            self.recorder.log(format!("n{node} INFO {}", section.replace("\r\n", " ")));
        }
        None
    }

    /// Adds final reads at a node to the history. Returns a complaint if any fails.
    pub(in crate::servers) async fn audit(&self, node: u32) -> Option<String> {
        let before = self.recorder.operations();
        let server = self.cluster.server(node)?;
        let keys = self.keys();

        let opened = Connection::open(server, &self.recorder, self.read_timeout(&keys)).await;
        if let Some(mut connection) = opened {
            self.read(&mut connection, &keys, Level::Quorum).await;
        }

        let answered = self.recorder.answered_since(before);
        (answered < keys.len()).then(|| format!("n{node} served only {answered} reads"))
    }
}
