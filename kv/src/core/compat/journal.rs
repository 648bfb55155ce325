//! Journal items. A tagged item travels in [`Entry::HintsOver`] for a node id that no member can have. The keys are the
//! pieces of its encoding.

use std::sync::Arc;

use serde::{Serialize, de::DeserializeOwned};

use crate::core::{
    canonical,
    env::Entry,
    record::{Hint, Record},
    ring::{Acceptor, Ring},
    time::Timestamp,
    types::{Epoch, Incarnation, Key, MAX_KEY_BYTES, NodeId, Slot},
};

/// The meaning of an [`Entry`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum JournalItem<'a> {
    /// See [`Entry::Opened`].
    Opened(Incarnation),
    /// See [`Entry::Member`].
    Member(NodeId),
    /// See [`Entry::ClockFloor`].
    ClockFloor(Timestamp),
    /// See [`Entry::Record`].
    Record(&'a Key, &'a Record),
    /// See [`Entry::Dropped`].
    Dropped(Slot, &'a [Key]),
    /// See [`Entry::Ring`].
    Ring(&'a Arc<Ring>),
    /// See [`Entry::Acceptor`].
    Acceptor(Epoch, &'a Acceptor),
    /// See [`Entry::Collected`].
    Purged(Slot, Timestamp, &'a [Key]),
    /// See [`Entry::Hint`].
    Hint(NodeId, &'a Key, &'a Hint),
    /// This replica's hints for these keys are no longer needed.
    HintsDropped(NodeId, &'a [Key]),
    /// A slot, with its register or with none if that was dropped.
    Register(EncodedItem<'a>),
    /// The last correction of the clocks, or none if its lead has ended. Releases before 0.3.0 read it as dropped hints of
    /// an unknown node, which is harmless, so it needs no new format of the journal.
    Correction(EncodedItem<'a>),
}

/// The node id under which each tagged item travels: zero, or one above every member id, counting down from `u32::MAX`.
#[derive(Clone, Copy, Debug, strum::FromRepr)]
#[repr(u32)]
pub(crate) enum ItemTag {
    Register = 0,
    Correction = u32::MAX,
}

/// The content of a tagged item, which is decoded on demand.
#[derive(Clone, Copy, Debug)]
pub struct EncodedItem<'a>(&'a [Key]);

impl EncodedItem<'_> {
    /// Decodes the content, unless it is malformed.
    pub(crate) fn decode<T: DeserializeOwned>(self) -> Option<T> {
        postcard::from_bytes(&self.0.iter().map(Key::as_bytes).collect::<Vec<_>>().concat()).ok()
    }

    /// Returns the size of the content in bytes.
    pub(crate) fn bytes(self) -> usize {
        self.0.iter().map(|piece| piece.as_bytes().len()).sum()
    }
}

impl Entry {
    /// Returns what the entry means.
    #[inline]
    pub fn item(&self) -> JournalItem<'_> {
        match self {
            Self::Opened(incarnation) => JournalItem::Opened(*incarnation),
            Self::Member(node) => JournalItem::Member(*node),
            Self::ClockFloor(mark) => JournalItem::ClockFloor(*mark),
            Self::Record(key, record) => JournalItem::Record(key, record),
            Self::Dropped(slot, keys) => JournalItem::Dropped(*slot, keys),
            Self::Ring(ring) => JournalItem::Ring(ring),
            Self::Acceptor(epoch, acceptor) => JournalItem::Acceptor(*epoch, acceptor),
            Self::Collected(slot, horizon, keys) => JournalItem::Purged(*slot, *horizon, keys),
            Self::Hint(target, key, hint) => JournalItem::Hint(*target, key, hint),
            Self::HintsOver(node, keys) => match ItemTag::from_repr(node.0) {
                None => JournalItem::HintsDropped(*node, keys),
                Some(ItemTag::Register) => JournalItem::Register(EncodedItem(keys)),
                Some(ItemTag::Correction) => JournalItem::Correction(EncodedItem(keys)),
            },
        }
    }

    /// Encodes a [`JournalItem::HintsDropped`].
    pub(crate) fn hints_dropped(target: NodeId, keys: Vec<Key>) -> Self {
        Self::HintsOver(target, keys)
    }

    /// Encodes a tagged item.
    pub(crate) fn tagged(tag: ItemTag, content: &impl Serialize) -> Self {
        let node = NodeId(tag as u32);
        let mut bytes = Vec::new();
        debug_assert!(!node.is_valid(), "{tag:?} could be a member's id");
        canonical::append(content, &mut bytes).expect("encoding into a Vec cannot fail");
        Self::HintsOver(node, bytes.chunks(MAX_KEY_BYTES).map(Key::trusted).collect())
    }
}
