//! Shard configuration, and the inputs of the state machine.

use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::core::{
    env::{Request, ShardTimer},
    message::{KeyRequest, Message, ShardBody},
    ring::Ring,
    time::Micros,
    types::{NodeId, RequestId, Slot},
};

/// The immutable configuration of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardConfig {
    /// This node's id.
    pub node: NodeId,
    /// This shard's index. The shard handles the slots with `slot % shards == shard`.
    pub shard: u16,
    /// The number of shards on this node.
    pub shards: u16,
    /// The seed of the store's key hash.
    pub seed: u64,
    /// The request timeout. A request fails after one to two of these periods, except for reads that are restarted.
    pub request_timeout: Micros,
    /// The delay before a request is hedged, until a round trip has been measured.
    pub hedge_after: Micros,
    /// The interval between anti-entropy ticks.
    pub sync_every: Micros,
    /// The minimum age of a tombstone before it is purged. Must exceed the lifetime of any request or hint. Zero
    /// disables tombstone GC.
    pub gc_grace: Micros,
    /// The interval between probes of the peers' clocks.
    pub probe_every: Micros,
    /// The interval between rounds of pulls and handover offers.
    pub pull_every: Micros,
    /// The maximum number of records in a pull response, and of versions per slot in an offer. Must not be zero.
    pub page: usize,
    /// The maximum tolerated clock skew. Zero disables the clock guard.
    pub max_clock_drift: Micros,
    /// The maximum number of requests in flight. Further requests fail with BUSY.
    pub max_in_flight: usize,
    /// The maximum number of stored hints. Zero disables hinted handoff.
    pub max_hints: usize,
    /// A hint whose version is older than this is dropped.
    pub hint_for: Micros,
    /// Size limits for messages and rounds.
    pub bounds: Bounds,
}

impl ShardConfig {
    /// Returns the page size for hints, dropped records and purged tombstones, which cost more per record than a pull.
    pub(super) fn short_page(&self) -> usize {
        self.page.min(64)
    }
}

/// Size limits for one message or one round. None may be zero.
///
/// Production clusters use the defaults. A small data set never reaches those, so simulations set some to one or two to
/// exercise paging.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Bounds {
    /// Slots covered by one round of handover offers.
    pub slots_offered: usize,
    /// Versions offered to one node per round (approximate).
    pub versions_offered: usize,
    /// Slots requested in one round of pulls.
    pub slots_pulled: usize,
    /// Concurrent anti-entropy passes, each with a different peer.
    pub passes: usize,
    /// Slots whose versions are compared in one message.
    pub ranges_compared: usize,
    /// Versions in one anti-entropy message.
    pub versions_compared: usize,
    /// Records that anti-entropy sends in one message.
    pub records_sent: usize,
    /// Bytes of keys and values in one message (approximate). A larger record is sent alone.
    pub bytes_sent: usize,
    /// Hints that are examined to fill one page for a replica.
    pub hints_looked_at: usize,
    /// Pages that one round sends, drops or clears. A tombstone GC round reads a quarter of this number, and up to 16
    /// times that while it has a backlog.
    pub pages: usize,
    /// Keys in one scan response (approximate). A very large slot returns more, up to 4,096.
    pub keys_listed: usize,
}

impl Bounds {
    /// Returns every limit with its name.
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

/// An input of the shard state machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A client request for a key in this slot.
    Request(RequestId, Slot, Request),
    /// A client request to scan a slot, starting at a hash position (`record::scan_position`).
    List(RequestId, Slot, u32),
    /// A coordinator's request for a key in this slot.
    KeyRequest(NodeId, Slot, Message<KeyRequest>),
    /// A message from a peer.
    Message(NodeId, Message<ShardBody>),
    /// A timer fired.
    Timer(ShardTimer),
    /// A newer ring from the topology, already durable.
    Ring(Arc<Ring>),
    /// The complete set of members that are currently unresponsive.
    Silent(Arc<BTreeSet<NodeId>>),
    /// The process was paused. This is the first input after the pause.
    Paused,
    /// The client has abandoned these requests, and may have written something newer since.
    GivenUp(RangeInclusive<RequestId>),
}
