//! Membership changes: the legal transitions between rings, and the members that must agree and report.
//!
//! A final ring is followed by a joint ring whose old replica sets are the final ring's, or by a final ring that
//! differs only in addresses, features or limits. A joint ring is followed by its final ring, by the old ring (a
//! cancellation), or by a joint ring with the same old sets, so that a member that dies during a change can be evicted
//! or replaced.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{
    JoinerPlacements, Member, MemberState, Placement, Ring, RingError, allocate, value::RingValue,
    zones::Side,
};
use crate::core::types::{Ballot, Epoch, NodeId};

/// A requested change of the ring.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Change {
    /// Add a process as a new member.
    Join(Joiner),
    /// Decommission a member, which hands over its slots and then leaves.
    Leave(NodeId),
    /// Remove a member that is permanently down, without waiting for it.
    Evict(NodeId),
    /// Cancel the change in progress in the joint ring of this epoch.
    Cancel(Epoch),
    /// Set a member's client address.
    Client(NodeId, String),
}

/// A process that requests to join.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Joiner {
    /// The peer address.
    pub address: String,
    /// The nonzero instance id, which distinguishes this process from any other that joined from the same address.
    pub instance: u64,
    /// The client address, or empty if the joiner announced none.
    pub client: String,
    /// Members whose addresses resolve to the joiner's under another name. The joiner replaces them.
    pub replaces: BTreeSet<NodeId>,
}

impl Joiner {
    /// Creates a joiner with this peer address and instance id.
    pub fn new(address: impl Into<String>, instance: u64) -> Self {
        let address = address.into();
        let client = String::new();
        let replaces = BTreeSet::new();
        Self { address, instance, client, replaces }
    }

    /// Returns whether the joiner replaces a member, which is a different process at the same address.
    pub(crate) fn displaces(&self, id: NodeId, member: &Member) -> bool {
        let is_same = member.address == self.address || self.replaces.contains(&id);
        is_same && member.instance != self.instance
    }
}

/// The reason that a change is rejected. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The node is not a member.
    #[error("{0} is not a member of the ring")]
    NoMember(NodeId),
    /// Fewer members than the replication factor would remain.
    #[error(
        "only {stay} {} would remain, but the replication factor is {replication}; add a member first, or evict this \
         one if it is permanently down",
        if *stay == 1 { "member" } else { "members" }
    )]
    TooFew {
        /// The number of members that would remain.
        stay: usize,
        /// The replication factor.
        replication: usize,
    },
    /// The last member cannot be removed.
    #[error("{0} is the last member; to shut down the cluster, stop its process")]
    Last(NodeId),
    /// A forced ring was requested, although the remaining members can decide a normal change.
    #[error(
        "--accept-loss is not needed: the remaining members are a majority, and include enough replicas of every \
         key; evict without --accept-loss, or, if more members are permanently down, name them all"
    )]
    NoNeed,
    /// This process's join was cancelled.
    #[error(
        "the join was cancelled by an operator, or because the node stopped responding; start it again to retry"
    )]
    GivenUp,
    /// No change is in progress.
    #[error("nothing to cancel: no membership change is in progress at epoch {}", .0.0)]
    NothingToCancel(Epoch),
    /// The resulting ring would be invalid, usually because it is full.
    #[error(transparent)]
    Ring(#[from] RingError),
}

/// The Paxos acceptor state of a member, for the next ring.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Acceptor {
    /// The highest promised ballot. Proposals below it are rejected.
    pub promised: Option<Ballot>,
    /// The last accepted proposal.
    pub accepted: Option<(Ballot, Arc<Ring>)>,
}

type Members = BTreeMap<NodeId, Member>;

impl Ring {
    /// Returns whether a change is complete or in progress in this ring, and so need not be requested again.
    pub fn reflects(&self, change: &Change) -> bool {
        let state = |node: &NodeId| self.members().get(node).map(|member| member.state);
        match change {
            Change::Join(Joiner { instance, .. }) => {
                self.members().values().any(|member| member.instance == *instance)
            }
            Change::Leave(node) => state(node).is_none_or(|s| !s.is_new()),
            Change::Evict(node) => state(node).is_none_or(|s| s == MemberState::Evicted),
            Change::Cancel(epoch) => self.epoch() > *epoch,
            Change::Client(node, address) => {
                self.members().get(node).is_none_or(|member| member.client == *address)
            }
        }
    }

    /// Checks whether a change may be requested on this ring.
    pub fn allows(&self, change: &Change) -> Result<(), ChangeError> {
        let stay = self.members().values().filter(|member| member.state.is_new()).count();
        let is_leave = matches!(change, Change::Leave(_));
        let any_leaving =
            || self.members().values().any(|member| member.state == MemberState::Leaving);

        match change {
            Change::Join(joiner) if self.is_join_cancelled(joiner.instance) => {
                Err(ChangeError::GivenUp)
            }
            Change::Join(_) if self.reflects(change) => Ok(()),
            Change::Join(_) => {
                allocate::check_room(self.members(), 1, self.replication(), self.size())?;
                let limit = super::MAX_MEMBERS.min(usize::from(self.size()));
                let given = self.members().len() + 1;
                if given <= limit {
                    Ok(())
                } else {
                    let size = self.size();
                    Err(RingError::TooManyMembers { given, limit, size }.into())
                }
            }
            Change::Leave(node) | Change::Evict(node) => match self.members().get(node) {
                None => Err(ChangeError::NoMember(*node)),
                Some(member) if !member.state.is_new() => Ok(()),
                // The last staying member may be evicted if a leaving member can stay in its place.
                Some(_) if stay == 1 && (is_leave || !any_leaving()) => {
                    Err(ChangeError::Last(*node))
                }
                Some(_) => {
                    let stay = stay - 1;
                    let replication = self.replication();
                    // With fewer than R members, every member already holds every key.
                    if is_leave && stay + 1 == replication {
                        Err(ChangeError::TooFew { stay, replication })
                    } else {
                        Ok(())
                    }
                }
            },
            Change::Cancel(epoch) => {
                if self.is_joint() && self.epoch() == *epoch {
                    Ok(())
                } else {
                    Err(ChangeError::NothingToCancel(*epoch))
                }
            }
            Change::Client(node, _) => {
                if self.members().contains_key(node) {
                    Ok(())
                } else {
                    Err(ChangeError::NoMember(*node))
                }
            }
        }
    }

    /// Returns the next ring, if one is due. It either applies as many of `changes` as are possible now, or completes
    /// the change in progress if `is_synced` is set, which means that all required members have reported.
    ///
    /// A ring with zones admits no joiner here, because a [`Joiner`] has none.
    pub fn after(&self, changes: &BTreeSet<Change>, is_synced: bool) -> Option<Ring> {
        self.after_with(changes, &JoinerPlacements::new(), is_synced)
    }

    /// Like [`Ring::after`], for joiners that request these placements.
    pub(super) fn after_with(
        &self,
        changes: &BTreeSet<Change>,
        joiners: &JoinerPlacements,
        is_synced: bool,
    ) -> Option<Ring> {
        if self.is_joint() {
            return self.advance_change(changes, joiners, is_synced);
        }
        // Ownership changes take priority over client addresses.
        self.begin_change(changes, joiners).or_else(|| self.next(self.with_clients(changes)?).ok())
    }

    /// Returns the placement that a joiner gets, or `None` if it lacks a zone that the ring requires. A ring without
    /// zones ignores the joiner's.
    pub(super) fn placement_for(
        &self,
        joiner: &Joiner,
        requested: &JoinerPlacements,
    ) -> Option<Placement> {
        let Placement { zone, weight } =
            requested.get(&joiner.instance).unwrap_or(Placement::DEFAULT);
        let zone = if self.has_zones() { Some(zone.clone()?) } else { None };
        Some(Placement { zone, weight: *weight })
    }

    /// Returns whether a change is the join of a process without a zone that the ring requires.
    pub(crate) fn lacks_zone(&self, change: &Change, requested: &JoinerPlacements) -> bool {
        matches!(change, Change::Join(joiner) if self.placement_for(joiner, requested).is_none())
    }

    /// Returns whether [`Ring::after`] would return a ring, without building it. Building is expensive, because it
    /// allocates the joiners' tokens and computes the replicas of all slots.
    pub fn is_due(&self, changes: &BTreeSet<Change>, is_synced: bool) -> bool {
        self.is_due_with(changes, &JoinerPlacements::new(), is_synced)
    }

    /// Like [`Ring::is_due`], for joiners that request these placements.
    pub(crate) fn is_due_with(
        &self,
        changes: &BTreeSet<Change>,
        joiners: &JoinerPlacements,
        is_synced: bool,
    ) -> bool {
        let begins = |change: &Change| {
            !self.reflects(change)
                && self.allows(change).is_ok()
                && !self.lacks_zone(change, joiners)
        };
        let is_client = |change: &&Change| matches!(change, Change::Client(..));
        if self.is_joint() {
            let is_cancelled = changes.contains(&Change::Cancel(self.epoch()));
            let mut gone = self.evicted_by(changes).into_iter().map(Change::Evict);
            is_synced
                || is_cancelled
                || gone.any(|change| begins(&change))
                || self.replacement_during_change(changes, joiners).is_some()
        } else {
            let (clients, others): (Vec<&Change>, Vec<&Change>) =
                changes.iter().partition(is_client);
            others.into_iter().any(begins)
                    // The last of a member's several addresses wins, and may equal its current one.
                    || !clients.is_empty() && self.with_clients(changes).is_some()
        }
    }

    /// Returns the joint ring that follows this final ring.
    fn begin_change(&self, changes: &BTreeSet<Change>, joiners: &JoinerPlacements) -> Option<Ring> {
        let mut ring = Cow::Borrowed(self);
        // Each change is checked against the ring that the earlier ones have produced, because changes that are allowed
        // alone may not be allowed together.
        for change in changes {
            if ring.reflects(change) || ring.allows(change).is_err() {
                continue;
            }

            let mut members = ring.members().clone();
            let mut sections = ring.value.sections.clone();
            match change {
                Change::Join(joiner) => {
                    let Some(placement) = self.placement_for(joiner, joiners) else { continue };
                    if let Some(next) = ring.with_replacement(joiner, &placement) {
                        ring = Cow::Owned(next);
                        continue;
                    }

                    // A joiner that goes to another zone, or has another weight, still evicts the member at its
                    // address.
                    let displaced = members.iter().filter(|(id, m)| joiner.displaces(**id, m));
                    for id in displaced.map(|(id, _)| *id).collect::<Vec<_>>() {
                        mark_departing(&mut members, id, MemberState::Evicted);
                    }

                    // Only zones and weights need the balancer.
                    let tokens = if ring.has_placements() || placement != Placement::default() {
                        ring.tokens_for(&members, &placement)
                    } else {
                        allocate::join(&members, 1, ring.replication(), ring.size()).ok()?.pop()?
                    };

                    sections.placements.insert(ring.value.next_id, placement);
                    let Joiner { address, client, instance, .. } = joiner.clone();
                    let state = MemberState::Joining;
                    let member = Member { address, client, instance, state, tokens };
                    members.insert(ring.value.next_id, member);
                }
                Change::Leave(node) => mark_departing(&mut members, *node, MemberState::Leaving),
                Change::Evict(node) => {
                    mark_departing(&mut members, *node, MemberState::Evicted);
                    self.revert_leaves(ring.members(), &mut members);
                }
                Change::Cancel(_) | Change::Client(..) => {}
            }

            // Only the members of this intermediate ring are used, so the epoch advances just once.
            if let Ok(next) = ring.successor(members, sections) {
                ring = Cow::Owned(next);
            }
        }

        // All changes become one joint ring, whose old side is this ring. A change that exceeds the ring's capacity is
        // rejected when it is requested, not here.
        let RingValue { members, sections, .. } = ring.is_joint().then_some(&ring.value)?;
        self.successor(members.clone(), sections.clone()).ok()
    }

    /// Returns the members with the requested client addresses, or `None` if nothing changes.
    fn with_clients(&self, changes: &BTreeSet<Change>) -> Option<Members> {
        let mut members = self.members().clone();
        for change in changes {
            if let Change::Client(node, address) = change
                && let Some(member) = members.get_mut(node)
            {
                member.client.clone_from(address);
            }
        }
        (members != *self.members()).then_some(members)
    }

    /// Returns the ring that follows this joint ring.
    fn advance_change(
        &self,
        changes: &BTreeSet<Change>,
        joiners: &JoinerPlacements,
        is_synced: bool,
    ) -> Option<Ring> {
        // A cancellation returns to the old members. Every write that was acknowledged on the joint ring has met its
        // level among them too.
        if changes.contains(&Change::Cancel(self.epoch())) {
            return self.settled(Side::Old);
        }

        if let Some(next) = self.replacement_during_change(changes, joiners) {
            return Some(next);
        }

        // Apply evictions one by one: each may be allowed alone, but not all together.
        let mut ring = Cow::Borrowed(self);
        for gone in self.evicted_by(changes) {
            if ring.reflects(&Change::Evict(gone)) || ring.allows(&Change::Evict(gone)).is_err() {
                continue;
            }

            let mut members = ring.members().clone();
            mark_departing(&mut members, gone, MemberState::Evicted);
            ring.restore_predecessor(gone, &mut members);
            self.revert_leaves(ring.members(), &mut members);
            if let Ok(next) = ring.next(members) {
                ring = Cow::Owned(next);
            }
        }

        if ring.members() != self.members() {
            return self.next(ring.members().clone()).ok();
        }

        // Only when every required member has reported does a majority of each new set hold all quorum writes, so that
        // the old sets can go.
        is_synced.then(|| self.settled(Side::New))?
    }

    /// Reverts leaves as needed to keep R members. A leave was allowed because other members stay or join, and one of
    /// those may now be gone.
    fn revert_leaves(&self, before: &Members, members: &mut Members) {
        let count = |of: &Members| of.values().filter(|member| member.state.is_new()).count();
        let stay = count(members);
        let replication = self.replication();

        // If there were already fewer than R members, all of them hold every key, so leaves proceed unless no member
        // would remain.
        let must_revert = count(before) >= replication || members.len() < before.len() || stay == 0;
        let missing =
            if stay < count(before) && must_revert { replication.saturating_sub(stay) } else { 0 };

        let leaving = members.values_mut().filter(|member| member.state == MemberState::Leaving);
        for member in leaving.take(missing) {
            member.state = MemberState::Active;
        }
    }

    /// Returns the members of this joint ring that `changes` evict. A process that requests to join evicts the member
    /// at its address only if the change waits for that member, and must then wait until the ring is final.
    fn evicted_by(&self, changes: &BTreeSet<Change>) -> BTreeSet<NodeId> {
        let mut gone = BTreeSet::new();
        for change in changes {
            match change {
                Change::Evict(node) => {
                    gone.insert(*node);
                }
                // A cancelled joiner replaces no member.
                Change::Join(joiner) if self.is_join_cancelled(joiner.instance) => {}
                Change::Join(joiner) => {
                    for (id, member) in self.members() {
                        if joiner.displaces(*id, member) && self.waits_for(*id) {
                            gone.insert(*id);
                        }
                    }
                }
                Change::Leave(_) | Change::Cancel(_) | Change::Client(..) => {}
            }
        }
        gone
    }

    /// Returns the final ring with one side of this joint ring.
    fn settled(&self, side: Side) -> Option<Ring> {
        let members = self.members().iter().filter(|(_, member)| member.state.is_on(side));
        let active = |(id, member): (&NodeId, &Member)| {
            (*id, Member { state: MemberState::Active, ..member.clone() })
        };
        self.settle(members.map(active).collect(), side).ok()
    }

    /// Returns the members with these peer addresses, or `None` if nothing changes or the ring is joint.
    pub(crate) fn with_peer_addresses(&self, moved: &BTreeMap<NodeId, String>) -> Option<Members> {
        if moved.is_empty() || self.is_joint() {
            return None;
        }
        let mut members = self.members().clone();
        for (id, member) in &mut members {
            if let Some(address) = moved.get(id) {
                member.address.clone_from(address);
            }
        }
        (members != *self.members()).then_some(members)
    }

    /// Returns whether `nodes` can decide the next ring, which takes a majority of the old members. Agreement needs
    /// only that any two majorities intersect. If it also required a majority of the new members, a change whose new
    /// members die could not even be cancelled.
    pub fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let mut count = 0;
        let mut votes = 0;
        for (id, _) in self.members().iter().filter(|(_, member)| member.state.is_old()) {
            count += 1;
            votes += usize::from(nodes.contains(id));
        }
        votes > count / 2
    }
}

/// Marks a member as Leaving or Evicted. A member that is still joining is removed at once.
fn mark_departing(members: &mut Members, node: NodeId, state: MemberState) {
    match members.get_mut(&node) {
        Some(member) if member.state == MemberState::Joining => drop(members.remove(&node)),
        Some(member) => member.state = state,
        None => {}
    }
}
