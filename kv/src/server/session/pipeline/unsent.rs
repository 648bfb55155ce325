//! What a command with many requests has still to send.

use std::{collections::VecDeque, ops::Range, vec};

use crate::core::types::{Key, Slot, Value};

/// Commands and requests under way per session; the next command is read when there are fewer. A command
/// that needs more requests than these sends them in waves.
pub const MOST_IN_FLIGHT: usize = 512;

/// Requests of a command that are still to be sent, and the sequence number of the next one.
#[derive(Debug, Default)]
pub struct Rest {
    pub(crate) next: u32,
    pub(crate) requests: Requests,
    /// Further pages of slots, each with its sequence number and cursor. They wait here for the session's next turn.
    pub(crate) pages: VecDeque<(u32, Slot, u32)>,
}

#[derive(Debug)]
pub(crate) enum Requests {
    Reads(vec::IntoIter<Key>),
    Writes(vec::IntoIter<(Key, Value)>),
    Tombstones(vec::IntoIter<Key>),
    /// Lists of their keys, and how many of these may be in flight.
    Slots(Range<u16>, usize),
}

impl Default for Requests {
    fn default() -> Self {
        Self::Reads(Vec::new().into_iter())
    }
}

impl Rest {
    /// How many requests are still to be sent.
    pub fn len(&self) -> usize {
        match &self.requests {
            Requests::Reads(keys) | Requests::Tombstones(keys) => keys.len(),
            Requests::Writes(pairs) => pairs.len(),
            Requests::Slots(slots, _) => slots.len() + self.pages.len(),
        }
    }

    /// The bytes that it holds, without those of texts that do not fit into their places.
    pub fn held(&self) -> usize {
        match &self.requests {
            Requests::Reads(keys) | Requests::Tombstones(keys) => keys.len() * size_of::<Key>(),
            Requests::Writes(pairs) => pairs.len() * size_of::<(Key, Value)>(),
            Requests::Slots(..) => self.len() * size_of::<u16>(),
        }
    }
}
