//! The members that SWIM does not take for alive.
//!
//! SWIM keeps its members in a list without an order. To search it for each member at each look would take a time that grows
//! with the square of the cluster's size.

use foca::{Member, State};

use super::swim::Life;
use crate::core::{node_map::NodeMap, ring::Ring, types::NodeId};

/// What SWIM says of the other members of a ring.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// Its list, as it was at the last look.
    listed: Vec<(NodeId, State)>,
    /// The other members that are not alive. None: SWIM does not know the member.
    members: NodeMap<Option<State>>,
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

    /// What SWIM says of another member. None: it does not know it.
    pub(super) fn state(&self, node: NodeId) -> Option<State> {
        self.members.get(node).unwrap_or(Some(State::Alive))
    }

    /// The other members that are not alive, ascending.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.keys()
    }

    /// Whether anybody is suspected, member or not.
    pub(super) fn has_suspects(&self) -> bool {
        self.has_suspects
    }
}
