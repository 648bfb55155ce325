//! A node restarts at a new peer address during the load.
//!
//! Invariant: all properties hold as after any restart, and every ring of the healed cluster has the new address.

use std::time::Duration;

use madsim::time::sleep;

use crate::{
    scenario::MovedAddress,
    servers::{
        Run,
        checks::Complaint,
        coverage::{Exemption, Sometimes},
    },
};

impl Run<'_> {
    /// Moves the scenario's node, if it has one.
    pub(in crate::servers) async fn move_address(&self) {
        let Some(MovedAddress { node, at_ms, for_ms }) = self.scenario.cluster.tuning.moved_address
        else {
            return;
        };

        sleep(Duration::from_millis(at_ms)).await;
        if self.cluster.server(node).is_none() {
            return;
        }

        let change = || self.cluster.move_address(node);
        self.cluster.restart(node, Duration::from_millis(for_ms), change).await;
        self.recorder.once(Sometimes::Moved);
    }

    /// Checks that every ring has the new address, if the scenario moves a node that is still there.
    pub(in crate::servers) async fn check_new_address(&self) -> Result<(), Complaint> {
        let Some(moved) = self.scenario.cluster.tuning.moved_address else { return Ok(()) };
        let Some(settings) = self.cluster.settings_of(moved.node) else {
            self.recorder.exempt(Exemption::NodeLeft);
            return Ok(());
        };
        let address = settings.peer;

        for node in self.cluster.nodes() {
            let ring = self.ring(node).await;
            let mut members = ring["members"].as_array().into_iter().flatten();
            if !members.any(|member| member["address"] == address) {
                return Err(format!("the ring of n{node} lacks {address}"));
            }
        }
        self.operator.check_changes_complete().await
    }
}
