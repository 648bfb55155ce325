//! A member's clock jumps an hour ahead, so that it rejects all writes.
//!
//! Invariant: the member stops answering PONG, and no node's slot table sends clients to it.

use harness::Violation;

use super::expect;
use crate::servers::{
    Run,
    checks::Complaint,
    cluster::{client_address, machine},
};

const HOUR_US: i64 = 3_600_000_000;

impl Run<'_> {
    pub(super) async fn skew_clock(&self, node: u32) -> Result<(), Violation> {
        self.recorder.narrate("fault", format!("the clock of n{node} jumps an hour ahead"));
        self.network.move_clock(machine(node), HOUR_US);
        expect(async || self.check_no_route(node).await).await?;

        self.recorder.narrate("fault", format!("the clock of n{node} is corrected"));
        self.network.move_clock(machine(node), -HOUR_US);
        self.await_full_mesh().await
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
