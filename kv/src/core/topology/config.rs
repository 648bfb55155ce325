//! The configuration and the inputs of a topology.

use std::{collections::BTreeSet, sync::Arc};

use crate::core::{
    env::TopologyTimer,
    message::{Message, TopologyBody},
    ring::{Change, Ring},
    time::Micros,
    types::{Epoch, NodeId},
};

/// The immutable configuration of a topology.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TopologyConfig {
    /// This node.
    pub node: NodeId,
    /// The node's number of shards.
    pub shards: u16,
    /// The seed for the proposer's randomized backoff.
    pub seed: u64,
    /// The interval between requests for a newer ring.
    pub fetch_every: Micros,
    /// The minimum interval between proposals.
    pub propose_every: Micros,
    /// The interval between reports that this node has completed its transfers for a joint ring.
    pub report_every: Micros,
}

/// An input to the topology.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopologyInput {
    /// A peer sent a message at a newer epoch than this node's.
    Seen(NodeId, Epoch),
    /// A peer sent a topology message.
    Message(NodeId, Message<TopologyBody>),
    /// A timer fired.
    Timer(TopologyTimer),
    /// A local shard has completed its transfers for this epoch's ring, and they are durable.
    Synced(u16, Epoch),
    /// An operator, a joiner or this node requests a change.
    Change(Change),
    /// The requester withdraws a change. A joiner that withdraws its own join has itself dropped from the ring.
    Withdraw(Change),
    /// The complete set of members that the failure detector considers permanently down.
    Gone(BTreeSet<NodeId>),
    /// An operator forces a ring.
    Install(Arc<Ring>),
    /// The node was paused, and this era (pause generation) begins.
    Paused(u64),
}
