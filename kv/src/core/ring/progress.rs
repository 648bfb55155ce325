//! The members on which the change in a joint ring depends.

use std::collections::BTreeSet;

use super::{MemberState, Ring};
use crate::core::types::NodeId;

impl Ring {
    /// Returns the members that must report before a joint ring may become final: those that pull slots, and those that
    /// leave and have slots to hand over.
    pub fn reporters(&self) -> BTreeSet<NodeId> {
        let mut reporters = BTreeSet::new();
        for owners in self.owner_sets() {
            reporters.extend(owners.pullers());
            let lost = owners.members(owners.old().without(owners.new_set()));
            let leaves = |node: &NodeId| self.members()[node].state == MemberState::Leaving;
            reporters.extend(lost.filter(leaves));
        }
        reporters
    }

    /// Returns the members without which the change in progress cannot finish: those that must report, and those that
    /// receive slots from a leaving member.
    pub(crate) fn required_members(&self) -> BTreeSet<NodeId> {
        let mut required = self.reporters();
        for owners in self.owner_sets() {
            if owners.all().iter().any(|id| self.members()[id].state == MemberState::Leaving) {
                required.extend(owners.members(owners.new_set()));
            }
        }
        required
    }

    /// Returns whether the change in progress is pointless or cannot finish without a member.
    pub(super) fn waits_for(&self, node: NodeId) -> bool {
        match self.states().get(node) {
            Some(MemberState::Joining | MemberState::Leaving) => true,
            Some(MemberState::Active) => self.required_members().contains(&node),
            Some(MemberState::Evicted) | None => false,
        }
    }
}
