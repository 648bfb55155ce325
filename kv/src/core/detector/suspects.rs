//! An index of the members that SWIM does not consider alive.
//!
//! SWIM keeps its members in an unordered list. Searching it for every member on every tick would take time quadratic
//! in the cluster size.

use foca::{Member, State};

use super::swim::SwimIdentity;
use crate::core::{node_map::NodeMap, ring::Ring, types::NodeId};

/// SWIM's view of the other members of a ring.
#[derive(Debug, Default)]
pub(super) struct SuspectIndex {
    /// SWIM's member list at the last refresh.
    listed: Vec<(NodeId, State)>,
    /// The other members that are not alive. `None` means that SWIM does not know the member.
    members: NodeMap<Option<State>>,
    /// Whether any node is suspected, member or not.
    has_suspects: bool,
}

impl SuspectIndex {
    /// Rebuilds the index if SWIM's member list has changed.
    pub(super) fn refresh<'a>(
        &mut self,
        listed: impl ExactSizeIterator<Item = &'a Member<SwimIdentity>>,
        (ring, me): (&Ring, NodeId),
    ) {
        let mut has_changed = self.listed.len() != listed.len();
        self.listed.resize(listed.len(), (me, State::Alive));
        for (before, member) in self.listed.iter_mut().zip(listed) {
            let now = (member.id().node, member.state());
            has_changed |= std::mem::replace(before, now) != now;
        }
        if has_changed {
            self.rebuild(ring, me);
        }
    }

    /// Rebuilds the index for a ring.
    pub(super) fn rebuild(&mut self, ring: &Ring, me: NodeId) {
        let others = ring.states().keys().filter(|node| *node != me);
        self.members.clear();
        self.members.extend(others.map(|node| (node, None)));
        for (node, state) in &self.listed {
            if let Some(known) = self.members.get_mut(*node) {
                *known = Some(*state);
            }
        }
        self.members.retain(|_, state| state != Some(State::Alive));
        self.has_suspects = self.listed.iter().any(|(_, state)| *state == State::Suspect);
    }

    /// Returns another member's SWIM state, or `None` if SWIM does not know it.
    pub(super) fn state(&self, node: NodeId) -> Option<State> {
        self.members.get(node).unwrap_or(Some(State::Alive))
    }

    /// Returns the other members that are not alive, in ascending order.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.keys()
    }

    /// Returns whether any node is suspected, member or not.
    pub(super) fn has_suspects(&self) -> bool {
        self.has_suspects
    }
}
