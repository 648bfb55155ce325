//! Journal entries, and their encoding.
//!
//! On disk, a register or a correction has the form of dropped hints, for a node id that no member can have. The keys are the
//! pieces of its content.

use std::sync::Arc;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned,
    ser::SerializeTupleVariant as _,
};

use crate::core::{
    record::{Hint, Record, RecordRef},
    ring::{Acceptor, Ring},
    time::Timestamp,
    types::{Epoch, Incarnation, Key, MAX_KEY_BYTES, NodeId, Slot},
};

/// The index of [`Entry::HintsDropped`].
const CARRIER: u32 = 9;
const REGISTER_ID: NodeId = NodeId(0);
const CORRECTION_ID: NodeId = NodeId(u32::MAX);

/// A journal entry: state that must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Entry {
    /// This incarnation opened the journal.
    Opened(Incarnation),
    /// The journal belongs to this member.
    Member(NodeId),
    /// The clock's high-water mark: no timestamp at or above it has been issued or observed.
    ClockFloor(Timestamp),
    /// A record was merged.
    Record(Key, Record),
    /// The records of these keys of a slot were dropped, because other members now own them.
    Dropped(Slot, Vec<Key>),
    /// A ring was adopted. A shard responds at the ring's epoch only after this entry is durable.
    Ring(Arc<Ring>),
    /// The Paxos acceptor state for the ring that follows this epoch.
    Acceptor(Epoch, Acceptor),
    /// The tombstones of these keys were purged, and the slot's GC horizon advanced to this timestamp. From then on, a
    /// record at or below the horizon is rejected for a key that has no record, unless a replica still holds it.
    Collected(Slot, Timestamp, Vec<Key>),
    /// A hint was stored for this replica. It replaces any older hint for the key.
    Hint(NodeId, Key, Hint),
    /// This replica's hints for these keys are no longer needed.
    HintsDropped(NodeId, Vec<Key>),
    /// A slot, with its register or with none if that was dropped.
    #[serde(skip)]
    Register(EncodedItem),
    /// The last correction of the clocks, or none if its lead has ended.
    #[serde(skip)]
    Correction(EncodedItem),
}

impl From<&RecordRef<'_>> for Entry {
    fn from(record: &RecordRef<'_>) -> Self {
        Entry::Record(record.key(), record.record())
    }
}

/// The content of an entry whose type belongs to a higher layer. It is decoded on demand.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EncodedItem(Vec<Key>);

impl EncodedItem {
    pub(crate) fn new(content: &impl Serialize) -> Self {
        let bytes = postcard::to_stdvec(content).expect("encoding into a Vec cannot fail");
        Self(bytes.chunks(MAX_KEY_BYTES).map(Key::trusted).collect())
    }

    /// Decodes the content, unless it is malformed.
    pub(crate) fn decode<T: DeserializeOwned>(&self) -> Option<T> {
        postcard::from_bytes(&self.0.iter().map(Key::as_bytes).collect::<Vec<_>>().concat()).ok()
    }

    /// Returns the size of the content in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|piece| piece.as_bytes().len()).sum()
    }
}

impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (id, EncodedItem(pieces)) = match self {
            Self::Register(content) => (REGISTER_ID, content),
            Self::Correction(content) => (CORRECTION_ID, content),
            _ => return Self::serialize(self, serializer),
        };

        let mut fields = serializer.serialize_tuple_variant("Entry", CARRIER, "HintsDropped", 2)?;
        fields.serialize_field(&id)?;
        fields.serialize_field(pieces)?;
        fields.end()
    }
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match Self::deserialize(deserializer)? {
            Self::HintsDropped(REGISTER_ID, pieces) => Self::Register(EncodedItem(pieces)),
            Self::HintsDropped(CORRECTION_ID, pieces) => Self::Correction(EncodedItem(pieces)),
            entry => entry,
        })
    }
}
