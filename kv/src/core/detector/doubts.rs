//! The members that SWIM does not take for alive.
//!
//! SWIM keeps its members in a list without an order. To search it for each member at each look would take a time that grows
//! with the square of the cluster's size.

use foca::{Member, State};

use super::swim::Life;
use crate::core::{ring::Ring, types::NodeId};

/// What SWIM says of the other members of a ring.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// Its list, as it was at the last look.
    listed: Vec<(NodeId, State)>,
    /// The other members that are not alive, ascending. None: SWIM does not know the member.
    members: Vec<(NodeId, Option<State>)>,
    /// Whether anybody is suspected, member or not.
    has_suspects: bool,
}

impl Doubts {
    /// SWIM may have changed its list.
    pub(super) fn look<'a>(
        &mut self,
        listed: impl ExactSizeIterator<Item = &'a Member<Life>>,
        (ring, me): (&Ring, NodeId),
    ) {
        let mut has_changed = self.listed.len() != listed.len();
        self.listed.resize(listed.len(), (me, State::Alive));
        for (before, member) in self.listed.iter_mut().zip(listed) {
            let now = (member.id().node, member.state());
            has_changed |= std::mem::replace(before, now) != now;
        }
        if has_changed {
            self.adopt(ring, me);
        }
    }

    /// The ring may have other members.
    pub(super) fn adopt(&mut self, ring: &Ring, me: NodeId) {
        let others = ring.members().keys().filter(|node| **node != me);
        self.members.clear();
        self.members.extend(others.map(|node| (*node, None)));
        for (node, state) in &self.listed {
            if let Ok(at) = self.place_of(*node) {
                self.members[at].1 = Some(*state);
            }
        }
        self.members.retain(|(_, state)| *state != Some(State::Alive));
        self.has_suspects = self.listed.iter().any(|(_, state)| *state == State::Suspect);
    }

    fn place_of(&self, node: NodeId) -> Result<usize, usize> {
        // Most rings have lost no member, so that ids tell places.
        let guess = (node.0 as usize).saturating_sub(2);
        let near = (guess..self.members.len()).take(2).find(|at| self.members[*at].0 == node);
        near.map_or_else(|| self.members.binary_search_by_key(&node, |(node, _)| *node), Ok)
    }

    /// What SWIM says of another member. None: it does not know it.
    pub(super) fn state(&self, node: NodeId) -> Option<State> {
        self.place_of(node).map_or(Some(State::Alive), |at| self.members[at].1)
    }

    /// The other members that are not alive, ascending.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().map(|(node, _)| *node)
    }

    /// Whether anybody is suspected, member or not.
    pub(super) fn has_suspects(&self) -> bool {
        self.has_suspects
    }
}
