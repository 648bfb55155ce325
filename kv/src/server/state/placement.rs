//! This node's zone, and whether its options are yet to reach the ring.

use super::{FIRST_RING, ProcessState, Server};
use crate::{
    core::{
        ring::{Ring, Zone},
        types::NodeId,
    },
    node::sync::atomic::Ordering,
    server::{
        platform::blocking,
        shared::status::Profile,
        storage::{data_dir::OpenJournal, initial_placement},
    },
};

/// Returns whether a member has formed its cluster with a zone or a weight that is not in effect yet, and records that in its
/// directory. Blocks on file I/O.
pub(super) fn begin_initial_placement(
    profile: &Profile,
    ring: &Ring,
    me: NodeId,
    journal: Option<&OpenJournal>,
) -> bool {
    let member_dir = journal.map(|journal| journal.dir.as_path());
    let current = ring.placement_of(me);
    let is_initial =
        ring.epoch() == FIRST_RING || member_dir.is_some_and(initial_placement::is_pending);
    // The marker outlives a rebalance if the process stops soon after it. One that was cancelled must not begin again.
    let has_ended =
        journal.is_some_and(|journal| journal.rings.may_have_rebalanced) && !ring.is_rebalancing();
    let is_pending = is_initial && !has_ended && profile.placement_or(current) != *current;

    if is_initial && let Some(dir) = member_dir {
        initial_placement::set_pending(dir, is_pending);
    }
    is_pending
}

impl ProcessState {
    /// Returns the zone that is reported to clients: the configured one, or else the one in the ring.
    pub fn availability_zone(&self) -> Option<Zone> {
        if let Some(configured) = &self.profile.zone {
            return Some(configured.clone());
        }

        let server = self.node()?;
        server.node.ring().zone_of(server.node.id()).cloned()
    }
}

impl Server {
    /// Records that the initial zones and weights are in effect, or are left to the operator.
    pub(in crate::server) async fn end_initial_placement(&self) {
        let was_pending = self.awaits_placement.load(Ordering::Acquire);
        if was_pending && let Some(dir) = self.member_dir.clone() {
            blocking(move || initial_placement::set_pending(&dir, false)).await;
        }
        self.awaits_placement.store(false, Ordering::Release);
    }
}
