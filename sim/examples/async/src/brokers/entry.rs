//! The entries of the log.

use std::fmt;

/// An entry of the log.
#[derive(Clone, Copy)]
pub struct Entry {
    pub(super) id: EntryId,
    pub(super) value: u64,
}

/// The idempotency key, which all attempts to append an entry share.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct EntryId {
    pub(super) producer: u64,
    pub(super) sequence: u64,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Four digits are enough to distinguish the producers of a story.
        let EntryId { producer, sequence } = self.id;
        write!(f, "{} from p{:04x}#{sequence}", self.value, producer >> 48)
    }
}
