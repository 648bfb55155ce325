//! The replica's side of a batch: it stores each record straight from the message, compares versions or returns
//! records, and acknowledges them together.

use crate::core::{
    env::{Counter, Env},
    message::MessageTag,
    message::{
        Body, Message,
        batch::{BatchAck, BatchItem, Fetched, ItemRequest, fits_in_batch},
    },
    record::RecordRef,
    shard::state::Shard,
    time::Timestamp,
    types::{NodeId, OpId, Slot},
};

/// An item of a peer's batch that concerns this shard.
#[derive(Clone, Copy)]
struct ReceivedItem<'a> {
    /// The index of the message that carried it.
    message: usize,
    /// The operation id of its batch.
    first: OpId,
    slot: Slot,
    item: BatchItem<'a>,
}

impl Shard {
    /// Serves batches. One from another epoch is dropped; the coordinator detaches its items, and they are fenced one
    /// by one.
    pub(crate) fn on_batches(&mut self, messages: &[(NodeId, Message)], env: &mut impl Env) {
        // Decode all messages first, so that the cache misses of their records overlap.
        let mut items: Vec<ReceivedItem<'_>> = Vec::new();
        for (number, (_, message)) in messages.iter().enumerate() {
            let Body::Batch(batch) = &message.body else { continue };
            let Some((header, all)) = batch.decode() else { continue };
            if message.epoch != self.ring.epoch() {
                env.note(if message.epoch > self.ring.epoch() {
                    Counter::Behind
                } else {
                    Counter::Fenced
                });
                continue;
            }

            let all = all.map(|item| ReceivedItem {
                message: number,
                first: header.first,
                slot: self.ring.slot_of(item.key),
                item,
            });
            // A peer with another number of shards sends items for several of ours.
            items.extend(all.filter(|it| it.slot.0 % self.config.shards == self.config.shard));
        }

        let keys = items.iter().map(|received| (received.slot, received.item.key));
        let needs_only_version = |received: &ReceivedItem<'_>| {
            matches!(received.item.request, ItemRequest::Read(_) | ItemRequest::VersionQuery)
        };
        if items.iter().all(needs_only_version) {
            self.store.prefetch_versions(keys);
        } else {
            self.store.prefetch(keys);
        }

        let mut fetched = Vec::new();
        for batch in items.chunk_by(|left, right| left.message == right.message) {
            let ReceivedItem { message, first, item, .. } = batch[0];
            let (from, _) = messages[message];
            let is_write = item.record().is_some();
            let mut ack = BatchAck { first, items: 0, is_write, horizon: Timestamp(0) };

            // The common cases share one acknowledgement. Any other item is served as the request that it stands for,
            // and gets a response of its own.
            for ReceivedItem { slot, item, .. } in batch {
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

    /// Stores a write, agrees with a read, or reports a version. Returns false, and does nothing, if the item needs an answer
    /// of its own.
    #[inline]
    fn serve_item(
        &mut self,
        slot: Slot,
        item: &BatchItem<'_>,
        ack: &mut BatchAck,
        env: &mut impl Env,
    ) -> bool {
        // The coordinator needs only a timestamp that its next version must exceed, so one serves for the entire batch.
        if matches!(item.request, ItemRequest::VersionQuery) {
            let held = self.store.find(slot, item.key).map(|record| record.version.timestamp);
            ack.horizon = ack.horizon.max(self.gc.horizon(slot)).max(held.unwrap_or_default());
            return !ack.is_write;
        }

        // A write that loses needs a response of its own, because the coordinator may have to reissue it.
        let ItemRequest::Read(theirs) = item.request else {
            return ack.is_write
                && item.record().is_some_and(|record| self.store_if_newest(slot, &record, env));
        };

        // A read is acknowledged only if the versions are equal. Otherwise the coordinator needs the record. So it does
        // if that is a tombstone, because its own may be a value that has expired here.
        let ours = self.store.find(slot, item.key);
        if ours.is_none() {
            ack.horizon = ack.horizon.max(self.gc.horizon(slot));
        }
        !ack.is_write
            && ours.map(|record| record.version) == theirs
            && ours.is_none_or(|record| record.is_live())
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
