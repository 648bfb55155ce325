//! Peer messages. A tagged message travels in [`Body::Gossip`], behind a zero and its tag. A SWIM message starts with its
//! sender's id, which is never zero.

use std::fmt;

use serde::{Serialize, de::DeserializeOwned};

use crate::core::{
    canonical,
    message::{
        Body, KeyRequest, Message, ShardBody, TopologyBody,
        batch::{EncodedBatch, EncodedBatchAck},
    },
    types::OpId,
};

/// The newest version of the peer protocol.
///
/// | version | adds |
/// | --- | --- |
/// | 16 | the handshake and the messages of `wire` |
/// | 17 | each side's `Lineage`; `Status` frames from the acceptor to the dialer |
/// | 18 | links from a member at a new address; `Vitals` with each status; `RingSettings` in a join request |
/// | 19 | batches, conditional writes and the exchange of scripts; the grace period of tombstones with each status |
/// | 20 | fetches: batched reads from a coordinator that is not a replica |
/// | 21 | latency probes; split batches of conditional commands; acknowledged bytes; the largest record with each status; rings with sections; each process's zone, weight and memory limits |
/// | 22 | bundles of register messages |
/// | 23 | the hybrid time of a clock that has a lead |
/// | 24 | version queries: the first phase of LINEARIZABLE writes, in batches |
pub(crate) const NEWEST_PROTOCOL: u16 = 24;
/// The version that added flow control, latency probes and split batches.
pub(crate) const WITH_FLOW_CONTROL: u16 = 21;
/// The version that added bundles of register messages.
const WITH_BUNDLES: u16 = 22;
/// The version that added the hybrid time.
const WITH_HYBRID_TIME: u16 = 23;
/// The version that added version queries to batches.
const WITH_VERSION_QUERIES: u16 = 24;
/// The bytes to reserve for a short tagged message.
const TYPICAL_MESSAGE_BYTES: usize = 32;

/// The meaning of a [`Body`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Payload<'a> {
    /// See [`Body::KeyRequest`].
    KeyRequest(&'a KeyRequest),
    /// See [`Body::Shard`].
    Shard(&'a ShardBody),
    /// See [`Body::Topology`].
    Topology(&'a TopologyBody),
    /// Detector to detector: a SWIM message.
    Swim(&'a [u8]),
    /// Between register machines.
    Register(Encoded<'a>),
    /// Between the script caches of servers.
    Script(Encoded<'a>),
    /// Coordinator to replica: several key requests.
    Batch(EncodedBatch<'a>),
    /// Replica to coordinator: the answers to a batch.
    BatchAck(EncodedBatchAck<'a>),
    /// Between register machines: a probe of a member's latency, or its answer.
    Latency(Encoded<'a>),
    /// Between register machines: several of their messages.
    RegisterBundle(EncodedBundle<'a>),
    /// Shard to all shards of a peer: the sender's hybrid time, while that is ahead of its wall clock.
    HybridTime(Encoded<'a>),
}

/// The byte that identifies each tagged message.
#[derive(Clone, Copy, Debug, strum::FromRepr, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
#[repr(u8)]
pub(crate) enum MessageTag {
    Register = 1,
    Script = 2,
    Batch = 3,
    BatchAck = 4,
    Latency = 5,
    RegisterBundle = 6,
    HybridTime = 7,
}

/// The content of a tagged message, which is decoded on demand.
#[derive(Clone, Copy, Debug)]
pub struct Encoded<'a>(pub(super) &'a [u8]);

/// The content of a bundle.
#[derive(Clone, Copy, Debug)]
pub struct EncodedBundle<'a>(pub(super) &'a [u8]);

impl Encoded<'_> {
    /// Decodes the content, unless it is malformed.
    pub(crate) fn decode<T: DeserializeOwned>(self) -> Option<T> {
        postcard::from_bytes(self.0).ok()
    }
}

impl Body {
    /// Returns what the message means.
    #[inline]
    pub fn payload(&self) -> Payload<'_> {
        match self {
            Self::KeyRequest(request) => Payload::KeyRequest(request),
            Self::Shard(body) => Payload::Shard(body),
            Self::Topology(body) => Payload::Topology(body),
            Self::Gossip(bytes) => match self.tag() {
                // The detector also rejects, and counts, a message with an unknown tag.
                None => Payload::Swim(bytes),
                Some((MessageTag::Register, content)) => Payload::Register(Encoded(content)),
                Some((MessageTag::RegisterBundle, content)) => {
                    Payload::RegisterBundle(EncodedBundle(content))
                }
                Some((MessageTag::Script, content)) => Payload::Script(Encoded(content)),
                Some((MessageTag::Latency, content)) => Payload::Latency(Encoded(content)),
                Some((MessageTag::HybridTime, content)) => Payload::HybridTime(Encoded(content)),
                Some((MessageTag::Batch, content)) => Payload::Batch(EncodedBatch(content)),
                Some((MessageTag::BatchAck, content)) => {
                    Payload::BatchAck(EncodedBatchAck(content))
                }
            },
        }
    }

    /// Returns the oldest version of the peer protocol in which the message may be sent.
    fn min_protocol(&self) -> u16 {
        match self.payload() {
            Payload::HybridTime(_) => WITH_HYBRID_TIME,
            Payload::KeyRequest(_)
            | Payload::Shard(_)
            | Payload::Topology(_)
            | Payload::Swim(_) => 16,
            Payload::Register(_) | Payload::Script(_) | Payload::BatchAck(_) => 19,
            Payload::Batch(batch) if batch.has_version_queries() => WITH_VERSION_QUERIES,
            // Protocol 19 has batches, but no fetches in them.
            Payload::Batch(_) => 20,
            Payload::Latency(_) => WITH_FLOW_CONTROL,
            Payload::RegisterBundle(_) => WITH_BUNDLES,
        }
    }

    #[inline]
    pub(super) fn tag(&self) -> Option<(MessageTag, &[u8])> {
        let Self::Gossip(bytes) = self else { return None };
        let [0, tag, content @ ..] = &bytes[..] else { return None };
        Some((MessageTag::from_repr(*tag)?, content))
    }

    /// Encodes a [`Payload::Swim`].
    pub(crate) fn swim(bytes: Vec<u8>) -> Self {
        Self::Gossip(bytes)
    }

    /// Encodes a tagged message.
    pub(crate) fn tagged(tag: MessageTag, content: &impl Serialize) -> Self {
        Self::tagged_with(tag, content, [])
    }

    /// Encodes a tagged message from a header, and items that are encoded already.
    pub(crate) fn tagged_with<'a>(
        tag: MessageTag,
        header: &impl Serialize,
        items: impl IntoIterator<Item = &'a [u8]> + Clone,
    ) -> Self {
        let item_bytes: usize = items.clone().into_iter().map(<[u8]>::len).sum();
        let mut bytes = Vec::with_capacity(TYPICAL_MESSAGE_BYTES + item_bytes);
        bytes.extend([0, tag as u8]);
        canonical::append(header, &mut bytes).expect("encoding into a Vec cannot fail");
        for item in items {
            bytes.extend_from_slice(item);
        }
        let body = Self::Gossip(bytes);
        debug_assert!(body.min_protocol() <= NEWEST_PROTOCOL, "{tag:?} needs a newer protocol");
        body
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
            Body::Gossip(_) => self.tag().map_or(0, |(_, content)| content.len()),
            Body::KeyRequest(KeyRequest::Read { .. }) | Body::Topology(_) => 0,
        }
    }

    /// Returns whether the message may be sent before the sender's records are durable. This holds for single-key
    /// requests, batches of them, and the messages of clocks.
    pub fn is_independent_of_records(&self) -> bool {
        matches!(
            self.payload(),
            Payload::KeyRequest(_)
                | Payload::Batch(_)
                | Payload::HybridTime(_)
                | Payload::Shard(ShardBody::Probe { .. } | ShardBody::ProbeReply { .. })
        )
    }

    /// Returns a short name for logs and tables.
    pub fn name(&self) -> &'static str {
        match self {
            Body::KeyRequest(request) => request.into(),
            Body::Shard(body) => body.name(),
            Body::Topology(body) => body.name(),
            Body::Gossip(_) => self.tag().map_or("gossip", |(tag, _)| tag.into()),
        }
    }

    /// Describes the items of a batch or of its acknowledgement.
    fn describe_items(&self) -> Option<Vec<String>> {
        if let Payload::Batch(batch) = self.payload() {
            return Some(batch.requests()?.map(|request| format!("[{request}]")).collect());
        }
        let Payload::BatchAck(ack) = self.payload() else { return None };
        let (acknowledged, fetched) = ack.answers()?;
        let acknowledged = acknowledged.map(|answer| format!("#{}", answer.op().sequence));
        Some(
            acknowledged.chain(fetched.map(|answer| format!("[{}]", Body::from(answer)))).collect(),
        )
    }
}

/// Formats a one-line summary.
impl fmt::Display for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Body::KeyRequest(request) => request.fmt(f),
            Body::Shard(body) => body.fmt(f),
            Body::Topology(body) => body.fmt(f),
            Body::Gossip(bytes) => match self.describe_items() {
                Some(items) => write!(f, "{} {}", self.name(), items.join(" ")),
                None => write!(f, "{} of {} bytes", self.name(), bytes.len()),
            },
        }
    }
}

impl Message {
    /// Returns the requests that a batch stands for, the answers that its acknowledgement stands for, or the messages of a
    /// bundle. An agreement has no record here: it stands for the coordinator's own. Returns `None` for any other message.
    #[doc(hidden)]
    pub fn unbatched(&self) -> Option<Vec<Message>> {
        let message = |body| Message { epoch: self.epoch, body };
        if let Payload::RegisterBundle(bundle) = self.body.payload() {
            let single = |it: Encoded<'_>| Body::tagged_with(MessageTag::Register, &(), [it.0]);
            return Some(bundle.messages()?.into_iter().map(single).map(message).collect());
        }
        if let Payload::Batch(batch) = self.body.payload() {
            return Some(batch.requests()?.map(|request| message(request.into())).collect());
        }
        let Payload::BatchAck(ack) = self.body.payload() else { return None };
        let (acknowledged, fetched) = ack.answers()?;
        Some(acknowledged.chain(fetched).map(|answer| message(answer.into())).collect())
    }

    /// Returns what a peer that speaks this version of the protocol gets: the message itself, its older equivalent, or
    /// nothing.
    pub fn for_protocol(self, version: u16) -> Vec<Message> {
        match self.body.payload() {
            _ if self.body.min_protocol() <= version => vec![self],
            Payload::Batch(_) | Payload::RegisterBundle(_) => {
                let parts = self.unbatched().unwrap_or_default().into_iter();
                parts.filter(|part| part.body.min_protocol() <= version).collect()
            }
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{
        message::batch::*,
        record::{RecordRef, Version},
        time::Timestamp,
        types::{Epoch, NodeId},
    };

    #[test]
    fn batch_keeps_its_bytes_and_stands_for_its_requests() {
        let first = OpId { shard: 1, sequence: 7 };
        let version = Version { timestamp: Timestamp(5), node: NodeId(2) };
        let write = BatchItem::write(
            2,
            RecordRef { key: b"k", version, value: Some(b"v"), deadline: None },
        );
        let read = BatchItem { index: 3, key: b"r", request: ItemRequest::Read(Some(version)) };
        let mut items = Vec::new();
        for item in [write, read].iter() {
            item.encode(&mut items);
        }
        let body =
            Body::tagged_with(MessageTag::Batch, &BatchHeader { first, shards: 4 }, [&items[..]]);
        assert_eq!(
            body,
            Body::Gossip(
                b"\0\x03\x01\x07\x04\x02\x01k\x02\x05\x02\0\x01v\x03\x01r\0\x01\x05\x02".into()
            )
        );
        let message = Message { epoch: Epoch(1), body };
        assert_eq!(message.clone().for_protocol(20), std::slice::from_ref(&message));
        let requests = message.for_protocol(19);
        let described: Vec<_> =
            requests.iter().map(|it| (it.body.name(), it.body.op().unwrap().sequence)).collect();
        assert_eq!(described, [("write", 9), ("read", 10)]);
    }

    #[test]
    fn fetch_responses_keep_their_bytes_and_end_at_an_invalid_index() {
        let first = OpId { shard: 1, sequence: 7 };
        let version = Version { timestamp: Timestamp(5), node: NodeId(2) };
        let mut bytes = Vec::new();
        BatchItem { index: 3, key: b"r", request: ItemRequest::Fetch }.encode(&mut bytes);
        assert_eq!(std::mem::take(&mut bytes), b"\x03\x01r\x03");
        Fetched::Absent(Timestamp(4)).encode(1, &mut bytes);
        Fetched::Tombstone(version).encode(2, &mut bytes);
        Fetched::Value(version, None, b"v").encode(3, &mut bytes);
        assert_eq!(bytes, b"\x01\0\x04\x02\x01\x05\x02\x03\x02\x05\x02\0\x01v");
        Fetched::Tombstone(version).encode(64, &mut bytes);
        let ack = BatchAck { first, items: 1, is_write: false, horizon: Timestamp(0) };
        let body = Body::tagged_with(MessageTag::BatchAck, &ack, [&bytes[..]]);
        let answers = Message { epoch: Epoch(1), body }.unbatched().unwrap();
        assert!(answers.iter().map(|it| it.body.op().unwrap().sequence).eq(7..=10));
    }

    #[test]
    fn version_query_keeps_its_bytes_and_is_a_read_before_protocol_24() {
        let mut item = Vec::new();
        BatchItem { index: 3, key: b"r", request: ItemRequest::VersionQuery }.encode(&mut item);
        assert_eq!(item, b"\x03\x01r\x04");

        let header = BatchHeader { first: OpId { shard: 1, sequence: 7 }, shards: 4 };
        let body = Body::tagged_with(MessageTag::Batch, &header, [&item[..]]);
        let message = Message { epoch: Epoch(1), body };
        let names = [23, 24].map(|version| message.clone().for_protocol(version)[0].body.name());
        assert_eq!(names, ["read", "batch"]);
    }

    #[test]
    fn hybrid_time_keeps_its_bytes_and_needs_protocol_23() {
        let body = Body::tagged(MessageTag::HybridTime, &Timestamp(300));
        assert_eq!(body, Body::Gossip(b"\0\x07\xac\x02".into()));

        let message = Message { epoch: Epoch(1), body };
        assert_eq!([22, 23].map(|version| message.clone().for_protocol(version).len()), [0, 1]);
    }

    #[test]
    fn tagged_message_is_withheld_from_a_peer_that_predates_it() {
        let message = Message { epoch: Epoch(1), body: Body::tagged(MessageTag::Script, &()) };
        assert_eq!([18, 19].map(|version| message.clone().for_protocol(version).len()), [0, 1]);
    }
}
