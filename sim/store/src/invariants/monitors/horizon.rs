//! The rule of the GC horizon: a replica stores a record at or below it, for a key that it does not hold, only on evidence that
//! no purged tombstone has deleted the record.
//!
//! A slot's *GC horizon* is the timestamp up to which its tombstones may have been purged. An older record of a
//! missing key could therefore be a deleted value that comes back.

use std::collections::BTreeMap;

use kv::core::{
    env::Entry,
    message::{Body, KeyAnswer, KeyRequest, Message, ShardBody, SlotsAnswer, SlotsRequest},
    record::{Record, Version},
    time::Timestamp,
    types::{NodeId, Slot},
};

use super::context::{Checked, Context, require};
use crate::text::messages::records;

/// Stands for evidence that holds at every horizon.
const ANY_HORIZON: Timestamp = Timestamp(u64::MAX);

/// An anti-entropy pass's request to a peer for a slot.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SlotRequest {
    peer: NodeId,
    pass: u64,
    slot: Slot,
}

/// The evidence that one incarnation has received.
#[derive(Default)]
pub(super) struct HorizonEvidence {
    /// The slot's horizon at the time of each request.
    requested: BTreeMap<SlotRequest, Timestamp>,
    /// The horizon up to which no tombstone has deleted a version.
    verified: BTreeMap<Version, Timestamp>,
}

impl HorizonEvidence {
    /// Notes the horizons at which anti-entropy requests a peer's newer records.
    pub(super) fn sent(&mut self, cx: Context<'_>, to: NodeId, message: &Message) {
        if let Body::Shard(ShardBody::SlotsRequest { request, .. }) = &message.body
            && let SlotsRequest::Versions { pass, ranges } = request
        {
            for slot in ranges.iter().map(|range| range.slot) {
                let request = SlotRequest { peer: to, pass: *pass, slot };
                self.requested.insert(request, *cx.own.horizons.latest(&slot));
            }
        }
    }

    /// Notes the horizon up to which a message vouches for each of its records.
    pub(super) fn received(&mut self, cx: Context<'_>, from: NodeId, message: &Message) {
        let mut verify = |record: &Record, horizon: Timestamp| {
            let known = self.verified.entry(record.version).or_default();
            *known = horizon.max(*known);
        };
        let is_joint = cx.rings.at(message.epoch).is_some_and(|ring| ring.is_joint());

        match &message.body {
            // In a read repair, `sure_upto` is the horizon that the coordinator has verified. Otherwise it is
            // zero.
            Body::KeyRequest(KeyRequest::Write { record, sure_upto, .. }) => {
                verify(record, *sure_upto)
            }

            // A coordinator that reads a record below its horizon repeats the read before it stores the record.
            Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Found {
                record: Some(record), ..
            })) => {
                verify(record, ANY_HORIZON);
            }

            // The peer may have responded before a later purge, so only the horizon at the request is verified.
            Body::Shard(ShardBody::SlotsAnswer {
                answer: SlotsAnswer::Newer { pass, parts },
                ..
            }) => {
                for part in parts {
                    let request = SlotRequest { peer: from, pass: *pass, slot: part.slot };
                    let Some(horizon) = self.requested.get(&request) else { continue };
                    for (_, record) in &part.records {
                        verify(record, *horizon);
                    }
                }
            }

            // Nothing is purged on a joint ring.
            body @ Body::Shard(ShardBody::SlotsAnswer { .. } | ShardBody::Delta { .. })
                if is_joint =>
            {
                for (_, record) in records(body) {
                    verify(record, ANY_HORIZON);
                }
            }
            _ => {}
        }
    }

    /// Checks that a record at or below the horizon replaces another one, or has evidence.
    pub(super) fn appended(&self, cx: Context<'_>, entry: &Entry) -> Checked {
        let Entry::Record(key, record) = entry else { return Ok(()) };
        let horizon = cx.own.horizons.latest(&cx.slot_of(key));
        if record.version.timestamp > *horizon {
            return Ok(());
        }

        let holds_key = cx.own.versions.latest(key).is_some();
        let is_verified = self.verified.get(&record.version).is_some_and(|upto| upto >= horizon);
        require!(
            holds_key || is_verified,
            "unverified record",
            "stored {key:?} = {record} below its GC horizon, from no request sent after the purge"
        );
        Ok(())
    }
}
