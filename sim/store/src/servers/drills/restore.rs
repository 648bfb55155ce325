//! An operator restores records from a backup.
//!
//! Invariant: a restored record replaces no newer write, is not from the future, and resurrects no key whose tombstone has been
//! purged.

use kv::{
    core::{
        quorum::Level,
        time::{Micros, Timestamp},
    },
    server::Options,
};
use sim_engine::Violation;

use super::{expect, process::DrillProcess};
use crate::{
    generate::keys::in_slot,
    servers::{Run, checks::require, client::reply_parser::Reply, recorder::wall_us},
};

const HOUR_US: u64 = 3_600_000_000;
/// The slot of the restored key.
const SLOT: u16 = 7;

impl Run<'_> {
    pub(super) async fn restore_records(&self, node: u32) -> Result<(), Violation> {
        let nodes = 1..=self.scenario.cluster.nodes;
        // All nodes restart with a short grace period, so that they purge tombstones within the drill.
        let restart = |id| {
            let mut settings = self.cluster.take(id);
            settings.node.gc_grace = Micros::from_millis(200);
            settings.default_read = Level::Quorum;
            settings.default_write = Level::Quorum;
            DrillProcess::start(&self.network, id, settings, Options::default())
        };
        let _processes: Vec<_> = nodes.clone().map(restart).collect();

        let key = &in_slot(SLOT, "restored");
        let timestamp = |us| Timestamp::from_micros(us).0.to_string();
        let past = timestamp(wall_us() - HOUR_US);
        let future = timestamp(wall_us() + HOUR_US);
        let writer_id = "1";
        let restore = |time| ["RECORDS", "RESTORE", key, time, writer_id, "backup"];

        // Neither an older record nor one from the future may replace the current value.
        self.write(node, &["SET", key, "current"]).await?;
        self.write(node, &restore(&past)).await?;
        if self.scenario.cluster.config.max_clock_drift != Micros(0) {
            self.await_reply(node, &restore(&future), "CLOCK ").await?;
        }
        self.await_reply(node, &["GET", key], "current").await?;

        // Once the key is purged, only the GC horizon keeps the old record out.
        self.write(node, &["SET", key, "expiring", "PX", "1"]).await?;
        for id in nodes.clone() {
            self.await_purge(id, key).await?;
        }
        for id in nodes {
            self.await_reply(id, &restore(&past), "TOOLATE ").await?;
        }
        Ok(())
    }

    /// Waits until a node has no record of a key, not even a tombstone.
    async fn await_purge(&self, node: u32, key: &str) -> Result<(), Violation> {
        let slot = &SLOT.to_string();
        expect(async || {
            // The arguments are the first slot, the last slot and the size of a page.
            let reply = self.command(node, &["RECORDS", "LIST", slot, slot, "256"]).await;
            let Some(Reply::Array(records)) = reply else {
                return Err(format!("n{node} does not list its records: {reply:?}"));
            };

            let is_purged = !format!("{records:?}").contains(key);
            require(is_purged, || format!("n{node} does not purge {key:?}"))
        })
        .await
    }
}
