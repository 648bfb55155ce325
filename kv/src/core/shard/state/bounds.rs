//! Assertions of a shard's bounds, for the simulation. They count again, and rely on none of the shard's own totals.

use super::Shard;
use crate::core::{
    message::{
        Body, KeyRequest, Message, Offer, ShardBody, SlotsAnswer, SlotsRequest,
        batch::{MAX_BATCH_ITEMS, MAX_BATCHED_VALUE_BYTES},
    },
    record::Record,
    types::Key,
};

/// The maximum total size of the answered puts that still await acknowledgements.
pub(crate) const MAX_TRAILING_BYTES: usize = 32 << 20;
/// The size of a round of tombstone GC is doubled at most this many times.
pub(crate) const MAX_EFFORT: u32 = 4;
/// Bytes of keys in one such round, and so in one message or journal entry, give or take a key.
pub(crate) const MAX_ROUND_BYTES: usize = 128 * 1024;

fn value_bytes(record: &Record) -> usize {
    record.value.as_ref().map_or(0, |value| value.as_bytes().len())
}

fn record_bytes((key, record): &(Key, Record)) -> usize {
    key.as_bytes().len() + value_bytes(record)
}

impl Shard {
    /// Asserts the bounds on what the shard keeps in memory.
    pub(super) fn assert_state_bounds(&self) {
        let config = &self.config;
        assert_bound!(max_in_flight, self.in_flight(), config.max_in_flight);
        assert_bound!(passes, self.anti_entropy.passes.len(), config.bounds.passes);

        let trailing = &self.hints.trailing;
        assert_bound!(max_in_flight, trailing.len(), config.max_in_flight.max(1));
        assert_budget!(
            MAX_TRAILING_BYTES,
            trailing.values().map(|put| put.bytes()),
            knob!(MAX_TRAILING_BYTES)
        );
    }

    /// Asserts the bounds on a message that the shard sends.
    pub(super) fn assert_message_bounds(&self, message: &Message) {
        if let Some(items) = message.unbatched() {
            assert_batch_bounds(&items);
        }

        let bounds = &self.config.bounds;
        let Body::Shard(body) = &message.body else { return };
        match body {
            ShardBody::SlotsRequest { request, .. } => self.assert_request_bounds(request),
            ShardBody::Delta { records, .. } => {
                assert_bound!(records_sent, records.len(), bounds.records_sent);
                assert_budget!(bytes_sent, records.iter().map(record_bytes), bounds.bytes_sent);
            }
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Pulled { parts, .. }, .. } => {
                let records = || parts.iter().flat_map(|part| &part.records);
                assert_bound!(page, records().count(), self.config.page);
                assert_budget!(bytes_sent, records().map(record_bytes), bounds.bytes_sent);
            }
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Newer { parts, .. }, .. } => {
                let records = parts.iter().flat_map(|part| &part.records);
                assert_budget!(bytes_sent, records.map(record_bytes), bounds.bytes_sent);
            }
            ShardBody::SlotsAnswer { .. }
            | ShardBody::KeyAnswer(_)
            | ShardBody::Probe { .. }
            | ShardBody::ProbeReply { .. } => {}
        }
    }

    fn assert_request_bounds(&self, request: &SlotsRequest) {
        let bounds = &self.config.bounds;
        match request {
            SlotsRequest::Versions { ranges, .. } => {
                let versions = ranges.iter().map(|range| range.versions.len());
                assert_bound!(ranges_compared, ranges.len(), bounds.ranges_compared);
                assert_bound!(versions_compared, versions.sum(), bounds.versions_compared);
            }
            SlotsRequest::Pull { lacks } => {
                assert_bound!(slots_pulled, lacks.len(), bounds.slots_pulled);
            }
            SlotsRequest::Offer { offers } => {
                let versions = offers.iter().map(|offer| match offer {
                    Offer::Whole(..) => 1,
                    Offer::Some(range) => range.versions.len(),
                });
                assert_bound!(slots_offered, offers.len(), bounds.slots_offered);
                assert_budget!(versions_offered, versions, bounds.versions_offered);
            }
            SlotsRequest::Hints { records } => {
                assert_bound!(hints_looked_at, records.len(), bounds.hints_looked_at);
                assert_budget!(bytes_sent, records.iter().map(record_bytes), bounds.bytes_sent);
            }
            SlotsRequest::Tombstones { slots, .. } | SlotsRequest::Collect { slots } => {
                let keys = || slots.iter().flat_map(|(_, tombstones)| tombstones);
                let max_pages = bounds.pages.div_ceil(4) << knob!(MAX_EFFORT);
                assert_bound!(pages, keys().count(), max_pages * self.config.short_page());
                assert_budget!(
                    MAX_ROUND_BYTES,
                    keys().map(|(key, _)| key.as_bytes().len()),
                    knob!(MAX_ROUND_BYTES)
                );
            }
            SlotsRequest::Compare { .. }
            | SlotsRequest::Groups { .. }
            | SlotsRequest::List { .. } => {}
        }
    }
}

fn assert_batch_bounds(items: &[Message]) {
    assert_bound!(MAX_BATCH_ITEMS, items.len(), MAX_BATCH_ITEMS);
    for item in items {
        if let Body::KeyRequest(KeyRequest::Write { record, .. }) = &item.body {
            assert_bound!(
                MAX_BATCHED_VALUE_BYTES,
                value_bytes(record),
                knob!(MAX_BATCHED_VALUE_BYTES)
            );
        }
    }
}
