//! The state of a topology.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{config::TopologyConfig, proposer::Proposer};
use crate::core::{
    env::TopologyEnv,
    message::{Body, Message, TopologyBody},
    ring::{Acceptor, Change, JoinerPlacements, Ring, capacity::MemoryUse},
    types::{Ballot, Epoch, NodeId},
};

/// The state machine that agrees on rings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Topology {
    pub(super) config: TopologyConfig,
    pub(super) ring: Arc<Ring>,
    /// The newest epoch seen whose ring this node lacks, and a peer that has it.
    pub(super) newer_epoch: Option<(Epoch, NodeId)>,
    /// The pending changes requested at this node, each with the epoch at which it was requested.
    pub(super) pending: BTreeMap<Change, Epoch>,
    /// The members that the failure detector considers permanently down.
    pub(crate) gone: BTreeSet<NodeId>,
    /// The joiners that the failure detector considers dead. A joiner that has since become active is not evicted.
    pub(crate) dead_joiners: BTreeSet<NodeId>,
    /// The members' memory, for the capacity rule.
    pub(super) memory: MemoryUse,
    /// The members whose pending eviction an operator has exempted from that rule.
    pub(super) forced_evictions: BTreeSet<NodeId>,
    /// The new peer addresses of members, to be proposed for the next ring.
    pub(super) moved: BTreeMap<NodeId, String>,
    /// The placements of the pending joins.
    pub(super) joiner_placements: JoinerPlacements,
    /// The next ring as an operator requested it: a new feature, a rebalance or higher limits.
    pub(super) requested: Option<RequestedRing>,
    /// Whether this node has withdrawn its join. That has no effect once it is active.
    pub(super) has_withdrawn: bool,
    pub(super) acceptor: Acceptor,
    pub(super) proposer: Proposer,
    /// This node's role in the current ring.
    pub(super) role: Role,
    /// Whether the fetch timer is armed. At most one timer of each kind is armed at a time.
    pub(super) fetch_armed: bool,
    pub(super) report_armed: bool,
    /// Set after a process pause, until a majority has confirmed the ring.
    pub(super) confirmation: Option<Confirmation>,
    pub(super) confirm_armed: bool,
}

/// A ring that an operator has requested.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct RequestedRing {
    pub(super) ring: Arc<Ring>,
    /// Whether it is exempt from the capacity rule.
    pub(super) is_forced: bool,
}

/// A node's role in its ring, with the state that the role needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role {
    /// A member of a final (non-joint) ring: no change is in progress.
    Stable,
    /// A member of a joint ring.
    Joint(Joint),
    /// Not a member.
    NonMember(NonMember),
}

/// The progress of the change in a joint ring.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Joint {
    /// The local shards that have completed their transfers.
    pub(super) shards_done: BTreeSet<u16>,
    /// The members that must report their transfers complete; `synced` holds those that have.
    pub(super) reporters: BTreeSet<NodeId>,
    pub(super) synced: BTreeSet<NodeId>,
    /// The number of reports sent, or `None` if this node has nothing to report yet.
    pub(super) reports: Option<usize>,
}

/// The state of a node that is not a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct NonMember {
    /// The members that are known to have this ring.
    pub(super) informed: BTreeSet<NodeId>,
    /// The number of rounds in which this node has requested the members' rings.
    pub(super) reports: usize,
}

impl Role {
    /// Returns a node's initial role in a newly adopted ring.
    pub(super) fn for_ring(ring: &Ring, node: NodeId) -> Self {
        match (ring.members().contains_key(&node), ring.is_joint()) {
            (false, _) => Role::NonMember(NonMember::default()),
            (true, false) => Role::Stable,
            (true, true) => Role::Joint(Joint {
                shards_done: BTreeSet::new(),
                reporters: ring.reporters(),
                synced: BTreeSet::new(),
                reports: None,
            }),
        }
    }
}

/// The confirmation of the ring since the last pause.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Confirmation {
    /// The current era (pause generation). Responses to requests of an earlier era do not count.
    pub(super) era: u64,
    /// The members that have confirmed the current ring.
    pub(super) confirmed_by: BTreeSet<NodeId>,
}

impl Topology {
    /// Creates a topology from a ring and the journaled acceptor state for the next one.
    pub fn new(config: TopologyConfig, ring: Arc<Ring>, acceptor: Acceptor) -> Self {
        Self {
            role: Role::for_ring(&ring, config.node),
            config,
            ring,
            newer_epoch: None,
            pending: BTreeMap::new(),
            gone: BTreeSet::new(),
            memory: MemoryUse::default(),
            forced_evictions: BTreeSet::new(),
            dead_joiners: BTreeSet::new(),
            moved: BTreeMap::new(),
            joiner_placements: BTreeMap::new(),
            requested: None,
            has_withdrawn: false,
            acceptor,
            proposer: Proposer::default(),
            fetch_armed: false,
            report_armed: false,
            confirmation: None,
            confirm_armed: false,
        }
    }

    /// Returns the newest ring that this node knows.
    pub fn ring(&self) -> &Arc<Ring> {
        &self.ring
    }

    /// Returns this member's acceptor state for the next ring.
    pub fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }

    /// Returns the ballot of this member's proposal in progress, if any.
    pub fn ballot(&self) -> Option<Ballot> {
        self.proposer.ballot()
    }

    /// Returns whether this node has received a member's report that its transfers for the joint ring are complete.
    pub fn has_synced(&self, node: NodeId) -> bool {
        match &self.role {
            Role::Joint(joint) => joint.synced.contains(&node),
            Role::Stable | Role::NonMember(_) => false,
        }
    }

    /// Returns whether this node is a member.
    pub fn is_member(&self) -> bool {
        self.ring.has(self.config.node)
    }

    /// Returns whether this node may exit: it is not a member, and a majority of the members know that. Until then they
    /// may need it as an acceptor for the ring that omits it.
    pub fn is_released(&self) -> bool {
        match &self.role {
            Role::NonMember(out) => self.ring.is_majority(&out.informed),
            Role::Stable | Role::Joint(_) => false,
        }
    }

    pub(super) fn send(
        &self,
        to: NodeId,
        body: impl Into<TopologyBody>,
        env: &mut impl TopologyEnv,
    ) {
        let body = Body::Topology(body.into());
        env.send(to, Message { epoch: self.ring.epoch(), body });
    }

    /// Returns whether all required members have reported.
    pub(super) fn is_synced(&self) -> bool {
        match &self.role {
            Role::Joint(joint) => joint.reporters.is_subset(&joint.synced),
            Role::Stable | Role::NonMember(_) => false,
        }
    }
}
