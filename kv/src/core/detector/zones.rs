//! Evidence that a dead member's zone is up, which its eviction requires.
//!
//! SWIM probes in random order, so a dead member can go unsuspected for longer than a short `evict_after`. The lack of a
//! suspicion therefore does not rule out an outage of the zone. A message does.
//!
//! Suspected members count toward an outage, because the members of a zone are not declared down at
//! the same moment.

use super::Detector;
use crate::core::{time::Micros, types::NodeId};

impl Detector {
    /// Returns whether a member's zone would be in an outage if all that have sent nothing `since` then were down. This node
    /// probes every peer in turn, so it hears from each that it can reach.
    pub(super) fn may_be_in_zone_outage(&self, node: NodeId, since: Micros) -> bool {
        if !self.ring.has_zones() {
            return false;
        }

        let is_unheard = |peer: &NodeId| self.last_heard.get(peer).is_none_or(|at| *at < since);
        let unheard = self.others().filter(is_unheard).collect();
        self.ring.members_in_outage(&unheard).contains(&node)
    }
}
