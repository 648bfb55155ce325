//! Scenarios with zones: changes of zones, weights and limits under faults, and outages of entire zones.
//!
//! A *reconfiguration* is one such change. A node's *site* is its zone and its weight. A value that is
//! repeated in a `pick` is more likely.

use kv::{
    core::{quorum::Level, time::Micros, types::Limits},
    node::config::NodeConfig,
};
use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::pick,
    },
};

use super::{Fixed, draft::Draft, fault_budget::is_fair};
use crate::scenario::{
    Action, Operation, Scenario, Tuning,
    conditional::{ConditionalOp, conditional_key},
    reconfiguration::{Reconfiguration, ReconfigurationKind, Sites},
};

/// The further time for convergence that each reconfiguration gets.
const CONVERGENCE_MS: u64 = 30_000;
const MAX_RECONFIGURATIONS: u32 = 4;

/// The share of the eligible seeds whose only fault is the outage of a zone.
const OUTAGE_SHARE: f64 = 0.1;
/// The outage begins after the 3 s that P23 allows for assigning the zones.
const OUTAGE_FROM_MS: u64 = 4_000;
/// It lasts well beyond the 5 s that P23 allows for detecting it, and beyond the eviction delay.
const OUTAGE_HEALS_AT_MS: u64 = 20_000;
const OUTAGE_EVICT_AFTER: Micros = Micros::from_millis(2_000);
/// The minimum and maximum latency of a link in such a seed.
const OUTAGE_LATENCY_US: (u64, u64) = (200, 2_000);

/// Generates the scenario of a seed with zones.
pub fn scenario(seed: u64, fixed: &Fixed) -> Scenario {
    let random = &mut Random::new(seed, "zoned cluster");
    // An outage chooses its own sizes and levels, so none may be fixed.
    if fixed.leaves_sizes() && fixed.level.is_none() && random.random_bool(OUTAGE_SHARE) {
        return outage(seed, random);
    }

    // Zones make a difference only with more nodes than replicas.
    let drawn_nodes = pick(&[4, 4, 5, 6, 6, 9], random);
    let nodes = fixed.nodes.unwrap_or(drawn_nodes);
    let sized = Fixed { nodes: Some(nodes), ..fixed.clone() };
    add(super::scenario(seed, &sized))
}

/// Adds zones to a scenario, with up to three later reconfigurations and up to four outages.
pub fn add(mut scenario: Scenario) -> Scenario {
    let random = &mut Random::new(scenario.seed, "zones");
    // Times are drawn within the load, so it must not be empty.
    let load_ms = scenario.heal_at_ms.max(2);
    let times = reconfiguration_times(&scenario, load_ms, random);

    let mut limits = scenario.cluster.config.limits;
    for (turn, at_ms) in times.into_iter().enumerate() {
        // The first reconfiguration always assigns zones.
        let kind = if turn > 0 && random.random_bool(0.3) {
            // Each raise builds on the previous one, because limits never fall.
            limits.key = (limits.key + turn).min(Limits::MAX.key);
            limits.value = (2 * limits.value).min(Limits::MAX.value);
            ReconfigurationKind::RaiseLimits(limits)
        } else {
            draw_rebalance(&mut scenario, at_ms, load_ms, random)
        };

        scenario.cluster.tuning.reconfigurations.push(Reconfiguration { at_ms, kind });
        scenario.converge_within_ms += CONVERGENCE_MS;
    }
    scenario
}

/// Draws new sites for all nodes. Sometimes it also adds the loss of a zone, within a second of the change at `at_ms`.
fn draw_rebalance(
    scenario: &mut Scenario,
    at_ms: u64,
    load_ms: u64,
    random: &mut Random,
) -> ReconfigurationKind {
    let nodes = scenario.cluster.nodes;
    let zones = pick(&[1, 2, 3, 3, 3, 4], random);
    let sites = sites(nodes, zones, random);

    let loses_zone = sites.zones(nodes) > 1 && random.random_bool(0.4);
    if loses_zone {
        // The fault must still start under load.
        let lost_at_ms = (at_ms + random.random_range(0..1_000)).min(load_ms - 1);
        let for_ms = random.random_range(50..3_000);
        let kind = lose_zone(&sites, nodes, random);
        scenario.faults.push(Fault { at_ms: lost_at_ms, for_ms, kind });
    }
    ReconfigurationKind::Rebalance(sites)
}

/// Draws the times of the reconfigurations, in order.
fn reconfiguration_times(scenario: &Scenario, load_ms: u64, random: &mut Random) -> Vec<u64> {
    let mut times: Vec<u64> = Vec::new();
    for _ in 0..random.random_range(1..=MAX_RECONFIGURATIONS) {
        if scenario.changes.is_empty() || random.random_bool(0.5) {
            // Leave at least a quarter of the load to run during the change.
            times.push(random.random_range(0..=load_ms * 3 / 4));
        } else {
            // Some begin just before a membership change, which then meets them.
            let change = pick(&scenario.changes, random);
            let lead_ms = random.random_range(0..200);
            times.push(change.at_ms.saturating_sub(lead_ms));
        }
    }
    times.sort_unstable();

    // The first reconfiguration assigns the zones, so at time zero the cluster has them from the start.
    let starts_without_zones = random.random_bool(0.5);
    if !starts_without_zones {
        times[0] = 0;
    }
    times
}

/// Gives the members of a scenario weights but no zones, unless it has reconfigurations or would exceed the fault budget.
pub(super) fn add_weights(scenario: Scenario) -> Scenario {
    if !scenario.cluster.tuning.reconfigurations.is_empty() {
        return scenario;
    }

    let random = &mut Random::new(scenario.seed, "weights");
    let weight = |_| pick(&[1, 2, 5], random).try_into().expect("the weight is in range");
    let kind = ReconfigurationKind::Weights((0..scenario.cluster.nodes).map(weight).collect());

    let mut weighted = scenario.clone();
    weighted.cluster.tuning.reconfigurations.push(Reconfiguration { at_ms: 0, kind });
    weighted.converge_within_ms += CONVERGENCE_MS;
    if is_fair(&weighted) { weighted } else { scenario }
}

/// Draws sites in which the first nodes cover all zones, in any order.
pub(super) fn sites(nodes: u32, zones: u8, random: &mut Random) -> Sites {
    let has_equal_weights = random.random_bool(0.5);
    let weights: &[u8] = if has_equal_weights { &[1] } else { &[1, 1, 2, 5] };

    // Deal the zones out evenly, and shuffle them.
    let mut all = Vec::from_iter((0..nodes as u8).map(|node| node % zones));
    for at in 1..all.len() {
        all.swap(at, random.random_range(0..=at));
    }

    let weight =
        |random: &mut Random| pick(weights, random).try_into().expect("the weight is in range");
    Sites(all.into_iter().map(|zone| (zone, weight(random))).collect())
}

/// Draws a crash or a partition of all members of one zone.
fn lose_zone(sites: &Sites, nodes: u32, random: &mut Random) -> FaultKind {
    let members = sites.zone_of(random.random_range(1..=nodes), nodes);
    if random.random_bool(0.5) { FaultKind::Crash(members) } else { FaultKind::Partition(members) }
}

/// Generates a scenario for P23 zone-survival: one zone of three or four is lost for longer than the eviction delay, and
/// nothing else goes wrong.
fn outage(seed: u64, random: &mut Random) -> Scenario {
    let mut draft = Draft::quiet(seed, random);
    draft.cluster.nodes = pick(&[4, 6, 6, 7, 9], random);
    draft.cluster.replication = 3;
    draft.link.latency_us = OUTAGE_LATENCY_US;
    let mut scenario = draft.finish(random);

    // Replace the drawn settings and faults, so that only the outage can fail a request.
    let cluster = &mut scenario.cluster;
    cluster.config =
        NodeConfig { shards: 1, seed, evict_after: OUTAGE_EVICT_AFTER, ..NodeConfig::default() };

    let nodes = cluster.nodes;
    let zones = pick(&[3, 3, 3, 4], random);
    let sites = sites(nodes, zones, random);
    let kind = lose_zone(&sites, nodes, random);
    let survivors = Vec::from_iter((1..=nodes).filter(|node| !kind.nodes().contains(node)));
    let rebalance = Reconfiguration { at_ms: 0, kind: ReconfigurationKind::Rebalance(sites) };
    cluster.tuning = Tuning { reconfigurations: vec![rebalance], ..Tuning::default() };

    let for_ms = OUTAGE_HEALS_AT_MS - OUTAGE_FROM_MS;
    scenario.faults = vec![Fault { at_ms: OUTAGE_FROM_MS, for_ms, kind }];
    scenario.heal_at_ms = OUTAGE_HEALS_AT_MS;

    add_clients(&mut scenario, &survivors, random);
    scenario
}

/// Adds clients that increment, write and read in turn, through these nodes.
fn add_clients(scenario: &mut Scenario, nodes: &[u32], random: &mut Random) {
    const CLIENTS: u32 = 3;
    const KEYS: u32 = 20;
    // Each client runs for about 17 s, and so through most of the outage.
    const TURNS: u32 = 60;
    const PAUSE_US: u64 = 280_000;

    for client in 0..CLIENTS {
        for turn in 0..TURNS {
            let key = format!("k{}", random.random_range(0..KEYS));
            let action = match turn % 3 {
                0 => Action::Conditional(conditional_key(key), ConditionalOp::Increment),
                1 => Action::Put(key, format!("{client}-{turn}"), Level::Quorum),
                _ => Action::Get(key, Level::Quorum),
            };

            let node = pick(nodes, random);
            scenario.operations.push(Operation { client, after_us: PAUSE_US, node, action });
        }
    }
}
