//! The status that a node reports to its peers, and to health checks.
//!
//! These types are part of the peer protocol: append variants, never insert them.

use serde::{Deserialize, Serialize};

use crate::core::{
    ring::{Placement, Weight, Zone, capacity::MemoryReport, replacement::PlacementOptions},
    types::Epoch,
};

/// A node's own view of whether it can serve. Advice only: safety never depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub condition: Condition,
    pub memory: Pressure,
}

impl Status {
    /// The status of a node that has just started.
    pub const LOADING: Self = Self { condition: Condition::Loading, memory: Pressure::Normal };
}

/// A node's load and lag, for the status pages of its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// The epoch of the ring to which the slot counts refer. Zero until the first measurement.
    pub epoch: u64,
    pub commands_per_second: u64,
    /// The number of records, including tombstones.
    pub records: u64,
    /// The size of the dataset without hints, which give way to records.
    pub dataset_bytes: u64,
    /// The limit on the dataset in bytes, or zero if there is none.
    pub max_memory: u64,
    /// A lower bound on the number of records that peers have and this node lacks.
    pub records_behind: u64,
    /// The number of peers with which the node has yet to compare its records.
    pub peers_to_compare: u64,
    /// The number of writes kept for replicas that did not acknowledge them.
    pub hints: u64,
    /// The number of slots that the node has gained, and has yet to fetch.
    pub slots_to_pull: u64,
    /// The number of slots that it no longer owns, and has yet to transfer.
    pub slots_to_hand_over: u64,
    /// An upper bound on the size of one record, in bytes. Feedback has it in a field of its own.
    #[serde(skip)]
    pub largest_record: usize,
}

impl Vitals {
    /// Returns the figures that the capacity rule needs, unless the node has not measured any yet.
    pub(crate) fn memory(&self) -> Option<MemoryReport> {
        if self.epoch == 0 {
            return None;
        }

        Some(MemoryReport {
            bytes: self.dataset_bytes,
            limit: self.max_memory,
            epoch: Epoch(self.epoch),
            slots_to_pull: self.slots_to_pull as usize,
            slots_to_hand_over: self.slots_to_hand_over as usize,
        })
    }
}

/// The options of a process on which ring decisions depend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    pub zone: Option<Zone>,
    /// The zone that the process joins, until a rebalance moves it to `zone`.
    pub interim_zone: Option<Zone>,
    pub weight: Option<Weight>,
    /// The limit on the dataset in bytes, or zero if there is none.
    pub max_memory: u64,
    /// The limit on the buffers of all client connections, in bytes.
    pub max_client_memory: u64,
}

impl Profile {
    pub(crate) fn placement_options(&self) -> PlacementOptions {
        PlacementOptions {
            zone: self.zone.clone(),
            interim_zone: self.interim_zone.clone(),
            weight: self.weight,
        }
    }

    /// Returns the configured placement, with `current` for the options that are not set.
    pub fn placement_or(&self, current: &Placement) -> Placement {
        let zone = self.zone.as_ref().or(current.zone.as_ref());
        Placement::new(zone.cloned(), self.weight.unwrap_or(current.weight))
    }
}

/// Whether a node can coordinate requests, or why not.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    strum::Display,
    strum::VariantArray,
)]
#[strum(serialize_all = "snake_case")]
pub enum Condition {
    #[default]
    Ok,
    /// Starting, joining or shutting down.
    Loading,
    /// The process was paused, and its ring is not confirmed yet.
    Paused,
    /// The disk does not respond. The node does not answer as a replica either.
    DiskStalled,
    /// The clock is not trusted, so writes are rejected.
    ClockSkew,
    /// No slot has enough reachable replicas.
    NoQuorum,
}

/// How a node's dataset compares with its `--max-memory`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Pressure {
    #[default]
    Normal,
    /// Above the limit: writes of values are rejected.
    Full,
    /// More than an eighth above the limit: deletes that would only add tombstones are rejected too.
    Exhausted,
}
