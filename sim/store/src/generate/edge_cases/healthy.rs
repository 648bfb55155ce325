//! A healthy cluster with long timers, in which bursts of requests contend for a few keys.
//!
//! No request may then wait for a timer, which would otherwise hide a mislaid response. A value that is repeated in a
//! `pick` is more likely.

use kv::core::quorum::Level;
use sim_engine::{Random, low_level::swarm::pick};

use crate::{
    generate::{
        draft::{Clients, Draft, Size},
        workload::Mix,
    },
    scenario::{Scenario, Tuning, healthy},
};

/// By this time the nodes have measured each other's clocks.
const START_US: u64 = 300_000;

// The latency check applies only if these three maxima add up to at most `healthy::MAX_HOP_US`. A pair is a minimum and
// a maximum.
const FSYNC_US: (u64, u64) = (50, 1_000);
const LATENCY_US: (u64, u64) = (200, 4_000);
const MAX_BATCH_US: u64 = 4_000;

const SIZES: [Size; 5] = [
    // Every coordinator is a replica.
    Size { nodes: 3, replication: 3 },
    Size { nodes: 3, replication: 3 },
    // A quorum needs all replicas.
    Size { nodes: 3, replication: 2 },
    // Some coordinators are not replicas.
    Size { nodes: 4, replication: 3 },
    Size { nodes: 5, replication: 3 },
];

/// Generates the scenario of a seed.
pub(super) fn scenario(seed: u64) -> Scenario {
    let random = &mut Random::new(seed, "healthy cluster");
    let mut draft = Draft::quiet(seed, random);
    draft.pick_size(&SIZES, random);
    draft.cluster.sync_us = FSYNC_US;
    draft.link.latency_us = LATENCY_US;

    let busy_node = random.random_range(1..=draft.cluster.nodes);
    let levels = vec![Level::Quorum, pick(&Level::EVERY, random)];
    let keys = pick(&[1, 3, 8], random);
    let mix = Mix { puts: 4, deletes: 1, gets: 4 };
    let clients = Clients { count: 16, operations: 96, keys, levels, mix };
    draft.add_burst(&clients, busy_node, START_US, random);

    // Undo the variations and the faults that finishing adds.
    let operations = draft.operations.clone();
    let mut scenario = draft.finish(random);
    scenario.operations = operations;
    scenario.faults.clear();

    // The latency check also demands this configuration, and no tuning beyond the scheduling.
    let cluster = &mut scenario.cluster;
    let shards = pick(&[1, 1, 2], random);
    cluster.config = healthy::config(seed, shards);
    cluster.tuning = Tuning::default();
    cluster.tuning.scheduling.batch_us = pick(&[0, MAX_BATCH_US / 2, MAX_BATCH_US], random);
    cluster.tuning.scheduling.fast_path = random.random_bool(0.5);
    scenario
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_check_applies_to_every_healthy_scenario() {
        for seed in 0..50 {
            assert!(healthy::is_healthy(&scenario(seed)), "seed {seed}");
        }
    }
}
