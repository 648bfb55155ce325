//! Scenarios for P20 slow-minority: one member becomes slow, while clients increment counters through the others.
//!
//! The property compares the latency of increments in the healthy cluster with that from 5 s after the slowdown on. A
//! value that is repeated in a `pick` is more likely.

use kv::{core::time::Micros, node::config::NodeConfig};
use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::pick,
    },
};

use super::draft::Draft;
use crate::scenario::{
    Action, Operation, Scenario, Tuning,
    conditional::{ConditionalOp, conditional_key},
};

/// Enough clients for each healthy member of the largest cluster to have one.
const CLIENTS: u32 = 4;
/// The member becomes slow after the first of the [`PHASES`], and stays so beyond the last.
const SLOW_FROM_MS: u64 = 3_000;
const HEAL_AT_MS: u64 = 20_000;
/// The time of each client's first command. By then the nodes have measured each other's clocks.
const START_US: u64 = 300_000;
/// The time that the cluster then gets to enable conditional commands.
const UPGRADE_US: u64 = 500_000;

// The minimum and maximum latency of a healthy link.
const FAST_LINK_US: (u64, u64) = (200, 1_000);
const ORDINARY_LINK_US: (u64, u64) = (500, 5_000);

/// A run of one client's increments.
struct Phase {
    increments: usize,
    /// The pause before each.
    pause_us: u64,
}

const PHASES: [Phase; 3] = [
    // The cluster is healthy.
    Phase { increments: 30, pause_us: 30_000 },
    // About 7 s pass, in which the member becomes slow and the others detect that.
    Phase { increments: 22, pause_us: 330_000 },
    // The others avoid the slow member.
    Phase { increments: 30, pause_us: 30_000 },
];

/// Generates the scenario of a seed.
pub(crate) fn scenario(seed: u64) -> Scenario {
    let random = &mut Random::new(seed, "slow member");
    let mut draft = Draft::quiet(seed, random);
    draft.cluster.nodes = pick(&[3, 3, 3, 5], random);
    draft.link.latency_us = pick(&[FAST_LINK_US, ORDINARY_LINK_US], random);
    let mut scenario = draft.finish(random);

    // Replace the drawn settings with defaults, so that only the slow member affects the latency. It is never
    // evicted.
    let cluster = &mut scenario.cluster;
    cluster.config =
        NodeConfig { shards: 1, seed, evict_after: Micros(0), ..NodeConfig::default() };
    cluster.tuning = Tuning::default();

    let slow = random.random_range(1..=cluster.nodes);
    // The delay ranges from about one hop to far more than a healthy increment takes.
    let delay_us = pick(&[5_000, 30_000, 150_000], random);
    let kinds = [
        FaultKind::Slow(slow, delay_us),
        FaultKind::SlowDisk(slow, delay_us),
        FaultKind::Pause(slow),
    ];
    let for_ms = HEAL_AT_MS - SLOW_FROM_MS;
    scenario.faults = vec![Fault { at_ms: SLOW_FROM_MS, for_ms, kind: pick(&kinds, random) }];
    scenario.heal_at_ms = HEAL_AT_MS;

    add_clients(&mut scenario, slow, random);
    scenario
}

/// Adds clients that each go through the [`PHASES`] at one healthy member.
fn add_clients(scenario: &mut Scenario, slow: u32, random: &mut Random) {
    let nodes = scenario.cluster.nodes;
    // The clients contend for one counter, or spread over many with different proposers.
    let keys = pick(&[1_u32, 12, 12], random);

    for client in 0..CLIENTS {
        // The clients take turns among the members after the slow one, wrapping around. Nodes count from 1.
        let skipped_members = client % (nodes - 1);
        let node = (slow + skipped_members) % nodes + 1;

        // The first conditional command makes the node propose the upgrade of the cluster that such commands need.
        let action = Action::Conditional(conditional_key("first"), ConditionalOp::Delete);
        scenario.operations.push(Operation { client, after_us: START_US, node, action });

        let pauses =
            PHASES.iter().flat_map(|phase| std::iter::repeat_n(phase.pause_us, phase.increments));
        for (turn, pause_us) in pauses.enumerate() {
            let key = conditional_key(random.random_range(0..keys));
            let action = Action::Conditional(key, ConditionalOp::Increment);
            let after_us = if turn == 0 { UPGRADE_US } else { pause_us };
            scenario.operations.push(Operation { client, after_us, node, action });
        }
    }
}
