//! Detaching: a batch covers only the common case, in which every replica stores the records or agrees. For anything
//! else an item becomes the put or get that it would have been on its own, under the same operation id.

use super::{
    Pending, Shard,
    batches::{Batch, BatchKind, Item},
    requests::{Attempt, Get, GetPhase, Put, PutPhase, ReadResponse},
};
use crate::core::{
    env::{Counter, Trace},
    message::batch::indices,
    quorum::Tally,
    ring::NodeSet,
    time::Timestamp,
    types::OpId,
};

impl Shard {
    /// Detaches an operation, if it is in a batch.
    #[inline]
    pub(crate) fn detach_op(&mut self, op: OpId, env: &mut impl Trace) {
        if let Some((first, index)) = self.batches.find(op) {
            self.detach(first, 1 << index, env);
        }
    }

    /// Detaches all items of the batches that `is_selected` chooses.
    pub(crate) fn detach_all(
        &mut self,
        mut is_selected: impl FnMut(OpId, &Batch) -> bool,
        env: &mut impl Trace,
    ) {
        let selected = self.batches.all.iter().filter(|(first, batch)| is_selected(**first, batch));
        for first in Vec::from_iter(selected.map(|(first, _)| *first)) {
            self.detach(first, u64::MAX, env);
        }
    }

    /// Detaches items of a batch. The timers that cover the batch cover them too.
    pub(crate) fn detach(&mut self, first: OpId, items: u64, env: &mut impl Trace) {
        let Some(batch) = self.batches.all.get(&first) else { return };
        for index in indices(batch.attached & items) {
            env.count_event(Counter::BatchItemDetached, 1);
            let op = first.plus(index);
            let is_answered = batch.unanswered >> index & 1 == 0;
            match self.request_of(batch, index) {
                // An answered write waits only for its remaining acknowledgements, and may become a hint.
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
        let Item { request, key, slot, record, horizon, is_restore, .. } =
            batch.items[index].clone();
        let level = batch.level;
        let hedges = batch.hedges;

        // Replay the acknowledgements into a tally. This node responded first if it is a replica, and otherwise the
        // tally ignores it.
        let peers = batch
            .shares
            .iter()
            .filter(|share| share.acknowledged >> index & 1 == 1)
            .map(|share| share.peer);
        let mut tally = Tally::new(self.ring.owners(slot).clone());
        let responders: Vec<_> =
            [self.config.node].into_iter().chain(peers).filter(|node| tally.count(*node)).collect();

        if batch.kind == BatchKind::VersionQueries {
            let phase = PutPhase::Querying { value: batch.values[index].clone(), answered: tally };
            return Pending::Put(Put { request, key, slot, level, phase, hedges });
        }
        if let Some(record) = record.clone().filter(|_| batch.is_write()) {
            let attempt =
                if is_restore { Attempt::Restored(NodeSet::default()) } else { Attempt::First };
            let phase = PutPhase::Writing { record, acknowledged: tally, attempt };
            return Pending::Put(Put { request, key, slot, level, phase, hedges });
        }

        // A replica acknowledges a read only if it agrees with the first response, so each counts as having returned
        // that record.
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
            is_zone_local: batch.zone_local >> index & 1 == 1,
            hedges,
        })
    }
}
