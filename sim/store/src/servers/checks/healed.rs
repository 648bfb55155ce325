//! The reads and writes that a healed cluster must serve.
//!
//! The run repeats each check until it passes. A *scratch* recorder keeps their commands out of the history.

use std::{collections::BTreeSet, time::Duration};

use kv::core::quorum::Level;
use sim_engine::Outcome;
use strum::VariantArray as _;

use super::{Complaint, require};
use crate::{
    scenario::Action,
    servers::{
        FINAL_WRITE_KEY, Run,
        client::{Connection, behavior::Behavior},
        coverage::Exemption,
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

    /// Checks that every node serves a read at ALL.
    pub(in crate::servers) async fn check_reads(&self) -> Result<(), Complaint> {
        for node in self.cluster.nodes() {
            if self.get(node, &["is it there?".into()], Level::All).await.is_none() {
                return Err(format!("n{node} does not serve reads"));
            }
        }
        Ok(())
    }

    /// Checks that all nodes return the same values at ONE.
    pub(in crate::servers) async fn check_agreement(&self) -> Result<(), Complaint> {
        let keys = self.keys();
        let mut first = None;

        for node in self.cluster.nodes() {
            let Some(values) = self.get(node, &keys, Level::One).await else {
                return Err(format!("n{node} does not serve reads"));
            };

            // Every node is compared with the first.
            let (first_node, first_values) = first.get_or_insert_with(|| (node, values.clone()));
            for (index, key) in keys.iter().enumerate() {
                let found = &values[index];
                let expected = &first_values[index];
                if found != expected {
                    return Err(format!(
                        "{key:?} is {found:?} at n{node} but {expected:?} at n{first_node}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the keys of the scenario's operations, sorted and without duplicates.
    pub(in crate::servers) fn keys(&self) -> Vec<String> {
        let keys = self.scenario.operations.iter().map(|op| op.action.key().to_string());
        keys.collect::<BTreeSet<String>>().into_iter().collect()
    }

    /// Checks that every node accepts a write at ALL. If some nodes are `cut_off`, checks the others at QUORUM.
    pub(in crate::servers) async fn check_writes(&self, cut_off: &[u32]) -> Result<(), Complaint> {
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
                return Err(format!("a write at n{node} failed: {outcome:?}"));
            }
        }
        Ok(())
    }

    /// Checks that every client behavior gets its replies. Under load, a missing one would look like a fault.
    pub(in crate::servers) async fn check_behaviors(&self) -> Result<(), Complaint> {
        let server = self.cluster.nodes().into_iter().find_map(|node| self.cluster.server(node));
        let server = server.ok_or("no node serves")?;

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
                return Err(format!("n{} does not reply to a {behavior:?} client", server.member));
            }
        }
        Ok(())
    }

    /// Logs all sections of one node's INFO, so that a field that depends on the real host makes two logs differ.
    pub(in crate::servers) async fn log_info(&self) -> Result<(), Complaint> {
        let node = *self.cluster.nodes().first().ok_or("no node is left")?;
        let info = self.text(node, &["INFO", "everything"]).await;
        if !info.starts_with("# Server") {
            return Err(format!("n{node} replies {info:?}"));
        }

        for section in info.trim_end().split("\r\n\r\n") {
            self.recorder.log(format!("n{node} INFO {}", section.replace("\r\n", " ")));
        }
        Ok(())
    }

    /// Adds final reads at a node to the history. All must succeed.
    pub(in crate::servers) async fn audit(&self, node: u32) -> Result<(), Complaint> {
        // A leaving node may have exited since the last attempt.
        if !self.cluster.nodes().contains(&node) {
            self.recorder.exempt(Exemption::NodeLeft);
            return Ok(());
        }

        let before = self.recorder.operations();
        let server = self.cluster.server(node).ok_or_else(|| format!("n{node} does not serve"))?;
        let keys = self.keys();

        let opened = Connection::open(server, &self.recorder, self.read_timeout(&keys)).await;
        if let Some(mut connection) = opened {
            self.read(&mut connection, &keys, Level::Quorum).await;
        }

        let answered = self.recorder.answered_since(before);
        require(answered >= keys.len(), || format!("n{node} served only {answered} reads"))
    }
}
