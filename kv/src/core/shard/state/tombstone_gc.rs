//! Tombstones that are being collected, and up to where those of each slot were.

use std::collections::BTreeMap;

use crate::core::{
    record::Version,
    ring::NodeSet,
    time::Timestamp,
    types::{Key, Slot},
};

/// What a shard knows of tombstones that are no more, and of those that are to go.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Graves {
    /// Per slot: no tombstone later than this was collected.
    pub(crate) horizons: BTreeMap<Slot, Timestamp>,
    /// Slots of which a part was forgotten up to the horizon, and the horizon that the journal has of them: whoever starts
    /// again, or pulls them on a newer ring, has to begin anew.
    pub(crate) unfinished: BTreeMap<Slot, Timestamp>,
    /// Where the next round begins: in this slot, behind this key. None: with the first slot.
    pub(crate) next: Option<(Slot, Option<Key>)>,
    /// The round under way.
    pub(crate) round: Option<Round>,
    /// Counts rounds: an answer to an older one is known as such.
    pub(crate) rounds: u64,
    /// How many times the size of a round is doubled. Above zero, there is a backlog and rounds follow without delay.
    pub(crate) effort: u32,
}

/// A few tombstones that the other owners are asked about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    pub(crate) number: u64,
    pub(crate) slots: BTreeMap<Slot, Due>,
    /// How often the timer found it unfinished.
    pub(crate) waited: u32,
    /// Records read to find its tombstones, and tombstones purged so far.
    pub(crate) read: usize,
    pub(crate) purged: usize,
}

/// The tombstones of a slot that a round is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Due {
    pub(crate) tombstones: Vec<(Key, Version)>,
    /// The owners that answered, as positions among the owners.
    pub(crate) answered: NodeSet,
}

impl Graves {
    /// Up to where tombstones of a slot may have been collected.
    pub(crate) fn horizon(&self, slot: Slot) -> Timestamp {
        self.horizons.get(&slot).copied().unwrap_or_default()
    }

    /// Tombstones up to this timestamp are no more.
    pub(crate) fn raise(&mut self, slot: Slot, to: Timestamp) {
        let horizon = self.horizons.entry(slot).or_default();
        *horizon = to.max(*horizon);
    }
}
