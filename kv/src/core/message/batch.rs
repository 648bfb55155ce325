//! Batches: the reads, the version queries or the writes of one coordinating shard for one replica, in one message with one acknowledgement.
//!
//! A batch stands for the [`KeyRequest`]s with consecutive operation ids, and its acknowledgement for their answers. A
//! replica that has anything to report about an item sends the ordinary answer instead.

use serde::{Deserialize, Serialize};

use super::{
    encoded::Encoded,
    shard::{KeyAnswer, KeyRequest},
};
use crate::core::{
    canonical,
    record::{Record, RecordRef, Version},
    time::{Deadline, Timestamp},
    types::{Key, MAX_KEY_BYTES, MAX_VALUE_BYTES, OpId, Value},
};

/// The maximum number of items in a batch, so that a set of them fits in a word.
pub(crate) const MAX_BATCH_ITEMS: usize = 64;

/// A larger value travels alone, so that it delays no other request.
pub(crate) const MAX_BATCHED_VALUE_BYTES: usize = 2 * 1024;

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
    #[serde(serialize_with = "super::byte_string::serialize")]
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
        #[serde(serialize_with = "super::byte_string::serialize")] &'a [u8],
    ),
    /// A read from a coordinator that is not a replica. The acknowledgement carries the record.
    Fetch,
    /// The first phase of a LINEARIZABLE write. The acknowledgement has one timestamp for all such items. Needs peer
    /// protocol 24.
    VersionQuery,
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
        #[serde(serialize_with = "super::byte_string::serialize")] &'a [u8],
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
    /// A timestamp that the coordinator's clock must pass. For reads, it is the highest GC horizon among the keys for which
    /// neither side has a record. For version queries, it is no lower than any version or GC horizon of the keys.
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
    /// Returns the read that compares a replica's record with this one.
    ///
    /// A tombstone has the version of the value that has expired into it, so a replica's agreement would not show
    /// which of them it holds. Its record is fetched instead.
    #[inline]
    pub(crate) fn comparison(index: u8, key: &'a [u8], record: Option<&Record>) -> Self {
        let request = match record {
            Some(Record { value: None, .. }) => ItemRequest::Fetch,
            _ => ItemRequest::Read(record.map(|record| record.version)),
        };
        Self { index, key, request }
    }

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
            ItemRequest::Read(_) | ItemRequest::Fetch | ItemRequest::VersionQuery => return None,
            ItemRequest::Delete(version) => (version, None, None),
            ItemRequest::Write(version, deadline, value) => (version, deadline, Some(value)),
        };
        Some(RecordRef { key: self.key, version, value, deadline })
    }

    /// Returns the request that the item stands for.
    pub(crate) fn to_request(self, first: OpId) -> KeyRequest {
        let op = first.plus(self.index.into());
        let key = Key::trusted(self.key);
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

/// An encoded batch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EncodedBatch(pub(super) Encoded);

impl EncodedBatch {
    /// Returns the header and the items. The items end at the first invalid one.
    #[inline]
    pub(crate) fn decode(&self) -> Option<(BatchHeader, impl Iterator<Item = BatchItem<'_>>)> {
        let (header, rest) = postcard::take_from_bytes(self.0.content()).ok()?;
        Some((header, decode_items(rest).take_while(BatchItem::is_valid)))
    }

    /// Returns whether the items are version queries. Those of one batch are all of one kind.
    pub fn has_version_queries(&self) -> bool {
        let first = self.decode().and_then(|(_, mut items)| items.next());
        first.is_some_and(|item| matches!(item.request, ItemRequest::VersionQuery))
    }

    /// Returns the requests that the batch stands for.
    pub(super) fn requests(&self) -> Option<impl Iterator<Item = KeyRequest>> {
        let (header, items) = self.decode()?;
        Some(items.map(move |item| item.to_request(header.first)))
    }
}

/// An encoded acknowledgement of a batch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EncodedBatchAck(pub(super) Encoded);

impl EncodedBatchAck {
    /// Returns the id of the batch.
    #[inline]
    pub(crate) fn first(&self) -> Option<OpId> {
        postcard::from_bytes(self.0.content()).ok()
    }

    /// Returns the acknowledgement, and the responses to fetches with their indices. They end at the first invalid one.
    #[inline]
    pub(crate) fn decode(&self) -> Option<(BatchAck, impl Iterator<Item = (usize, Fetched<'_>)>)> {
        let (ack, rest) = postcard::take_from_bytes(self.0.content()).ok()?;
        let responses = decode_items(rest).map_while(|(index, fetched): (u8, Fetched<'_>)| {
            let is_too_long =
                matches!(fetched, Fetched::Value(.., value) if value.len() > MAX_VALUE_BYTES);
            (usize::from(index) < MAX_BATCH_ITEMS && !is_too_long)
                .then_some((index.into(), fetched))
        });
        Some((ack, responses))
    }

    /// Returns the answers that the acknowledgement stands for: those of its set of items, and those of its fetches.
    pub(super) fn answers(
        &self,
    ) -> Option<(impl Iterator<Item = KeyAnswer>, impl Iterator<Item = KeyAnswer>)> {
        let (BatchAck { first, items, is_write, horizon }, fetched) = self.decode()?;
        let acknowledged = indices(items).map(move |index| {
            let op = first.plus(index);
            if is_write {
                KeyAnswer::Written { op, again: false, newer: None }
            } else {
                KeyAnswer::Found { op, record: None, horizon }
            }
        });
        Some((acknowledged, fetched.map(move |it| answer_of(first, it))))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::message::{Body, MessageTag};

    #[test]
    fn batch_ack_ends_at_an_index_beyond_the_batch() {
        let ack = BatchAck {
            first: OpId { shard: 0, sequence: 0 },
            items: 0,
            is_write: false,
            horizon: Timestamp(0),
        };
        let mut bytes = postcard::to_stdvec(&ack).unwrap();
        for index in [MAX_BATCH_ITEMS - 1, MAX_BATCH_ITEMS, 0] {
            Fetched::Absent(Timestamp(0)).encode(index as u8, &mut bytes);
        }
        let body = Body::tagged_with(MessageTag::BatchAck, &(), [&bytes[..]]);
        let Body::BatchAck(ack) = body else { panic!("{body:?}") };
        assert_eq!(ack.decode().unwrap().1.count(), 1);
    }
}
