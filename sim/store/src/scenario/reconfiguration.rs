//! Changes of zones, weights and limits in a scenario.
//!
//! A node's *site* is its zone and its weight. Nodes are numbered from 1.

use kv::core::{
    ring::{Placement, Weight},
    types::Limits,
};
use serde::{Deserialize, Serialize};
use sim_engine::low_level::scenario::validation::{MAX_MS, Validation, within};

/// The maximum length of a scenario's lists of reconfigurations and of sites.
const MAX_LENGTH: usize = 100;

/// A ring change that the operator requests, once the earlier ones have begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reconfiguration {
    pub at_ms: u64,
    pub kind: ReconfigurationKind,
}

/// A change of zones, weights or limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReconfigurationKind {
    /// The members get these sites, and so do later joiners.
    Rebalance(Sites),
    /// The limits rise to at least these.
    RaiseLimits(Limits),
    /// The members get these weights and no zones, and so do later joiners. The list repeats for further nodes.
    Weights(Vec<Weight>),
}

/// The zone number and the weight of n1, n2 and so on. The list repeats for further nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Sites(pub Vec<(u8, Weight)>);

impl Sites {
    fn site(&self, node: u32) -> (u8, Weight) {
        entry_of(&self.0, node)
    }

    fn zone_number(&self, node: u32) -> u8 {
        let (zone, _) = self.site(node);
        zone
    }

    /// Returns a node's site as the ring stores it. The zones are named z0, z1 and so on.
    pub fn placement(&self, node: u32) -> Placement {
        let (zone, weight) = self.site(node);
        Placement::new(format!("z{zone}").parse().ok(), weight)
    }

    /// Returns those of the first `nodes` that share a zone with `node`.
    pub fn zone_of(&self, node: u32, nodes: u32) -> Vec<u32> {
        (1..=nodes).filter(|other| self.zone_number(*other) == self.zone_number(node)).collect()
    }

    /// Returns the number of zones among the first `nodes`.
    pub fn zones(&self, nodes: u32) -> usize {
        let is_first_of_zone = |node: &u32| self.zone_of(*node, nodes)[0] == *node;
        (1..=nodes).filter(is_first_of_zone).count()
    }
}

/// Returns a node's entry in a list that repeats for further nodes.
fn entry_of<T: Copy>(list: &[T], node: u32) -> T {
    list[(node as usize).saturating_sub(1) % list.len()]
}

impl ReconfigurationKind {
    /// Returns the placement that a node gets, or `None` if the change moves no node.
    pub fn placement(&self, node: u32) -> Option<Placement> {
        match self {
            Self::Rebalance(sites) => Some(sites.placement(node)),
            Self::Weights(weights) => Some(Placement::new(None, entry_of(weights, node))),
            Self::RaiseLimits(_) => None,
        }
    }
}

impl Reconfiguration {
    /// Returns the sites, if this reconfiguration assigns zones.
    pub fn sites(&self) -> Option<&Sites> {
        match &self.kind {
            ReconfigurationKind::Rebalance(sites) => Some(sites),
            ReconfigurationKind::Weights(_) | ReconfigurationKind::RaiseLimits(_) => None,
        }
    }

    pub fn raises_limits(&self) -> bool {
        matches!(self.kind, ReconfigurationKind::RaiseLimits(_))
    }
}

/// Checks that the times, lengths and limits of a scenario's reconfigurations are in range.
pub(super) fn check(all: &[Reconfiguration]) -> Validation {
    const NAME: &str = "cluster.tuning.reconfigurations";
    within(&format!("the length of {NAME}"), all.len(), 0..=MAX_LENGTH)?;

    for Reconfiguration { at_ms, kind } in all {
        within(&format!("at_ms in {NAME}"), *at_ms, 0..=MAX_MS)?;
        match kind {
            ReconfigurationKind::Rebalance(Sites(sites)) => {
                within(&format!("the number of sites in {NAME}"), sites.len(), 1..=MAX_LENGTH)?;
            }
            ReconfigurationKind::Weights(weights) => {
                within(&format!("the number of weights in {NAME}"), weights.len(), 1..=MAX_LENGTH)?;
            }
            ReconfigurationKind::RaiseLimits(Limits { key, value }) => {
                within(&format!("a key limit in {NAME}"), *key, 0..=Limits::MAX.key)?;
                within(&format!("a value limit in {NAME}"), *value, 0..=Limits::MAX.value)?;
            }
        }
    }
    Ok(())
}
