//! The state of the proposers of this node, one for each slot in which it holds or prepares a ballot.

use std::{ops::Index, sync::Arc};

use super::{
    backoff::Backoff,
    contents::{Batch, Contents, Process},
    message::{Proposal, Round},
    slot_map::SlotMap,
    small_map::{SmallList, SmallMap},
};
use crate::core::{
    env::Reply,
    quorum::Tally,
    record::{Record, Version},
    time::{Micros, Timestamp},
    types::{Key, Slot},
};

/// The proposer of each slot that has one. Most only keep a ballot for the next command, and a tick need not visit
/// those.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Proposers {
    /// Those with a batch in progress.
    pub(super) busy: SlotMap<Box<Proposer>>,
    pub(super) resting: SlotMap<RestingProposer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct RestingProposer {
    /// A copy of the uptime of its last progress.
    pub(super) since: Micros,
    proposer: Box<Proposer>,
}

impl Proposers {
    pub(super) fn new() -> Self {
        Self { busy: SlotMap::new(), resting: SlotMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.busy.is_empty() && self.resting.is_empty()
    }

    #[inline]
    pub(super) fn get(&self, slot: &Slot) -> Option<&Proposer> {
        let resting = || self.resting.get(slot).map(|resting| &resting.proposer);
        self.busy.get(slot).or_else(resting).map(|proposer| &**proposer)
    }

    #[inline]
    pub(super) fn remove(&mut self, slot: &Slot) -> Option<Box<Proposer>> {
        self.busy.remove(slot).or_else(|| Some(self.resting.remove(slot)?.proposer))
    }

    /// Adds the proposer of a slot that has none.
    #[inline]
    pub(super) fn insert(&mut self, slot: Slot, proposer: Box<Proposer>) {
        debug_assert!(self.get(&slot).is_none(), "{slot:?} has two proposers");
        if proposer.is_at_rest() {
            self.resting.insert(slot, RestingProposer { since: proposer.since, proposer });
        } else {
            self.busy.insert(slot, proposer);
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new();
    }
}

impl Index<&Slot> for Proposers {
    type Output = Proposer;

    fn index(&self, slot: &Slot) -> &Proposer {
        self.get(slot).expect("the slot has a proposer")
    }
}

/// The proposer of a slot, from its prepare until it loses its ballot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Proposer {
    /// The round in progress, or else the last one.
    pub(super) round: Round,
    pub(super) phase: Phase,
    /// The uptime of the last progress.
    pub(super) since: Micros,
    /// The resending of the current phase's request.
    pub(super) resend: Backoff,
    /// The contents of `round`.
    pub(super) contents: Arc<Contents>,
    /// The batches that no round includes yet.
    pub(super) waiting: SmallMap<Process, WaitingBatch>,
    /// The write of each pending record that a round has chosen.
    pub(super) writes: SmallMap<Key, Write>,
    /// The replies of chosen rounds that wait for writes, oldest first.
    pub(super) chosen: SmallList<ChosenRound>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// Collecting promises, and the highest proposal among them.
    Preparing(Tally, Option<Proposal>),
    /// The ballot is held, and no round is in progress.
    Idle,
    /// Collecting votes for a round with these replies.
    Accepting(Tally, SmallList<Answer>),
}

/// The replies to a batch, which are sent once its results are on a majority.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Answer {
    pub(super) coordinator: Process,
    /// The id of the batch.
    pub(super) id: Timestamp,
    pub(super) replies: Arc<[Reply]>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct WaitingBatch {
    pub(super) batch: Arc<Batch>,
    /// The time at which the batch arrived. Its reads begin no earlier.
    pub(super) arrived_at: Timestamp,
    /// The newest known record of each key.
    pub(super) read: SmallMap<Key, Record>,
    /// The keys whose reads have not ended.
    pub(super) unread: SmallMap<Key, ()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Write {
    pub(super) version: Version,
    /// Whether a majority has stored it.
    pub(super) is_done: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ChosenRound {
    /// The round's pending records that no majority is known to have.
    pub(super) unwritten: SmallMap<Key, Version>,
    pub(super) answers: SmallList<Answer>,
}
