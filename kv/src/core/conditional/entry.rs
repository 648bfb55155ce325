//! The journal entry of a register.
//!
//! [`Entry`] is released as an exhaustive enum, so a register travels in [`Entry::HintsOver`] for node 0, which no member
//! is. The keys are the pieces of its encoding.

use super::message::Register;
use crate::core::{
    canonical,
    env::Entry,
    types::{Key, MAX_KEY_BYTES, NodeId, Slot},
};

const NO_MEMBER: NodeId = NodeId(0);

impl Register {
    /// Returns the entry that stores a slot's register, or records that it was dropped.
    pub fn to_entry(slot: Slot, register: Option<&Self>) -> Entry {
        let mut bytes = Vec::new();
        canonical::append(&(slot, register), &mut bytes).expect("encoding into a Vec cannot fail");
        Entry::HintsOver(NO_MEMBER, bytes.chunks(MAX_KEY_BYTES).map(Key::trusted).collect())
    }

    /// Returns the slot and the register of an entry, if it is such an entry.
    pub fn from_entry(entry: &Entry) -> Option<(Slot, Option<Self>)> {
        let Entry::HintsOver(NO_MEMBER, pieces) = entry else { return None };
        postcard::from_bytes(&pieces.iter().map(Key::as_bytes).collect::<Vec<_>>().concat()).ok()
    }
}
