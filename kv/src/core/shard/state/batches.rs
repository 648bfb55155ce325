//! The coordinator's state for batches in flight.
//!
//! A batch covers only the common case, in which every replica stores the records or agrees. For anything else an item is
//! *detached*: it becomes the put or get that it would have been on its own, under the same operation id.

use std::collections::BTreeMap;

use super::{
    Pending, Shard,
    requests::{Attempt, Get, GetPhase, Put, PutPhase, ReadResponse},
};
use crate::core::{
    message::batch::indices,
    quorum::{Level, Tally},
    record::Record,
    time::Timestamp,
    types::{Key, NodeId, OpId, RequestId, Slot},
};

/// A read or a write in a batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Item {
    pub(crate) request: RequestId,
    pub(crate) key: Key,
    pub(crate) slot: Slot,
    /// The record to write, or the one that this node held when the read began.
    pub(crate) record: Option<Record>,
    /// For a read without a record, this node's GC horizon at that time.
    pub(crate) horizon: Timestamp,
    /// The number of acknowledgements that the reply still needs.
    pub(crate) missing: u8,
}

/// A replica's part of a batch. The sets have one bit for each item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Share {
    pub(crate) peer: NodeId,
    pub(crate) sent: u64,
    pub(crate) acknowledged: u64,
}

/// Reads or writes at one level, on a final ring.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Batch {
    pub(crate) is_write: bool,
    pub(crate) level: Level,
    pub(crate) items: Vec<Item>,
    pub(crate) shares: Vec<Share>,
    /// The items that still belong to the batch, and those among them that have no reply yet.
    pub(crate) attached: u64,
    pub(crate) unanswered: u64,
    /// The size of the records, in bytes.
    pub(crate) bytes: usize,
    /// The number of hedge ticks so far.
    pub(crate) hedges: u32,
}

/// A shard's batches in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Batches {
    /// The batch of reads and the batch of writes that still take requests.
    pub(crate) open: [Option<Batch>; 2],
    /// The sent ones, by the operation id of their first item.
    pub(crate) all: BTreeMap<OpId, Batch>,
    /// The number of attached items, and of those without a reply, including the items of open batches.
    pub(crate) attached: usize,
    pub(crate) unanswered: usize,
    pub(crate) bytes: usize,
}

impl Batches {
    /// Returns the batch to which an operation is attached, and its index there.
    pub(crate) fn find(&self, op: OpId) -> Option<(OpId, usize)> {
        let (first, batch) =
            self.all.range(..=op).next_back().filter(|(first, _)| first.shard == op.shard)?;
        let index = usize::try_from(op.sequence - first.sequence)
            .ok()
            .filter(|index| *index < batch.items.len())?;
        (batch.attached >> index & 1 == 1).then_some((*first, index))
    }

    /// Takes items out of a batch, and drops the batch if none is left.
    pub(crate) fn release(&mut self, first: OpId, items: u64) {
        let Some(batch) = self.all.get_mut(&first) else { return };
        self.attached -= (batch.attached & items).count_ones() as usize;
        self.unanswered -= (batch.unanswered & items).count_ones() as usize;
        (batch.attached, batch.unanswered) = (batch.attached & !items, batch.unanswered & !items);
        if batch.attached == 0 {
            self.bytes -= batch.bytes;
            self.all.remove(&first);
        }
    }
}

impl Shard {
    /// Detaches an operation, if it is in a batch.
    #[inline]
    pub(crate) fn detach_op(&mut self, op: OpId) {
        if let Some((first, index)) = self.batches.find(op) {
            self.detach(first, 1 << index);
        }
    }

    /// Detaches all items of the batches that `is_selected` chooses.
    pub(crate) fn detach_all(&mut self, mut is_selected: impl FnMut(OpId, &Batch) -> bool) {
        let selected = self.batches.all.iter().filter(|(first, batch)| is_selected(**first, batch));
        for first in Vec::from_iter(selected.map(|(first, _)| *first)) {
            self.detach(first, u64::MAX);
        }
    }

    /// Detaches items of a batch. The timers that cover the batch cover them too.
    pub(crate) fn detach(&mut self, first: OpId, items: u64) {
        let Some(batch) = self.batches.all.get(&first) else { return };
        for index in indices(batch.attached & items) {
            let (op, is_answered) = (first.plus(index), batch.unanswered >> index & 1 == 0);
            match self.request_of(batch, index) {
                Pending::Put(put) if is_answered => {
                    self.hints.trailing_bytes += put.bytes();
                    self.hints.trailing.insert(op, put);
                }
                pending => drop(self.pending.insert(op, pending)),
            }
        }
        self.batches.release(first, items);
    }

    /// Returns the put or get that an item stands for, with the responses so far.
    pub(in crate::core::shard) fn request_of(&self, batch: &Batch, index: usize) -> Pending {
        let Item { request, key, slot, record, horizon, .. } = batch.items[index].clone();
        let (level, hedges) = (batch.level, batch.hedges);
        let peers = batch
            .shares
            .iter()
            .filter(|share| share.acknowledged >> index & 1 == 1)
            .map(|share| share.peer);
        let mut tally = Tally::new(self.ring.owners(slot).clone());
        let responders: Vec<_> =
            [self.config.node].into_iter().chain(peers).filter(|node| tally.count(*node)).collect();
        if let Some(record) = record.clone().filter(|_| batch.is_write) {
            let phase = PutPhase::Writing { record, acknowledged: tally, attempt: Attempt::First };
            return Pending::Put(Put { request, key, slot, level, phase, hedges });
        }
        let answers = responders
            .into_iter()
            .map(|from| ReadResponse { from, record: record.clone(), horizon })
            .collect();
        let phase = GetPhase::Querying { answered: tally, answers };
        Pending::Get(Get {
            request,
            key,
            slot,
            level,
            at_least: None,
            verified_upto: Timestamp(0),
            phase,
            hedges,
        })
    }
}
