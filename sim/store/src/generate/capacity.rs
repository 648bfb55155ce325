//! Scenarios for full servers whose members use much of their memory while an operator changes the cluster.
//!
//! The *capacity drill* fills the cluster with keys, the *ballast*, and then runs the operator's steps.
//! A value that is repeated in a `pick` is more likely.

use kv::{
    core::{quorum::Level, ring::Weight, time::Micros, types::Limits},
    node::config::NodeConfig,
};
use sim_engine::{Random, low_level::swarm::pick};

use super::{Fixed, draft::Draft, zones};
use crate::scenario::{
    Action, Operation, Scenario, Tuning,
    capacity::{CapacityDrill, CapacityStep},
    reconfiguration::{Reconfiguration, ReconfigurationKind, Sites},
};

/// The number of keys that fill the cluster, and the memory that each takes.
pub(crate) const BALLAST_KEYS: u16 = 512;
pub(crate) const BALLAST_RECORD_BYTES: u64 = 240;

/// The minimum and maximum latency of a link.
const LATENCY_US: (u64, u64) = (200, 2_000);
/// The limits on lengths to which half of the drills raise the defaults.
const RAISED_LIMITS: Limits = Limits { key: 60, value: 400 };
/// A step names its node by a number below this, which the drill takes modulo the number of running nodes.
const NODE_SELECTORS: u32 = 12;
/// The size of the only zone in [`LAYOUTS`] that two members can leave. Its members are the first nodes.
const LARGE_ZONE_MEMBERS: u32 = 3;

/// The placement of a cluster's initial members in three zones. Each zone holds one copy of the data, which its
/// members share by weight.
#[derive(Clone, Copy)]
struct Layout {
    /// The zone of each member.
    zones: &'static [u8],
    /// The weight of each member, in the same order.
    weights: &'static [u8],
    /// The percentage of a copy that the fullest member holds.
    max_percent: u64,
}

const LAYOUTS: [Layout; 4] = [
    // Equal pairs, in which consecutive nodes share a zone.
    Layout { zones: &[0, 0, 1, 1, 2, 2], weights: &[1; 6], max_percent: 50 },
    // Equal pairs, in which consecutive nodes are in different zones.
    Layout { zones: &[0, 1, 2, 0, 1, 2], weights: &[1; 6], max_percent: 50 },
    // Unequal pairs: in zones 0 and 2, one member holds two thirds.
    Layout { zones: &[0, 0, 1, 1, 2, 2], weights: &[1, 2, 1, 1, 2, 1], max_percent: 67 },
    // Zone 0 is large: it keeps a member when two leave at once.
    Layout { zones: &[0, 0, 0, 1, 1, 2, 2], weights: &[1; 7], max_percent: 50 },
];

/// Generates the scenario of a seed with zones, for full servers. Some have a capacity drill.
pub fn scenario(seed: u64, fixed: &Fixed) -> Scenario {
    let random = &mut Random::new(seed, "capacity");

    // A drill chooses its own sizes and levels. A focus overrides those that are fixed.
    let is_unconstrained = fixed.leaves_sizes() && fixed.level.is_none();
    let allows_drill = fixed.is_focused || is_unconstrained;
    let drill_share = if fixed.is_focused { 0.5 } else { 0.1 };
    if allows_drill && random.random_bool(drill_share) {
        with_drill(seed, random)
    } else {
        zones::scenario(seed, fixed)
    }
}

/// Generates a quiet cluster with zones, one client and a drill.
fn with_drill(seed: u64, random: &mut Random) -> Scenario {
    let layout = pick(&LAYOUTS, random);

    let mut draft = Draft::quiet(seed, random);
    draft.cluster.nodes = layout.zones.len() as u32;
    draft.link.latency_us = LATENCY_US;
    let mut scenario = draft.finish(random);

    scenario.cluster.config = config(seed);
    // Shard counts for individual nodes would override the one in the configuration.
    scenario.cluster.shards.clear();

    let reconfigurations = reconfigurations(layout, scenario.heal_at_ms, random);
    let capacity = Some(drill(layout, random));
    scenario.cluster.tuning = Tuning { reconfigurations, capacity, ..Tuning::default() };

    add_client(&mut scenario, random);
    scenario
}

/// Returns a configuration under which the eviction of a dead member falls due within a step of the drill.
fn config(seed: u64) -> NodeConfig {
    NodeConfig {
        shards: 1,
        seed,
        detect_every: Micros::from_millis(200),
        evict_after: Micros::from_millis(1_500),
        ..NodeConfig::default()
    }
}

/// Applies the layout at the start, and in half of the seeds raises the limits before the drill.
fn reconfigurations(layout: Layout, heal_at_ms: u64, random: &mut Random) -> Vec<Reconfiguration> {
    let mut sites = Vec::new();
    for (zone, weight) in layout.zones.iter().zip(layout.weights) {
        sites.push((*zone, to_weight(*weight)));
    }
    let rebalance = ReconfigurationKind::Rebalance(Sites(sites));
    let mut all = vec![Reconfiguration { at_ms: 0, kind: rebalance }];

    if random.random_bool(0.5) {
        let raise = ReconfigurationKind::RaiseLimits(RAISED_LIMITS);
        all.push(Reconfiguration { at_ms: heal_at_ms / 2, kind: raise });
    }
    all
}

/// Draws a tight memory limit, and two or three steps of the operator.
fn drill(layout: Layout, random: &mut Random) -> CapacityDrill {
    // Choose the memory limit so that the ballast uses a given share of it on the fullest member.
    let fullest_bytes = u64::from(BALLAST_KEYS) * BALLAST_RECORD_BYTES * layout.max_percent / 100;
    let used_percent = pick(&[40, 60, 70, 70, 80], random);
    let max_bytes = fullest_bytes * 100 / used_percent;

    let step_count = random.random_range(2..=3);
    let steps = (0..step_count).map(|_| step(random)).collect();
    CapacityDrill { max_bytes, steps }
}

/// Draws a step of the operator.
fn step(random: &mut Random) -> CapacityStep {
    let node = random.random_range(0..NODE_SELECTORS);

    // Each value of the roll stands for a twelfth of the steps.
    let roll = random.random_range(0..12_u32);
    match roll {
        0 => {
            let percent_of_limit = pick(&[30, 60, 100], random);
            CapacityStep::Join(node, percent_of_limit)
        }
        1 => CapacityStep::Leave(node),
        // Aim at the large zone, because the drill skips this step in a smaller one.
        2 => CapacityStep::LeaveTwo(node % LARGE_ZONE_MEMBERS),
        3 => CapacityStep::Reweigh(node, to_weight(pick(&[1, 2, 5], random))),
        4..=6 => CapacityStep::DieBeforeJoin(node),
        7 => CapacityStep::Replace { node, fails_once: random.random_bool(0.7) },
        8 | 9 => CapacityStep::ReplaceZone(node),
        _ => CapacityStep::AddZone(node),
    }
}

/// Adds a client that alternates writes and reads of a few keys, which take little memory beside the ballast.
fn add_client(scenario: &mut Scenario, random: &mut Random) {
    const OPERATIONS: u32 = 20;
    // The number is odd, so each key gets both writes and reads.
    const KEYS: u32 = 3;
    const PAUSE_US: u64 = 20_000;

    for turn in 0..OPERATIONS {
        let key = format!("k{}", turn % KEYS);
        let action = if turn.is_multiple_of(2) {
            Action::Put(key, turn.to_string(), Level::Quorum)
        } else {
            Action::Get(key, Level::Quorum)
        };
        let node = random.random_range(1..=scenario.cluster.nodes);
        scenario.operations.push(Operation { client: 0, after_us: PAUSE_US, node, action });
    }
}

fn to_weight(weight: u8) -> Weight {
    weight.try_into().expect("the weight is in range")
}
