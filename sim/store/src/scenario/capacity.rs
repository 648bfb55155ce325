//! The capacity drill of a scenario: an operator's changes of a cluster that uses much of its memory.

use kv::core::ring::Weight;
use serde::{Deserialize, Serialize};
use sim_engine::low_level::scenario::validation::{Validation, within};

/// The maximum number of steps, each of which may add a node.
const MAX_STEPS: usize = 20;

/// A memory limit for every full server, and the steps that follow once the healed cluster is filled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CapacityDrill {
    pub max_bytes: u64,
    pub steps: Vec<CapacityStep>,
}

/// A step of an operator. Its number selects one of the running nodes, modulo their count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CapacityStep {
    /// A node with this percentage of the limit joins the zone of the selected one.
    Join(u32, u64),
    Leave(u32),
    /// Two members of a zone are asked to leave at once, through different nodes.
    LeaveTwo(u32),
    Reweigh(u32, Weight),
    /// The member dies, and a node joins another zone while its eviction is due.
    DieBeforeJoin(u32),
    /// The member loses its disk. Its first replacement may die too.
    Replace {
        node: u32,
        fails_once: bool,
    },
    /// All members of its zone lose their disks, and are replaced one at a time.
    ReplaceZone(u32),
    /// Two small nodes start a zone by way of the selected node's zone. One is then replaced, and finally the zone leaves.
    AddZone(u32),
}

impl CapacityDrill {
    pub(super) fn check(&self) -> Validation {
        within("cluster.tuning.capacity.max_bytes", self.max_bytes, 32_768..=1_048_576)?;
        within("the length of cluster.tuning.capacity.steps", self.steps.len(), 0..=MAX_STEPS)?;
        for step in &self.steps {
            if let CapacityStep::Join(_, percent) = step {
                within("the size of a joiner in cluster.tuning.capacity", *percent, 10..=1_000)?;
            }
        }
        Ok(())
    }
}
