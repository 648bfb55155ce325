//! Peer messages.
//!
//! Any message may be lost, delayed, duplicated or reordered. Each carries its sender's epoch. Bodies are nested by the
//! receiving state machine, so that no machine is handed another's messages.

pub(crate) mod batch;
mod byte_string;
mod shard;
mod summary;
mod topology;

use serde::{Deserialize, Serialize};

pub use self::{
    shard::{
        KeyAnswer, KeyRequest, Offer, PulledPage, Range, RangeDiff, ShardBody, SlotPull,
        SlotsAnswer, SlotsRequest, Want,
    },
    topology::{Paxos, TopologyBody},
};
use crate::core::types::Epoch;

/// A message with its sender's epoch. `B` is the body for any state machine, or for one in particular.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Message<B = Body> {
    /// The epoch of the sending shard or topology, at the time of sending.
    pub epoch: Epoch,
    /// The payload.
    pub body: B,
}

/// A message's payload, by receiving state machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Body {
    /// Coordinator to replica: a request for one key, routed to the shard that has the key's slot.
    KeyRequest(KeyRequest),
    /// Shard to shard.
    Shard(ShardBody),
    /// Topology to topology.
    Topology(TopologyBody),
    /// Any other message, encoded. [`Body::payload`] returns its kind.
    Gossip(#[serde(with = "byte_string")] Vec<u8>),
}

impl<B: Into<ShardBody>> From<B> for Body {
    fn from(body: B) -> Self {
        Body::Shard(body.into())
    }
}

impl From<KeyRequest> for Body {
    fn from(request: KeyRequest) -> Self {
        Body::KeyRequest(request)
    }
}

impl From<TopologyBody> for Body {
    fn from(body: TopologyBody) -> Self {
        Body::Topology(body)
    }
}

impl From<Paxos> for Body {
    fn from(paxos: Paxos) -> Self {
        Body::Topology(paxos.into())
    }
}

released_names!(core::message);
