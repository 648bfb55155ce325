//! Forced rings: recovery from the permanent loss of so many members that no normal change can be decided or completed.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ChangeError, Member, MemberState, Ring,
    value::{RingValue, Sections},
};
use crate::core::types::{Epoch, NodeId};

impl Ring {
    /// Returns whether, without these members, every slot keeps enough old replicas for a new replica to pull from. If
    /// not, no change that replaces them can complete.
    pub fn can_lose(&self, gone: &BTreeSet<NodeId>) -> bool {
        self.owner_sets().all(|owners| {
            let remaining = owners.members(owners.old()).filter(|node| !gone.contains(node));
            remaining.count() >= owners.pull_quorum()
        })
    }

    /// Returns the ring that an operator forces on the surviving node `me`, after the permanent loss of a majority of
    /// the members or of too many replicas of some slot. The ring is final, omits the members in `gone`, and has an
    /// epoch that none of their decisions can reach. Data that only they held is lost; anti-entropy spreads the rest.
    pub fn forced(&self, me: NodeId, gone: &BTreeSet<NodeId>) -> Result<Ring, ChangeError> {
        const FORCED_AHEAD: u64 = 1_000;
        if let Some(unknown) = gone.iter().find(|node| !self.members().contains_key(node)) {
            return Err(ChangeError::NoMember(*unknown));
        }

        let stays = |(id, member): &(&NodeId, &Member)| {
            // `me` stays even if it was evicted: the members that evicted it may now be gone.
            !gone.contains(id) && (**id == me || member.state != MemberState::Evicted)
        };
        let active = |(id, member): (&NodeId, &Member)| {
            (*id, Member { state: MemberState::Active, ..member.clone() })
        };
        let mut members: BTreeMap<NodeId, Member> =
            self.members().iter().filter(stays).map(active).collect();
        self.apply_inherited_tokens(&mut members);

        // Forcing bypasses Paxos and may lose data, so it is refused while a normal change can succeed.
        if self.is_majority(&members.keys().copied().collect()) && self.can_lose(gone) {
            return Err(ChangeError::NoNeed);
        }

        let epoch = Epoch(self.epoch().0 + FORCED_AHEAD);
        let given_up = self.cancelled_joins_with(&members);
        // A rebalance is abandoned, because only its old side is sure to have the data.
        let sections = Sections { targets: BTreeMap::new(), ..self.value.sections.clone() };
        Ok(RingValue { epoch, members, given_up, sections, ..self.value }
            .normalized()
            .try_into()?)
    }
}
