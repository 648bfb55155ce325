//! The replica's side of a batch: it stores each record straight from the message, compares versions or returns records,
//! and acknowledges them together.

use crate::core::{
    compat::{MessageTag, Payload},
    env::{Counter, Env},
    message::{
        Body, Message,
        batch::{BatchAck, BatchItem, Fetched, ItemRequest, fits_in_batch},
    },
    record::RecordRef,
    shard::state::Shard,
    time::Timestamp,
    types::{NodeId, OpId, Slot},
};

impl Shard {
    /// Serves batches. One from another epoch is dropped; the coordinator detaches its items, and they are fenced one by
    /// one.
    pub(crate) fn on_batches(&mut self, messages: &[(NodeId, Message)], env: &mut impl Env) {
        let mut items: Vec<(usize, OpId, Slot, BatchItem<'_>)> = Vec::new();
        for (number, (_, message)) in messages.iter().enumerate() {
            let Payload::Batch(batch) = message.body.payload() else { continue };
            let Some((header, all)) = batch.decode() else { continue };
            if message.epoch != self.ring.epoch() {
                env.note(if message.epoch > self.ring.epoch() {
                    Counter::Behind
                } else {
                    Counter::Fenced
                });
                continue;
            }
            let all = all.map(|item| (number, header.first, self.ring.slot_of(item.key), item));
            // A peer with another number of shards sends items for several of ours.
            items.extend(
                all.filter(|(_, _, slot, _)| slot.0 % self.config.shards == self.config.shard),
            );
        }
        self.store.prefetch(items.iter().map(|(_, _, slot, item)| (*slot, item.key)));
        let mut fetched = Vec::new();
        for batch in items.chunk_by(|left, right| left.0 == right.0) {
            let (number, first, _, item) = batch[0];
            let from = messages[number].0;
            let is_write = item.record().is_some();
            let mut ack = BatchAck { first, items: 0, is_write, horizon: Timestamp(0) };
            for (_, _, slot, item) in batch {
                let is_owner = self.ring.owners(*slot).position(self.config.node).is_some();
                let is_fetch = matches!(item.request, ItemRequest::Fetch);
                if is_owner
                    && is_fetch
                    && let Some(response) = self.fetch(*slot, item.key)
                {
                    response.encode(item.index, &mut fetched);
                } else if is_owner && self.serve_item(*slot, item, &mut ack, env) {
                    ack.items |= 1 << item.index;
                } else {
                    self.on_key_request(from, *slot, item.to_request(first), env);
                }
            }
            if ack.items != 0 || !fetched.is_empty() {
                self.send(from, Body::tagged_with(MessageTag::BatchAck, &ack, [&fetched[..]]), env);
                fetched.clear();
            }
        }
    }

    /// Returns the response to a fetch, unless the value is too large for a batch.
    #[inline]
    fn fetch(&self, slot: Slot, key: &[u8]) -> Option<Fetched<'_>> {
        match self.store.find(slot, key) {
            Some(record) => fits_in_batch(record.value).then(|| Fetched::of(record)),
            None => Some(Fetched::Absent(self.gc.horizon(slot))),
        }
    }

    /// Stores a write, or agrees with a read. Returns false, and does nothing, if the item needs an answer of its own.
    #[inline]
    fn serve_item(
        &mut self,
        slot: Slot,
        item: &BatchItem<'_>,
        ack: &mut BatchAck,
        env: &mut impl Env,
    ) -> bool {
        let ItemRequest::Read(theirs) = item.request else {
            return ack.is_write
                && item.record().is_some_and(|record| self.store_if_newest(slot, &record, env));
        };
        let ours = self.store.version_in(slot, item.key);
        if ours.is_none() {
            ack.horizon = ack.horizon.max(self.gc.horizon(slot));
        }
        !ack.is_write && ours == theirs
    }

    /// Stores and journals a record that is above the GC horizon and newer than the key's. Returns whether it is.
    #[inline]
    pub(crate) fn store_if_newest(
        &mut self,
        slot: Slot,
        record: &RecordRef<'_>,
        env: &mut impl Env,
    ) -> bool {
        let is_stored =
            record.version.timestamp > self.gc.horizon(slot) && self.store.merge_ref(slot, record);
        if is_stored {
            self.clock.observe(record.version.timestamp, env);
            env.persist_record(record);
            self.schedule_expiry(env);
        }
        is_stored
    }
}
