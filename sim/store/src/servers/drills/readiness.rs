//! A member is down while clients write, and restarts.
//!
//! Invariant: the member becomes ready, and by then has every record that it missed.

use std::time::Duration;

use kv::{
    core::{quorum::Level, time::Micros},
    server::Options,
};
use madsim::time::sleep;
use sim_engine::Violation;

use super::{expect, numeric_field, process::DrillProcess, violated};
use crate::servers::{Run, checks::require};

const MISSED_WRITES: u32 = 50;
/// The member's anti-entropy interval. It is longer than a node waits for its peers to connect, so that the member is
/// still behind after that wait.
const SYNC_INTERVAL: Micros = Micros::from_millis(2_000);
/// How long records may still arrive after the member has reported that it is ready.
const OBSERVATION: Duration = Duration::from_secs(5);

impl Run<'_> {
    pub(super) async fn probe_readiness(&self, node: u32) -> Result<(), Violation> {
        let start =
            |id, settings| DrillProcess::start(&self.network, id, settings, Options::default());

        // Hints, or the others' anti-entropy, would repair the member before it could be ready. So this stops a node,
        // and returns settings without hints, in which the others' anti-entropy is five times slower.
        let stop_and_reconfigure = |id| {
            let mut settings = self.cluster.take(id);
            let interval = if id == node { SYNC_INTERVAL } else { Micros(5 * SYNC_INTERVAL.0) };
            settings.node.max_hints = 0;
            settings.node.sync_every = interval;
            // A write at ALL cannot succeed while the member is down.
            settings.default_write = settings.default_write.weaker(Level::Quorum);
            settings
        };

        let settings = stop_and_reconfigure(node);
        let others = (1..=self.scenario.cluster.nodes).filter(|id| *id != node);
        let _others: Vec<_> = others.map(|id| start(id, stop_and_reconfigure(id))).collect();
        self.recorder.narrate("fault", format!("n{node} stops, and misses {MISSED_WRITES} writes"));
        self.write_without(node, settings.node.max_in_flight).await?;

        let _process = start(node, settings);
        self.check_caught_up_when_ready(node).await
    }

    /// Writes the keys that a stopped node misses.
    async fn write_without(&self, node: u32, max_in_flight: usize) -> Result<(), Violation> {
        // The next node coordinates the writes. Nodes are numbered from 1.
        let via = node % self.scenario.cluster.nodes + 1;
        let keys: Vec<String> =
            (0..MISSED_WRITES).map(|number| format!("missed {number}")).collect();

        // A shard rejects the keys beyond its limit of requests in flight, at every retry.
        for batch in keys.chunks(max_in_flight.clamp(1, 10)) {
            let mut mset = vec!["MSET"];
            mset.extend(batch.iter().flat_map(|key| [key.as_str(), "v"]));
            self.write(via, &mset).await?;
        }
        Ok(())
    }

    /// Waits until a node is ready, and checks that no keys arrive after that.
    async fn check_caught_up_when_ready(&self, node: u32) -> Result<(), Violation> {
        let before = expect(async || {
            let info = self.text(node, &["INFO", "server", "node"]).await;
            let is_ready = numeric_field(&info, "ready") == Some(1);
            require(is_ready, || format!("n{node} does not become ready"))?;
            numeric_field(&info, "live_records")
                .ok_or_else(|| format!("n{node} does not report its keys"))
        })
        .await?;

        sleep(OBSERVATION).await;
        let after = self.await_field(node, "node", "live_records").await?;

        // Keys may also expire, so only growth is a violation.
        if after > before {
            return Err(violated(format!(
                "ready too early: n{node} reported ready with {before} keys, and then caught up to {after}"
            )));
        }
        Ok(())
    }
}
