//! Tombstone GC state: the current round, and each slot's GC horizon.

use std::collections::BTreeMap;

use crate::core::{
    record::Version,
    ring::NodeSet,
    time::Timestamp,
    types::{Key, Slot},
};

/// A shard's GC horizons and the progress of its tombstone GC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct GcState {
    /// Each slot's GC horizon. No later tombstone has been purged.
    pub(crate) horizons: BTreeMap<Slot, Timestamp>,
    /// Slots that are only partly cleared up to their horizon, with the horizon that the journal records for them.
    /// After a restart, or a pull on a newer ring, the clearing must start over.
    pub(crate) unfinished: BTreeMap<Slot, Timestamp>,
    /// Where the next round resumes: in this slot, after this key. `None` starts at the first slot.
    pub(crate) next: Option<(Slot, Option<Key>)>,
    /// The round in progress.
    pub(crate) round: Option<Round>,
    /// The round counter, which identifies responses to older rounds.
    pub(crate) rounds: u64,
    /// The number of doublings of the round size. Above zero, there is a backlog and rounds follow without delay.
    pub(crate) effort: u32,
}

/// A batch of tombstones that the other replicas are being asked to confirm.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    pub(crate) number: u64,
    pub(crate) slots: BTreeMap<Slot, GcCandidates>,
    /// The number of ticks since the round began.
    pub(crate) waited: u32,
    /// Records read to find its tombstones, and tombstones purged so far.
    pub(crate) read: usize,
    pub(crate) purged: usize,
}

/// One slot's tombstones in a round.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct GcCandidates {
    pub(crate) tombstones: Vec<(Key, Version)>,
    /// The replicas that responded, as positions in the replica list.
    pub(crate) answered: NodeSet,
}

impl GcState {
    /// Returns the timestamp up to which a slot's tombstones may have been purged.
    pub(crate) fn horizon(&self, slot: Slot) -> Timestamp {
        self.horizons.get(&slot).copied().unwrap_or_default()
    }

    /// Advances a slot's GC horizon to at least `to`.
    pub(crate) fn raise_horizon(&mut self, slot: Slot, to: Timestamp) {
        let horizon = self.horizons.entry(slot).or_default();
        *horizon = to.max(*horizon);
    }
}
