//! A replica's rule in tombstone GC: it confirms only the tombstones that it has stored, superseded or purged.

use std::collections::BTreeMap;

use kv::core::{
    message::{Body, Message, ShardBody, SlotsAnswer, SlotsRequest},
    record::Version,
    types::{Key, NodeId, Slot},
};

use super::context::{Checked, Context, require};

/// The driver of a GC round, the round's id, and one of its slots.
type Query = (NodeId, u64, Slot);

/// The tombstones of each query.
#[derive(Default)]
pub(super) struct GcQueries(BTreeMap<Query, Vec<(Key, Version)>>);

impl GcQueries {
    pub(super) fn sent(&mut self, cx: Context<'_>, to: NodeId, message: &Message) -> Checked {
        let Body::Shard(body) = &message.body else { return Ok(()) };
        match body {
            ShardBody::SlotsRequest {
                request: SlotsRequest::Tombstones { round, slots }, ..
            } => {
                self.0.extend(slots.iter().map(|(slot, it)| ((cx.me, *round, *slot), it.clone())));
            }
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Held { round, slots }, .. } => {
                for (slot, lacking) in slots {
                    for (key, version) in self.0.get(&(to, *round, *slot)).into_iter().flatten() {
                        require!(
                            lacking.contains(key) || cx.own.covers(*slot, key, *version),
                            "false answer",
                            "confirmed a tombstone of {key:?} that it has not stored"
                        );
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
