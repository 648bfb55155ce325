//! A rolling upgrade from the previous release during the load, possibly with a rollback.
//!
//! Invariant: mixed versions serve. An *old* node is the current code, with its peer protocol capped at that of the previous
//! release.

use std::time::Duration;

use kv::{core::quorum::Level, wire::OLDEST_PROTOCOL};
use madsim::time::sleep;
use sim_engine::Violation;

use crate::{
    scenario::Upgrade,
    servers::{Run, cluster::Release, coverage::Sometimes},
};

/// The node that is upgraded first, and that may be rolled back.
const FIRST_NODE: u32 = 1;

impl Run<'_> {
    /// Upgrades the first node before any fault, so that the mixed cluster has to serve.
    pub(in crate::servers) async fn begin_upgrade(&self) -> Result<(), Violation> {
        if self.scenario.cluster.tuning.upgrade.is_none() {
            return Ok(());
        }
        self.reinstall(FIRST_NODE, Release::Current, Duration::from_millis(20)).await;

        // Several keys, so that the reads form batches.
        let keys: Vec<String> = (0..8).map(|number| format!("absent {number}")).collect();
        let link = format!("protocol={OLDEST_PROTOCOL}");

        self.until("serve with mixed versions", || async {
            // Check the upgraded node and an old one. Every link has an old end, so it must use the old protocol.
            for node in self.cluster.nodes().into_iter().take(2) {
                let peers = self.text(node, &["INFO", "peers"]).await;
                let links = peers.matches("protocol=").count();
                if links + 1 < self.scenario.cluster.nodes as usize {
                    return Err(format!("n{node} reports only {links} links"));
                }
                if peers.matches(&link).count() != links {
                    return Err(format!("not all links of n{node} have {link}"));
                }
                if self.get(node, &keys, Level::All).await.is_none() {
                    return Err(format!("n{node} does not serve reads"));
                }
            }
            Ok(())
        })
        .await
    }

    /// Upgrades the old nodes one at a time during the load, possibly after a rollback of the first node.
    pub(in crate::servers) async fn roll_out(&self) {
        let Some(Upgrade { step_ms, rolls_back, .. }) = self.scenario.cluster.tuning.upgrade else {
            return;
        };
        let step = Duration::from_millis(step_ms);
        sleep(step).await;

        if rolls_back {
            self.reinstall(FIRST_NODE, Release::Previous, step / 4).await;
            self.recorder.once(Sometimes::RolledBack);
            sleep(step * 3 / 4).await;
        }
        while let Some(node) = self.cluster.old_nodes().first() {
            self.reinstall(*node, Release::Current, step / 4).await;
            sleep(step * 3 / 4).await;
        }

        self.cluster.end_rollout();
        self.recorder.once(Sometimes::Upgraded);
    }

    /// Restarts a node within `time`, with this release.
    async fn reinstall(&self, node: u32, release: Release, time: Duration) {
        self.cluster.restart(node, time, || self.cluster.install(node, release)).await;
    }
}
