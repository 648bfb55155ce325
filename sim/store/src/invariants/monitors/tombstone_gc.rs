//! The rules of a GC round: its id never recurs, and a replica confirms only the tombstones that it has stored, superseded or
//! purged.
//!
//! In a round, one node, the *driver*, sends the other replicas a *query* with the tombstones that it wants to
//! purge. Each answers with the keys whose tombstones it lacks.

use std::collections::{BTreeMap, BTreeSet};

use kv::core::{
    message::{Body, Message, ShardBody, SlotsAnswer, SlotsRequest},
    record::Version,
    types::{Key, NodeId, Slot},
};

use super::context::{Checked, Context, require};

/// One slot of a GC round.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Query {
    driver: NodeId,
    round: u64,
    slot: Slot,
}

/// The message of a round to one replica. `shard` is the driver's shard that runs the round.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SentQuery {
    driver: NodeId,
    shard: u16,
    round: u64,
    replica: NodeId,
}

/// The queries of all drivers.
#[derive(Default)]
pub(super) struct GcQueries {
    /// The tombstones that each query has listed.
    tombstones: BTreeMap<Query, Vec<(Key, Version)>>,
    /// The queries so far. A driver never resends one, so a duplicate means that it has reused an id.
    sent: BTreeSet<SentQuery>,
}

impl GcQueries {
    /// Records a driver's query, or checks a replica's answer against it.
    pub(super) fn sent(&mut self, cx: Context<'_>, to: NodeId, message: &Message) -> Checked {
        let Body::Shard(body) = &message.body else { return Ok(()) };
        match body {
            ShardBody::SlotsRequest {
                shard,
                request: SlotsRequest::Tombstones { round, slots },
            } => {
                let query = SentQuery { driver: cx.me, shard: *shard, round: *round, replica: to };
                let is_new = self.sent.insert(query);
                require!(is_new, "wrong round", "reuses the id {round} of a GC round");

                for (slot, tombstones) in slots {
                    let query = Query { driver: cx.me, round: *round, slot: *slot };
                    self.tombstones.insert(query, tombstones.clone());
                }
            }

            // A replica confirms each tombstone that it does not report as lacking.
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Held { round, slots }, .. } => {
                for (slot, lacking) in slots {
                    let query = Query { driver: to, round: *round, slot: *slot };
                    let Some(tombstones) = self.tombstones.get(&query) else { continue };
                    for (key, version) in tombstones {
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
