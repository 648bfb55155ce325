//! Peer messages.
//!
//! Any message may be lost, delayed, duplicated or reordered. Each carries its sender's epoch. Bodies are nested by the
//! receiving state machine, so that no machine is handed another's messages.

pub(crate) mod batch;
mod body;
pub(crate) mod bundle;
mod byte_string;
mod codec;
mod encoded;
mod shard;
mod summary;
mod topology;

use serde::{Deserialize, Serialize};

pub(crate) use self::encoded::MessageTag;
pub use self::{
    batch::{EncodedBatch, EncodedBatchAck},
    bundle::EncodedBundle,
    encoded::Encoded,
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

/// A message's payload, by receiving state machine. `codec.rs` has its encoding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Body {
    /// Coordinator to replica: a request for one key, routed to the shard that has the key's slot.
    KeyRequest(KeyRequest),
    /// Shard to shard.
    Shard(ShardBody),
    /// Topology to topology.
    Topology(TopologyBody),
    /// Detector to detector: a SWIM message.
    #[serde(rename = "Gossip")]
    Swim(#[serde(with = "byte_string")] Vec<u8>),
    /// Between register machines.
    #[serde(skip)]
    Register(Encoded),
    /// Between the script caches of servers.
    #[serde(skip)]
    Script(Encoded),
    /// Coordinator to replica: several key requests.
    #[serde(skip)]
    Batch(EncodedBatch),
    /// Replica to coordinator: the answers to a batch.
    #[serde(skip)]
    BatchAck(EncodedBatchAck),
    /// Between register machines: a probe of a member's latency, or its answer.
    #[serde(skip)]
    Latency(Encoded),
    /// Between register machines: several of their messages.
    #[serde(skip)]
    RegisterBundle(EncodedBundle),
    /// Shard to all shards of a peer: the sender's hybrid time, while that is ahead of its wall clock.
    #[serde(skip)]
    HybridTime(Encoded),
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
