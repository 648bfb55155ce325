//! Peer messages.
//!
//! Any message may be lost, delayed, duplicated or reordered. Each carries its sender's epoch. Bodies are nested by the
//! receiving state machine, so that no machine is handed another's messages.

pub(crate) mod batch;
mod extension;
mod shard;
mod summary;
mod topology;

use std::fmt;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub(crate) use self::extension::Extension;
pub use self::{
    shard::{
        KeyAnswer, KeyRequest, Offer, PulledPage, Range, RangeDiff, ShardBody, SlotPull,
        SlotsAnswer, SlotsRequest, Want,
    },
    topology::{Paxos, TopologyBody},
};
use crate::core::types::{Epoch, OpId};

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
    /// Detector to detector: an encoded SWIM message. Also carries batches, and the messages of conditional commands.
    Gossip(#[serde(with = "extension::byte_string")] Vec<u8>),
}

impl Body {
    /// Encodes an extension.
    pub(crate) fn from_extension(kind: Extension, content: &impl Serialize) -> Self {
        Self::Gossip(kind.encode(content, 0))
    }

    /// Returns the kind and the encoded content of an extension.
    #[inline]
    pub(crate) fn extension(&self) -> Option<(Extension, &[u8])> {
        let Self::Gossip(bytes) = self else { return None };
        let [0, kind, content @ ..] = &bytes[..] else { return None };
        Some((Extension::from_repr(*kind)?, content))
    }

    /// Decodes an extension, if it is a valid one of this kind.
    #[inline]
    pub(crate) fn decode_extension<T: DeserializeOwned>(&self, kind: Extension) -> Option<T> {
        postcard::from_bytes(self.extension().filter(|(own, _)| *own == kind)?.1).ok()
    }

    /// Returns the operation id of a single-key request or response.
    pub fn op(&self) -> Option<OpId> {
        match self {
            Body::KeyRequest(request) => Some(request.op()),
            Body::Shard(ShardBody::KeyAnswer(answer)) => Some(answer.op()),
            Body::Shard(_) | Body::Topology(_) | Body::Gossip(_) => None,
        }
    }

    /// Returns the size of the records in the message, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Body::KeyRequest(KeyRequest::Write { key, record, .. }) => record.bytes(key),
            Body::Shard(body) => body.bytes(),
            Body::Gossip(_) => self.extension().map_or(0, |(_, content)| content.len()),
            Body::KeyRequest(KeyRequest::Read { .. }) | Body::Topology(_) => 0,
        }
    }

    /// Returns whether the message may be sent before the sender's records are durable. This holds for single-key
    /// requests, batches of them, and clock probes.
    pub fn is_independent_of_records(&self) -> bool {
        matches!(
            self,
            Body::KeyRequest(_)
                | Body::Shard(ShardBody::Probe { .. } | ShardBody::ProbeReply { .. })
        ) || matches!(self.extension(), Some((Extension::Batch, _)))
    }

    /// Returns a short name for logs and tables.
    pub fn name(&self) -> &'static str {
        match self {
            Body::KeyRequest(request) => request.into(),
            Body::Shard(body) => body.name(),
            Body::Topology(body) => body.name(),
            Body::Gossip(_) => self.extension().map_or("gossip", |(kind, _)| kind.into()),
        }
    }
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

/// Formats a one-line summary.
impl fmt::Display for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Body::KeyRequest(request) => request.fmt(f),
            Body::Shard(body) => body.fmt(f),
            Body::Topology(body) => body.fmt(f),
            Body::Gossip(bytes) => self
                .fmt_batch(f)
                .unwrap_or_else(|| write!(f, "{} of {} bytes", self.name(), bytes.len())),
        }
    }
}

released_names!(core::message);
