//! Node configuration and its defaults.

use serde::{Deserialize, Serialize};

use crate::core::{
    conditional::RegisterConfig,
    detector::DetectorConfig,
    shard::{Bounds, ShardConfig},
    time::Micros,
    topology::TopologyConfig,
    types::{Incarnation, Limits, NodeId},
};

/// The settings of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// Number of shards. Requests on different shards run in parallel.
    pub shards: u16,
    /// Seed of the stores' key hash. Secret in production, so that clients cannot craft collisions.
    pub seed: u64,
    /// A request that gets too few replica responses times out after at least this long, and less than twice as long.
    pub request_timeout: Micros,
    /// Minimum length of a process pause. After a longer one, the node rejects the requests buffered in its sockets,
    /// and coordinates nothing until a majority confirms that its ring is current.
    pub pause_after: Micros,
    /// Delay before a request is resent to unresponsive replicas, until round-trip times have been measured.
    pub hedge_after: Micros,
    /// Interval between a shard's anti-entropy sessions. Zero disables anti-entropy.
    pub sync_every: Micros,
    /// Minimum age at which a tombstone is purged, provided that every replica of its slot has it. Must exceed the
    /// lifetime of any request. Zero disables tombstone GC.
    pub gc_grace: Micros,
    /// Interval between probes of the peers' clocks.
    pub probe_every: Micros,
    /// Interval between requests for a newer ring.
    pub fetch_every: Micros,
    /// Interval between rounds of pulls from a slot's old replicas, and of handover offers to its new ones.
    pub pull_every: Micros,
    /// Maximum records in a response to a pull, and maximum versions of a slot in an offer.
    pub page: usize,
    /// Minimum interval between proposals of the next ring.
    pub propose_every: Micros,
    /// Interval between a node's reports that it has finished its part of a membership change.
    pub report_every: Micros,
    /// The failure detector's protocol period. Zero disables the detector.
    pub detect_every: Micros,
    /// A member that appears dead for this long is evicted, if enough members remain for all replicas. Zero disables
    /// automatic eviction.
    pub evict_after: Micros,
    /// How far a version may be ahead of true time. Zero disables the clock checks.
    pub max_clock_drift: Micros,
    /// Maximum requests in flight per shard; further ones fail with BUSY.
    pub max_in_flight: usize,
    /// Maximum hints per shard, counting a large record once per 256 bytes. Writes beyond that are left to
    /// anti-entropy. Zero disables hinted handoff.
    pub max_hints: usize,
    /// Maximum age of a hint.
    pub hint_for: Micros,
    /// Size limits of keys and values, if this node bootstraps a cluster. An existing cluster has its own in the ring.
    pub limits: Limits,
    /// Size limits of messages and rounds, which simulations lower.
    #[serde(skip_serializing_if = "is_default")]
    pub bounds: Bounds,
}

fn is_default(bounds: &Bounds) -> bool {
    *bounds == Bounds::default()
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            shards: 8,
            seed: 0,
            request_timeout: Micros::from_millis(1_000),
            pause_after: Micros::from_millis(1_000),
            hedge_after: Micros::from_millis(20),
            sync_every: Micros::from_millis(1_000),
            gc_grace: Micros::from_millis(24 * 3_600_000),
            probe_every: Micros::from_millis(1_000),
            fetch_every: Micros::from_millis(200),
            pull_every: Micros::from_millis(20),
            // A trade-off: a shard serves no client while it builds or applies a page, but under load each page costs a
            // round trip.
            page: 256,
            propose_every: Micros::from_millis(50),
            report_every: Micros::from_millis(500),
            detect_every: Micros::from_millis(1_000),
            evict_after: Micros::from_millis(60_000),
            max_clock_drift: Micros::from_millis(1_000),
            max_in_flight: 16_384,
            max_hints: 16_384,
            hint_for: Micros::from_millis(3 * 60 * 60 * 1_000),
            limits: Limits::default(),
            bounds: Bounds::default(),
        }
    }
}

impl NodeConfig {
    /// Returns the configuration of the node's topology.
    pub fn topology(&self, node: NodeId) -> TopologyConfig {
        TopologyConfig {
            node,
            shards: self.shards.max(1),
            seed: self.seed,
            fetch_every: self.fetch_every,
            propose_every: self.propose_every,
            report_every: self.report_every,
        }
    }

    /// Returns the configuration of the node's failure detector.
    pub fn detector(&self, node: NodeId) -> DetectorConfig {
        DetectorConfig {
            node,
            seed: self.seed,
            period: self.detect_every,
            evict_after: self.evict_after,
        }
    }

    /// Returns the configuration of the node's register machine.
    pub fn registers(&self, node: NodeId, incarnation: Incarnation) -> RegisterConfig {
        // A request times out within twice `request_timeout`, and its version may be off by the clock drift. The sum
        // bounds how long after its timestamp a plain write can be acknowledged.
        let longest_request = self.request_timeout.0.saturating_mul(2);
        RegisterConfig {
            node,
            incarnation,
            request_timeout: self.request_timeout,
            tick_every: self.hedge_after,
            gc_grace: self.gc_grace,
            write_lifetime: Micros(longest_request.saturating_add(self.max_clock_drift.0)),
            max_in_flight: self.max_in_flight,
        }
    }

    /// Returns whether [`NodeConfig::gc_grace`] is zero, or long enough for conditional writes.
    pub fn allows_conditional_writes(&self) -> bool {
        // The check reads only durations, so any node id and incarnation will do.
        self.registers(NodeId(0), Incarnation(0)).is_safe()
    }

    /// Returns the configuration of one of the node's shards.
    pub fn shard(&self, node: NodeId, shard: u16) -> ShardConfig {
        ShardConfig {
            node,
            shard,
            shards: self.shards.max(1),
            seed: self.seed,
            request_timeout: self.request_timeout,
            hedge_after: self.hedge_after,
            sync_every: self.sync_every,
            gc_grace: self.gc_grace,
            probe_every: self.probe_every,
            pull_every: self.pull_every,
            page: self.page.max(1),
            max_clock_drift: self.max_clock_drift,
            max_in_flight: self.max_in_flight,
            max_hints: self.max_hints,
            hint_for: self.hint_for,
            bounds: self.bounds,
        }
    }
}
