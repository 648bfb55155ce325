//! The facts about a ring, counted slot by slot. The store derives its reports in other ways.
//!
//! During a change a ring has two sides: the old replicas of each slot, and the new ones. Otherwise the two are equal.
//! A node is a numbered machine, and a member is an identity in the ring, so a replacement is a second member on one
//! node.

use std::{collections::BTreeSet, sync::Arc};

use kv::core::{
    quorum::Level,
    ring::{MemberState, Placement, Ring},
    types::{NodeId, Slot},
};

use crate::servers::cluster::node_on;

pub(super) type Members = BTreeSet<NodeId>;

/// Consecutive slots with the same replicas.
pub(super) struct Range {
    /// The replicas before the change in progress.
    pub old: Members,
    /// The replicas after it.
    pub new: Members,
    /// The number of slots.
    pub slots: usize,
}

/// A ring, with its slots grouped by their replicas.
pub(super) struct Layout {
    pub ring: Ring,
    pub ranges: Vec<Range>,
}

/// The reason why a change cannot complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Cause {
    /// No majority of the voters is up.
    NoMajority,
    /// A majority of some slot's old replicas is down.
    OwnersDown,
    /// A member that must send or receive data is down.
    MemberDown,
    /// Like `MemberDown`, but all such members are joining.
    JoinerDown,
}

impl Range {
    /// Returns whether requests at a level succeed without some members. Both sides must meet the level.
    pub fn serves(&self, level: Level, down: &Members) -> bool {
        [&self.old, &self.new].into_iter().all(|set| {
            let up = set.difference(down).count();
            match level {
                Level::One | Level::Session => up > 0,
                Level::Quorum | Level::Linearizable => 2 * up > set.len(),
                Level::All => up == set.len(),
            }
        })
    }
}

impl Layout {
    pub fn new(ring: Ring) -> Self {
        let owners = Vec::from_iter((0..ring.size()).map(|slot| ring.owners(Slot(slot))));

        // The ring shares one allocation among the slots of a replica set, so pointers can be compared.
        let mut ranges = Vec::new();
        for run in owners.chunk_by(|one, other| Arc::ptr_eq(one, other)) {
            let replicas = &run[0];
            ranges.push(Range {
                old: replicas.members(replicas.old()).collect(),
                new: replicas.members(replicas.new_set()).collect(),
                slots: run.len(),
            });
        }
        Self { ring, ranges }
    }

    pub fn epoch(&self) -> u64 {
        self.ring.epoch().0
    }

    pub fn members(&self) -> Members {
        self.ring.members().keys().copied().collect()
    }

    pub fn state(&self, id: NodeId) -> Option<MemberState> {
        self.ring.members().get(&id).map(|member| member.state)
    }

    pub fn members_in(&self, state: MemberState) -> Members {
        self.members().into_iter().filter(|id| self.state(*id) == Some(state)).collect()
    }

    /// Returns the members that remain once the change in progress completes.
    pub fn staying(&self) -> Members {
        &self.members_in(MemberState::Active) | &self.members_in(MemberState::Joining)
    }

    /// Returns a member's zone and weight once the change in progress completes.
    pub fn placement(&self, id: NodeId) -> &Placement {
        self.ring.target_of(id).map_or(self.ring.placement_of(id), |(placement, _)| placement)
    }

    /// Returns the members of a member's zone, including itself.
    pub fn zone_mates(&self, id: NodeId) -> Members {
        let zone = &self.placement(id).zone;
        self.members().into_iter().filter(|other| self.placement(*other).zone == *zone).collect()
    }

    /// Returns the members that count towards a majority.
    fn voters(&self) -> Members {
        &self.members() - &self.members_in(MemberState::Joining)
    }

    /// Returns whether the change in progress gives an existing member another placement or other tokens.
    pub fn is_rebalancing(&self) -> bool {
        self.voters().into_iter().any(|id| self.ring.target_of(id).is_some())
    }

    /// Returns whether two rings are the same without their changes in progress.
    pub fn has_old_side_of(&self, other: &Self) -> bool {
        let [ours, theirs] = [&self.ring, &other.ring].map(|ring| {
            let old = ring.members().iter().filter(|(_, it)| it.state != MemberState::Joining);
            old.map(|(id, member)| (id, &member.tokens, ring.placement_of(*id)))
        });
        ours.eq(theirs)
    }

    /// Returns the node on which a member runs.
    pub fn node_of(&self, id: NodeId) -> u32 {
        let address = self.ring.members()[&id].address.parse::<std::net::SocketAddr>();
        address.ok().and_then(|it| node_on(it.ip())).expect("a member has a node's address")
    }

    /// Returns the newest member on a node.
    pub fn member_on(&self, node: u32) -> Option<NodeId> {
        self.members().into_iter().rfind(|id| self.node_of(*id) == node)
    }

    pub fn count_slots(&self, filter: impl Fn(&Range) -> bool) -> usize {
        self.ranges.iter().filter(|range| filter(range)).map(|range| range.slots).sum()
    }

    /// Returns the number of slots of which a member is a replica, on either side.
    pub fn slots_of(&self, id: NodeId) -> usize {
        self.count_slots(|range| range.old.contains(&id) || range.new.contains(&id))
    }

    pub fn has_majority(&self, down: &Members) -> bool {
        let voters = self.voters();
        2 * voters.difference(down).count() > voters.len()
    }

    /// Returns why no change can complete without some members, and which of them are to blame.
    pub fn blocker(&self, down: &Members) -> Option<(Cause, Members)> {
        if !self.has_majority(down) {
            return Some((Cause::NoMajority, down.clone()));
        }

        let is_majority_down =
            |range: &Range| 2 * range.old.intersection(down).count() > range.old.len();
        if self.count_slots(is_majority_down) > 0 {
            return Some((Cause::OwnersDown, down.clone()));
        }

        // A change needs the leavers, and the replicas that gain slots. It needs all new replicas of a slot if a leaver
        // hands it over to them, or if its replica set shrinks, because all of them then pull.
        let leaving = self.members_in(MemberState::Leaving);
        let mut needed = leaving.clone();
        for Range { old, new, .. } in &self.ranges {
            let needs_all = !old.is_disjoint(&leaving) || new.len() < old.len();
            if needs_all {
                needed.extend(new);
            } else {
                needed.extend(new.difference(old));
            }
        }

        let missing = &needed & down;
        if missing.is_empty() {
            return None;
        }

        let are_joiners = missing.is_subset(&self.members_in(MemberState::Joining));
        let cause = if are_joiners { Cause::JoinerDown } else { Cause::MemberDown };
        Some((cause, missing))
    }
}

pub(super) fn names(members: &Members) -> Vec<String> {
    members.iter().map(NodeId::to_string).collect()
}
