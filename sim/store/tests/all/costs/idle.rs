//! A cluster that holds records but serves no clients.

use kv::{
    core::{quorum::Level, ring::RING_SIZE, time::Micros},
    node::config::NodeConfig,
};
use sim::scenario::{Action, Cluster, Operation, Scenario, Tuning, World};
use sim_engine::low_level::{
    scenario::version::FileVersion,
    world::network::{Link, Network},
};

const REPLICATION: usize = 3;
/// The length of the run before its final requests.
const DURATION_MS: u64 = 80_000;
/// The number of records written at its start. Each step checks all records of a shard, so more would be slow.
const RECORDS: u32 = 2_000;
const CLIENTS: u32 = 20;

/// Returns the writes that populate the cluster.
fn writes(nodes: u32) -> Vec<Operation> {
    let write = |number: u32| {
        let action = Action::Put(format!("key{number}"), "v".into(), Level::All);
        // Each client's first write waits until the nodes have compared their clocks.
        let after_us = if number < CLIENTS { 5_000_000 } else { 0 };
        Operation { client: number % CLIENTS, after_us, node: number % nodes + 1, action }
    };
    (0..RECORDS).map(write).collect()
}

/// Returns a scenario whose cluster is idle after its initial writes.
pub fn idle(nodes: u32) -> Scenario {
    let link = Link { latency_us: (200, 1_000), loss: 0, duplicate: 0, reorder: 0 };
    Scenario {
        version: FileVersion,
        seed: u64::from(nodes),
        cluster: Cluster {
            world: World::default(),
            nodes,
            replication: REPLICATION,
            slots: RING_SIZE,
            config: NodeConfig {
                max_clock_drift: Micros::from_millis(1_000),
                ..NodeConfig::default()
            },
            sync_us: (50, 500),
            clocks: Vec::new(),
            journal: None,
            opened: 0,
            shards: Vec::new(),
            drill: None,
            tuning: Tuning::default(),
        },
        network: Network::of(link),
        changes: Vec::new(),
        stale: None,
        cut_off: Vec::new(),
        operations: writes(nodes),
        faults: Vec::new(),
        script: Vec::new(),
        heal_at_ms: DURATION_MS,
        converge_within_ms: 60_000,
    }
}
