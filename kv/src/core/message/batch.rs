//! Batches: the reads or the writes of one coordinating shard for one replica, in one message with one acknowledgement.
//!
//! A batch stands for the [`KeyRequest`]s with consecutive operation ids, and its acknowledgement for their answers. A
//! replica that has anything to report about an item sends the ordinary answer instead. A peer of an earlier release gets
//! the requests one by one ([`Message::unbatched`]).

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Body, Extension, KeyAnswer, KeyRequest, Message};
use crate::core::{
    canonical,
    record::{Record, RecordRef, Version},
    time::{Deadline, Timestamp},
    types::{Key, MAX_KEY_BYTES, MAX_VALUE_BYTES, OpId, Value},
};

/// The maximum number of items in a batch, so that a set of them fits in a word.
pub(crate) const MAX_BATCH_ITEMS: usize = 64;

/// A larger value travels alone, so that it delays no other request.
const MAX_BATCHED_VALUE_BYTES: usize = 2 * 1024;

/// Returns whether a value, or a tombstone, may travel in a batch or in its acknowledgement.
#[inline]
pub(crate) fn fits_in_batch(value: Option<impl AsRef<[u8]>>) -> bool {
    value.is_none_or(|value| value.as_ref().len() <= knob!(MAX_BATCHED_VALUE_BYTES))
}

/// The start of a batch. The items follow.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct BatchHeader {
    /// The operation id of the item at index 0.
    pub first: OpId,
    /// The sender's number of shards.
    pub shards: u16,
}

/// A request in a batch, which borrows its bytes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct BatchItem<'a> {
    /// The position in the coordinator's batch. A replica gets only the items of its slots.
    pub index: u8,
    #[serde(serialize_with = "super::extension::byte_string::serialize")]
    pub key: &'a [u8],
    #[serde(borrow)]
    pub request: ItemRequest<'a>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum ItemRequest<'a> {
    /// A read, with the version that the coordinator holds. A replica that agrees sends no record.
    Read(Option<Version>),
    Delete(Version),
    Write(
        Version,
        Option<Deadline>,
        #[serde(serialize_with = "super::extension::byte_string::serialize")] &'a [u8],
    ),
    /// A read from a coordinator that is no replica. The acknowledgement carries the record. Needs peer protocol 20.
    Fetch,
}

/// A replica's response to an [`ItemRequest::Fetch`], which borrows its bytes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Fetched<'a> {
    /// The replica has no record, and this GC horizon.
    Absent(Timestamp),
    Tombstone(Version),
    Value(
        Version,
        Option<Deadline>,
        #[serde(serialize_with = "super::extension::byte_string::serialize")] &'a [u8],
    ),
}

impl<'a> Fetched<'a> {
    /// Returns the response of a replica that holds this record.
    #[inline]
    pub(crate) fn of(RecordRef { version, value, deadline, .. }: RecordRef<'a>) -> Self {
        value.map_or(Self::Tombstone(version), |value| Self::Value(version, deadline, value))
    }

    /// Appends the encoding, as the response to the item at an index.
    #[inline]
    pub(crate) fn encode(self, index: u8, out: &mut Vec<u8>) {
        canonical::append(&(index, self), out).expect("encoding into a Vec cannot fail");
    }

    /// Returns the version, and the GC horizon as in [`KeyAnswer::Found`].
    #[inline]
    pub(crate) fn summary(self) -> (Option<Version>, Timestamp) {
        match self {
            Self::Absent(horizon) => (None, horizon),
            Self::Tombstone(version) | Self::Value(version, ..) => (Some(version), Timestamp(0)),
        }
    }

    /// Returns a copy of the record.
    #[inline]
    pub(crate) fn record(self) -> Option<Record> {
        match self {
            Self::Absent(_) => None,
            Self::Tombstone(version) => Some(Record { version, value: None }),
            Self::Value(version, deadline, value) => {
                Some(Record { version, value: Some(Value::trusted(value).until(deadline)) })
            }
        }
    }
}

/// The acknowledgement of the items that a replica has stored, or on which it agrees. The responses to fetches follow, each
/// after its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchAck {
    /// The id of the batch. It comes first, so that routing decodes nothing else.
    pub first: OpId,
    /// One bit for each index.
    pub items: u64,
    pub is_write: bool,
    /// The highest GC horizon among the keys for which neither side has a record.
    pub horizon: Timestamp,
}

impl OpId {
    /// Returns the id of the item at an index of the batch that this id begins.
    pub(crate) fn plus(self, index: usize) -> Self {
        Self { sequence: self.sequence.wrapping_add(index as u64), ..self }
    }
}

/// Returns the indices in a set of items, in ascending order.
pub(crate) fn indices(mut items: u64) -> impl Iterator<Item = usize> + Clone {
    std::iter::from_fn(move || {
        let index = (items != 0).then(|| items.trailing_zeros() as usize)?;
        items &= items - 1;
        Some(index)
    })
}

impl<'a> BatchItem<'a> {
    /// Returns the write of a record.
    pub(crate) fn write(
        index: u8,
        RecordRef { key, version, value, deadline }: RecordRef<'a>,
    ) -> Self {
        Self {
            index,
            key,
            request: value.map_or(ItemRequest::Delete(version), |value| {
                ItemRequest::Write(version, deadline, value)
            }),
        }
    }

    /// Appends the encoding.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        canonical::append(self, out).expect("encoding into a Vec cannot fail");
    }

    /// Returns the record, if this is a write.
    #[inline]
    pub(crate) fn record(&self) -> Option<RecordRef<'a>> {
        let (version, deadline, value) = match self.request {
            ItemRequest::Read(_) | ItemRequest::Fetch => return None,
            ItemRequest::Delete(version) => (version, None, None),
            ItemRequest::Write(version, deadline, value) => (version, deadline, Some(value)),
        };
        Some(RecordRef { key: self.key, version, value, deadline })
    }

    /// Returns the request that the item stands for.
    pub(crate) fn to_request(self, first: OpId) -> KeyRequest {
        let (op, key) = (first.plus(self.index.into()), Key::trusted(self.key));
        match self.record() {
            Some(record) => KeyRequest::Write {
                op,
                again: false,
                key,
                record: record.record(),
                sure_upto: Timestamp(0),
            },
            None => KeyRequest::Read { op, key },
        }
    }

    fn is_valid(&self) -> bool {
        usize::from(self.index) < MAX_BATCH_ITEMS
            && self.key.len() <= MAX_KEY_BYTES
            && self
                .record()
                .and_then(|record| record.value)
                .is_none_or(|value| value.len() <= MAX_VALUE_BYTES)
    }
}

impl Body {
    /// Encodes a batch from its encoded items, which have `bytes` bytes in all.
    pub(crate) fn from_batch<'a>(
        header: BatchHeader,
        items: impl Iterator<Item = &'a [u8]>,
        bytes: usize,
    ) -> Self {
        let mut encoded = Extension::Batch.encode(&header, bytes);
        items.for_each(|item| encoded.extend_from_slice(item));
        Self::Gossip(encoded)
    }

    /// Encodes an acknowledgement, with the encoded responses to fetches.
    pub(crate) fn from_batch_ack(ack: &BatchAck, fetched: &[u8]) -> Self {
        let mut encoded = Extension::BatchAck.encode(ack, fetched.len());
        encoded.extend_from_slice(fetched);
        Self::Gossip(encoded)
    }

    /// Returns the acknowledgement and the responses to fetches with their indices, if this is an acknowledgement. The
    /// responses end at the first invalid one.
    #[inline]
    pub(crate) fn batch_ack(
        &self,
    ) -> Option<(BatchAck, impl Iterator<Item = (usize, Fetched<'_>)>)> {
        let (Extension::BatchAck, content) = self.extension()? else { return None };
        let (ack, rest) = postcard::take_from_bytes(content).ok()?;
        let responses = decode_items(rest).map_while(|(index, fetched): (u8, Fetched<'_>)| {
            let is_too_long =
                matches!(fetched, Fetched::Value(.., value) if value.len() > MAX_VALUE_BYTES);
            (usize::from(index) < MAX_BATCH_ITEMS && !is_too_long)
                .then_some((index.into(), fetched))
        });
        Some((ack, responses))
    }

    /// Formats a batch or its acknowledgement. Returns `None` for any other message.
    pub(super) fn fmt_batch(&self, f: &mut fmt::Formatter<'_>) -> Option<fmt::Result> {
        let parts: Vec<String> = match self.batch() {
            Some((header, items)) => {
                items.map(|item| format!("[{}]", item.to_request(header.first))).collect()
            }
            None => {
                let (BatchAck { first, items, .. }, fetched) = self.batch_ack()?;
                let acknowledged =
                    indices(items).map(|index| format!("#{}", first.plus(index).sequence));
                acknowledged
                    .chain(fetched.map(|it| format!("[{}]", Body::from(answer_of(first, it)))))
                    .collect()
            }
        };
        Some(write!(f, "{} {}", self.name(), parts.join(" ")))
    }

    /// Returns the header and the items, if this is a batch. The items end at the first invalid one.
    #[inline]
    pub(crate) fn batch(&self) -> Option<(BatchHeader, impl Iterator<Item = BatchItem<'_>>)> {
        let (Extension::Batch, content) = self.extension()? else { return None };
        let (header, rest) = postcard::take_from_bytes(content).ok()?;
        Some((header, decode_items(rest).take_while(BatchItem::is_valid)))
    }
}

/// Decodes consecutive items, up to the first that is malformed.
#[inline]
fn decode_items<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> impl Iterator<Item = T> {
    let mut decoder = postcard::Deserializer::from_bytes(bytes);
    std::iter::from_fn(move || T::deserialize(&mut decoder).ok()).take(MAX_BATCH_ITEMS)
}

/// Returns the answer that the response to a fetch stands for.
fn answer_of(first: OpId, (index, fetched): (usize, Fetched<'_>)) -> KeyAnswer {
    KeyAnswer::Found {
        op: first.plus(index),
        record: fetched.record(),
        horizon: fetched.summary().1,
    }
}

impl Message {
    /// Returns the requests that a batch stands for, or the answers that its acknowledgement stands for. An agreement
    /// has no record here: it stands for the coordinator's own. Returns `None` for any other message.
    #[doc(hidden)]
    pub fn unbatched(&self) -> Option<Vec<Message>> {
        let message = |body| Message { epoch: self.epoch, body };
        if let Some((header, items)) = self.body.batch() {
            return Some(items.map(|item| message(item.to_request(header.first).into())).collect());
        }
        let (BatchAck { first, items, is_write, horizon }, fetched) = self.body.batch_ack()?;
        let answer = |op| match is_write {
            true => KeyAnswer::Written { op, again: false, newer: None },
            false => KeyAnswer::Found { op, record: None, horizon },
        };
        let acknowledged = indices(items).map(|index| answer(first.plus(index)));
        let answers = acknowledged.chain(fetched.map(|it| answer_of(first, it)));
        Some(answers.map(|answer| message(answer.into())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::types::{Epoch, NodeId};

    #[test]
    fn batch_keeps_its_bytes_and_stands_for_its_requests() {
        let (first, version) =
            (OpId { shard: 1, sequence: 7 }, Version { timestamp: Timestamp(5), node: NodeId(2) });
        let write = BatchItem::write(
            2,
            RecordRef { key: b"k", version, value: Some(b"v"), deadline: None },
        );
        let read = BatchItem { index: 3, key: b"r", request: ItemRequest::Read(Some(version)) };
        let mut items = Vec::new();
        [write, read].iter().for_each(|item| item.encode(&mut items));
        let body = Body::from_batch(BatchHeader { first, shards: 4 }, [&items[..]].into_iter(), 0);
        assert_eq!(
            body,
            Body::Gossip(
                b"\0\x03\x01\x07\x04\x02\x01k\x02\x05\x02\0\x01v\x03\x01r\0\x01\x05\x02".into()
            )
        );
        let requests = Message { epoch: Epoch(1), body }.unbatched().unwrap();
        let described: Vec<_> =
            requests.iter().map(|it| (it.body.name(), it.body.op().unwrap().sequence)).collect();
        assert_eq!(described, [("write", 9), ("read", 10)]);
    }

    #[test]
    fn fetch_responses_keep_their_bytes_and_end_at_an_invalid_index() {
        let (first, version) =
            (OpId { shard: 1, sequence: 7 }, Version { timestamp: Timestamp(5), node: NodeId(2) });
        let mut bytes = Vec::new();
        BatchItem { index: 3, key: b"r", request: ItemRequest::Fetch }.encode(&mut bytes);
        assert_eq!(std::mem::take(&mut bytes), b"\x03\x01r\x03");
        Fetched::Absent(Timestamp(4)).encode(1, &mut bytes);
        Fetched::Tombstone(version).encode(2, &mut bytes);
        Fetched::Value(version, None, b"v").encode(3, &mut bytes);
        assert_eq!(bytes, b"\x01\0\x04\x02\x01\x05\x02\x03\x02\x05\x02\0\x01v");
        Fetched::Tombstone(version).encode(64, &mut bytes);
        let ack = BatchAck { first, items: 1, is_write: false, horizon: Timestamp(0) };
        let body = Body::from_batch_ack(&ack, &bytes);
        let answers = Message { epoch: Epoch(1), body }.unbatched().unwrap();
        assert!(answers.iter().map(|it| it.body.op().unwrap().sequence).eq(7..=10));
    }
}
