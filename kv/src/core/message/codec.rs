//! The encoding of a [`Body`].
//!
//! On the wire, a body has only the first four variants. Each later one is a *tagged message*: it travels in the fourth, behind a
//! zero and its tag. A SWIM message starts with its sender's id, which is never zero.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Body, Encoded, EncodedBatch, EncodedBatchAck, EncodedBundle, MessageTag};

/// The index of the variant that carries the tagged messages.
const CARRIER: u32 = 3;
/// The bytes to reserve for a short tagged message.
const TYPICAL_MESSAGE_BYTES: usize = 32;

impl Body {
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
        let mut encoded = Encoded::with_capacity(tag, TYPICAL_MESSAGE_BYTES + item_bytes);
        encoded.push(header);
        for item in items {
            encoded.extend(item);
        }
        Self::with_tag(tag, encoded)
    }

    #[inline]
    fn with_tag(tag: MessageTag, encoded: Encoded) -> Self {
        match tag {
            MessageTag::Register => Self::Register(encoded),
            MessageTag::Script => Self::Script(encoded),
            MessageTag::Batch => Self::Batch(EncodedBatch(encoded)),
            MessageTag::BatchAck => Self::BatchAck(EncodedBatchAck(encoded)),
            MessageTag::Latency => Self::Latency(encoded),
            MessageTag::RegisterBundle => Self::RegisterBundle(EncodedBundle(encoded)),
            MessageTag::HybridTime => Self::HybridTime(encoded),
        }
    }

    /// Returns the encoding of a tagged message, or `None` for any other.
    #[inline]
    pub(super) fn encoded(&self) -> Option<&Encoded> {
        match self {
            Self::Register(encoded)
            | Self::Script(encoded)
            | Self::Latency(encoded)
            | Self::HybridTime(encoded) => Some(encoded),
            Self::Batch(batch) => Some(&batch.0),
            Self::BatchAck(ack) => Some(&ack.0),
            Self::RegisterBundle(bundle) => Some(&bundle.0),
            Self::KeyRequest(_) | Self::Shard(_) | Self::Topology(_) | Self::Swim(_) => None,
        }
    }
}

impl Serialize for Body {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.encoded() {
            Some(encoded) => {
                serializer.serialize_newtype_variant("Body", CARRIER, "Gossip", encoded)
            }
            None => Self::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Body {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match Self::deserialize(deserializer)? {
            // The detector rejects, and counts, a message with an unknown tag.
            Self::Swim(bytes)
                if let [0, tag, ..] = bytes[..]
                    && let Some(tag) = MessageTag::from_repr(tag) =>
            {
                Self::with_tag(tag, Encoded(bytes))
            }
            body => body,
        })
    }
}

#[cfg(test)]
impl Body {
    /// Returns the bytes of a tagged message, with its prefix. Asserts that they decode to the same body.
    pub(crate) fn tagged_bytes(&self) -> Vec<u8> {
        let wire = postcard::to_stdvec(self).unwrap();
        assert_eq!(postcard::from_bytes(&wire).as_ref(), Ok(self));

        let (variant, bytes): (u32, Vec<u8>) = postcard::from_bytes(&wire).unwrap();
        assert_eq!(variant, CARRIER);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{
        message::{Message, batch::*},
        record::{RecordRef, Version},
        time::Timestamp,
        types::{Epoch, NodeId, OpId},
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
            body.tagged_bytes(),
            b"\0\x03\x01\x07\x04\x02\x01k\x02\x05\x02\0\x01v\x03\x01r\0\x01\x05\x02"
        );
        let message = Message { epoch: Epoch(1), body };
        assert_eq!(message.clone().for_previous_release(), std::slice::from_ref(&message));
        let requests = message.unbatched().unwrap();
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
    fn version_query_keeps_its_bytes_and_is_a_read_for_the_previous_release() {
        let mut item = Vec::new();
        BatchItem { index: 3, key: b"r", request: ItemRequest::VersionQuery }.encode(&mut item);
        assert_eq!(item, b"\x03\x01r\x04");

        let header = BatchHeader { first: OpId { shard: 1, sequence: 7 }, shards: 4 };
        let body = Body::tagged_with(MessageTag::Batch, &header, [&item[..]]);
        let message = Message { epoch: Epoch(1), body };
        assert_eq!(message.for_previous_release()[0].body.name(), "read");
    }

    #[test]
    fn hybrid_time_keeps_its_bytes() {
        let body = Body::tagged(MessageTag::HybridTime, &Timestamp(300));
        assert_eq!(body.tagged_bytes(), b"\0\x07\xac\x02");
    }
}
