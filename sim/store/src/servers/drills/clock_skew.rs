//! A member's clock jumps an hour ahead, so that it rejects all writes.
//!
//! Invariant: the member stops answering PONG, no node's slot table sends clients to it, and it holds up a rolling restart.

use serde_json::Value;
use sim_engine::Violation;

use super::expect;
use crate::servers::{
    Run,
    checks::{Complaint, require},
    cluster::{client_address, machine},
};

const HOUR_US: i64 = 3_600_000_000;

impl Run<'_> {
    pub(super) async fn skew_clock(&self, node: u32) -> Result<(), Violation> {
        self.recorder.narrate("fault", format!("the clock of n{node} jumps an hour ahead"));
        self.network.move_clock(machine(node), HOUR_US);
        expect(async || self.check_no_route(node).await).await?;
        expect(async || self.check_not_ready(node).await).await?;

        self.recorder.narrate("fault", format!("the clock of n{node} is corrected"));
        self.network.move_clock(machine(node), -HOUR_US);
        self.await_full_mesh().await
    }

    /// Checks the field for which `orrery ring --wait` waits. A rolling restart that went on could give the error a majority.
    async fn check_not_ready(&self, node: u32) -> Result<(), Complaint> {
        let ring: Value =
            serde_json::from_str(&self.text(node, &["RING"]).await).unwrap_or_default();
        let ready = &ring["ready"];
        require(*ready == false, || {
            format!("n{node} rejects all writes, but RING has ready: {ready}")
        })
    }

    /// Checks that no reply would still send clients to the skewed node.
    async fn check_no_route(&self, node: u32) -> Result<(), Complaint> {
        let pong = self.text(node, &["PING"]).await;
        if !pong.starts_with("CLOCK ") {
            return Err(format!("n{node} rejects all writes but answers PING with {pong:?}"));
        }

        // In CLUSTER NODES, a node's slots follow the state of its link.
        let address = format!(" {}@", client_address(node));
        let has_slots = |line: &str| line.contains(&address) && !line.ends_with("connected");
        for other in self.cluster.nodes() {
            let table = self.text(other, &["CLUSTER", "NODES"]).await;
            if !table.contains("myself") || table.lines().any(has_slots) {
                return Err(format!(
                    "n{node} rejects all writes, but n{other} routes clients to it"
                ));
            }
        }
        Ok(())
    }
}
