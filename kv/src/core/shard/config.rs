//! What a shard is told, when it is made and at each step.

use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::core::{
    env::{Request, ShardTimer},
    message::{KeyRequest, Message, ShardBody},
    ring::Ring,
    time::Micros,
    types::{NodeId, RequestId, Slot},
};

/// What a shard is told when it is made, and never changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardConfig {
    /// This node.
    pub node: NodeId,
    /// This shard: it has the slots `slot % shards == shard`.
    pub shard: u16,
    /// How many shards the node has.
    pub shards: u16,
    /// Where the store's keys lie.
    pub seed: u64,
    /// Requests that were not answered for this long fail; none lives twice as long, but for reads that begin anew.
    pub request_timeout: Micros,
    /// Before round trips were measured, silent owners are asked again after this.
    pub hedge_after: Micros,
    /// Between two comparisons of digests.
    pub sync_every: Micros,
    /// Tombstones that are older than this are collected. Longer than any request, and any hint, lives. Zero: none are.
    pub gc_grace: Micros,
    /// Between two looks at peers' clocks.
    pub probe_every: Micros,
    /// Between two rounds of pulls and of offers.
    pub pull_every: Micros,
    /// Records in an answer to a pull, and versions of a slot in an offer, at most. Not zero.
    pub page: usize,
    /// How far a wall clock may be off; zero turns the guard off.
    pub max_clock_drift: Micros,
    /// Requests under way; further ones fail with BUSY.
    pub max_in_flight: usize,
    /// Hints that wait at most. Zero: none is kept.
    pub max_hints: usize,
    /// A hint whose version is older than this is dropped.
    pub hint_for: Micros,
    /// How much goes into messages and rounds.
    pub bounds: Bounds,
}

impl ShardConfig {
    /// The records of a page of hints, and of one that is forgotten or collected: each of these costs more than one that is pulled.
    pub(super) fn short_page(&self) -> usize {
        self.page.min(64)
    }
}

/// How much goes into one message or one round, at most. A cluster that serves keeps the defaults. In a small one, what
/// happens beyond them never would: a simulation sets some to one or two. None may be zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Bounds {
    /// Slots of which a round of offers speaks.
    pub slots_offered: usize,
    /// Versions in the offers to one node, about.
    pub versions_offered: usize,
    /// Slots of which a round of pulls asks.
    pub slots_pulled: usize,
    /// Peers that digests are compared with at a time.
    pub passes: usize,
    /// Slots whose versions are compared in one message.
    pub ranges_compared: usize,
    /// Versions of a slot in such a message.
    pub versions_compared: usize,
    /// Records that a comparison sends in one message.
    pub records_sent: usize,
    /// Bytes of keys and values in one message, about: a record that is larger goes alone.
    pub bytes_sent: usize,
    /// Hints for an owner that are looked at before a page is sent.
    pub hints_looked_at: usize,
    /// Pages that a round sends, forgets or clears; a round of collection looks at a quarter of them, and at up to
    /// 16 times as many while it has a backlog.
    pub pages: usize,
    /// Keys in an answer that lists those of a slot, about. Where a slot has very many there are more, up to 4,096.
    pub keys_listed: usize,
}

impl Bounds {
    /// Each of them, by its name.
    pub fn all(&mut self) -> [(&'static str, &mut usize); 11] {
        [
            ("slots_offered", &mut self.slots_offered),
            ("versions_offered", &mut self.versions_offered),
            ("slots_pulled", &mut self.slots_pulled),
            ("passes", &mut self.passes),
            ("ranges_compared", &mut self.ranges_compared),
            ("versions_compared", &mut self.versions_compared),
            ("records_sent", &mut self.records_sent),
            ("bytes_sent", &mut self.bytes_sent),
            ("hints_looked_at", &mut self.hints_looked_at),
            ("pages", &mut self.pages),
            ("keys_listed", &mut self.keys_listed),
        ]
    }
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            slots_offered: 64,
            versions_offered: 1_024,
            slots_pulled: 256,
            passes: 4,
            ranges_compared: 64,
            versions_compared: 256,
            records_sent: 64,
            bytes_sent: 256 * 1024,
            hints_looked_at: 4_096,
            pages: 16,
            keys_listed: 256,
        }
    }
}

/// What a shard reacts to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A client asks, about a key of this slot.
    Request(RequestId, Slot, Request),
    /// A client asks for the keys of a slot, from a place on (`record::place_of`).
    List(RequestId, Slot, u32),
    /// A coordinator asks, about a key of this slot.
    KeyRequest(NodeId, Slot, Message<KeyRequest>),
    /// A peer says something.
    Message(NodeId, Message<ShardBody>),
    /// A timer fired.
    Timer(ShardTimer),
    /// The topology has a newer ring, and it is durable.
    Ring(Arc<Ring>),
    /// These members, and no others, did not answer lately.
    Silent(Arc<BTreeSet<NodeId>>),
    /// The node stood still for a while, and this is the first thing that it hears.
    Paused,
    /// The client does not wait for these requests any more. It may have written something newer since.
    GivenUp(RangeInclusive<RequestId>),
}
