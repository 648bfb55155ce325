//! Edge cases: the inputs and circumstances that ordinary draws never produce. Each seed adds some of them to its scenario.
//!
//! There are two simulations, or *worlds*: bare nodes, and full servers. To *fit* a scenario is to adapt it
//! to one.

mod corrected_clocks;
mod healthy;
mod keys;
mod lifecycle;
mod long_outage;
pub(crate) mod lost_messages;
mod wrong_clocks;

use sim_engine::{Random, low_level::swarm::pick};

use self::long_outage::{LONG_MS, LONGEST_MS, MEDIUM_MS, SHORT_MS};
use super::{fault_budget::is_fair, zones};
use crate::scenario::{Scenario, Storage, World, edge_cases::GracefulStop};

/// The share of the seeds of bare nodes in which nothing goes wrong.
const HEALTHY_SHARE: f64 = 0.04;
/// The share of the others in which several clocks are wrong, and nothing else.
const WRONG_CLOCKS_SHARE: f64 = 0.04;
/// The share of the others whose members have weights but no zones.
const WEIGHTS_SHARE: f64 = 0.06;
/// The share of the seeds of bare nodes that end with a correction of all clocks, if their ring does not change.
const CORRECTED_CLOCKS_SHARE: f64 = 0.15;
/// The share of the seeds whose first ring has spread tokens. The others stand for clusters of earlier releases.
const SPREAD_TOKENS_SHARE: f64 = 0.5;
/// The share of the graceful stops that stop all nodes at once, and not just one.
const STOP_ALL_SHARE: f64 = 0.3;

/// Adds the edge cases that both simulations have, before a scenario is fitted to `world`.
pub(crate) fn add(mut scenario: Scenario, world: World) -> Scenario {
    let random = &mut Random::new(scenario.seed, "edge cases");
    // Some seeds replace their scenario with a special one.
    if world == World::Full
        && let Some(scripted) = lifecycle::scenario(scenario.seed)
    {
        return scripted;
    }
    if world == World::Node && Random::new(scenario.seed, "is healthy").random_bool(HEALTHY_SHARE) {
        return healthy::scenario(scenario.seed);
    }
    if world == World::Node
        && Random::new(scenario.seed, "has wrong clocks").random_bool(WRONG_CLOCKS_SHARE)
    {
        return wrong_clocks::scenario(scenario.seed);
    }

    // Make bare nodes offset their ids by a nonce at each start, as full servers always do.
    scenario.cluster.tuning.nonces = world == World::Node;
    scenario.cluster.tuning.spread_tokens =
        Random::new(scenario.seed, "spread tokens").random_bool(SPREAD_TOKENS_SHARE);
    if world == World::Node && Random::new(scenario.seed, "has weights").random_bool(WEIGHTS_SHARE)
    {
        scenario = zones::add_weights(scenario);
    }

    // Four seeds in ten get unusual keys, and one has all its keys in one slot.
    match random.random_range(0..10) {
        0..4 => keys::make_unusual(&mut scenario, random),
        4 => keys::share_one_slot(&mut scenario),
        _ => {}
    }

    let clocks = &mut Random::new(scenario.seed, "corrected clocks");
    if world == World::Node
        && clocks.random_bool(CORRECTED_CLOCKS_SHARE)
        && let Some(corrected) = corrected_clocks::add(&scenario, clocks).filter(is_fair)
    {
        return corrected;
    }

    add_long_outage(scenario, world, random)
}

/// In some seeds, adds a long outage, unless that exceeds the fault budget.
fn add_long_outage(scenario: Scenario, world: World, random: &mut Random) -> Scenario {
    // Each entry is equally likely, and zero stands for no outage. An idle second costs a full server far more than a
    // node, so its outages are shorter.
    let gaps_ms: &[u64] = match world {
        World::Node => &[0, 0, 0, 0, 0, 0, SHORT_MS, SHORT_MS, MEDIUM_MS, LONG_MS, LONGEST_MS],
        World::Full => &[0, 0, 0, SHORT_MS, MEDIUM_MS],
    };
    let gap_ms = pick(gaps_ms, random);
    if gap_ms == 0 {
        return scenario;
    }

    let prolonged = long_outage::add(scenario.clone(), gap_ms, random);
    if is_fair(&prolonged) { prolonged } else { scenario }
}

/// Adds the edge cases of full servers to a scenario that is fitted to them.
pub(crate) fn add_to_servers(scenario: &mut Scenario) {
    let random = &mut Random::new(scenario.seed, "edge cases of servers");
    let tuning = &mut scenario.cluster.tuning;
    // The shared slot applies only to the keys of the oracle's sessions.
    tuning.shared_slot = tuning.sessions && random.random_bool(0.5);
    tuning.stray_files = random.random_bool(0.5);

    // A script has its own stops.
    let is_scripted = lifecycle::tune(scenario);
    if !is_scripted {
        add_graceful_stops(scenario, random);
    }
}

/// Stops one node gracefully, or all of them at once, if the scenario allows that.
fn add_graceful_stops(scenario: &mut Scenario, random: &mut Random) {
    let nodes = scenario.cluster.nodes;
    let load_ms = scenario.heal_at_ms;

    // Upgrades and address changes count on their restarts being the only ones. Without a disk, a stop loses the data.
    let tuning = &mut scenario.cluster.tuning;
    let restarts = tuning.upgrade.is_some() || tuning.moved_address.is_some();
    if restarts || tuning.server.storage == Storage::Memory {
        return;
    }

    let at_ms = random.random_range(0..load_ms.max(1));
    let stopped = if random.random_bool(STOP_ALL_SHARE) {
        1..=nodes
    } else {
        let node = random.random_range(1..=nodes);
        node..=node
    };
    for node in stopped {
        // The node restarts at once, or stays down for long enough to miss writes.
        tuning.graceful_stops.push(GracefulStop { node, at_ms, for_ms: pick(&[1, 200], random) });
    }
}

/// Returns whether a fault of a scenario outlasts every timeout that `timeouts.txt` requires to fire.
pub(crate) fn has_longest_outage(scenario: &Scenario) -> bool {
    scenario.faults.iter().any(|fault| {
        let until_healed_ms = scenario.heal_at_ms.saturating_sub(fault.at_ms);
        fault.for_ms.min(until_healed_ms) >= LONGEST_MS
    })
}
