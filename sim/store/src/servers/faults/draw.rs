//! Generation of the faults that only full servers have.
//!
//! Each fault has a random stream of its own. The load lasts until `heal_at_ms`.

use std::collections::BTreeMap;

use kv::core::time::Micros;
use sim_engine::{
    Random,
    low_level::{fault::FaultKind, swarm::pick},
};

use crate::{
    scenario::{ChangeKind, FullMemory, Ignored, MovedAddress, Scenario, Storage, Upgrade},
    servers::eligibility::is_possible,
};

/// The size of a value that fills memory. It is large, so that tombstones take little of the limit.
pub const FILLER_BYTES: usize = 2_000;
/// The memory that a record is assumed to take besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 64;
/// How far a memory limit is above the data of the scenario's clients.
const HEADROOM_BYTES: u64 = 16_384;
/// A scenario that needs a higher limit, or has more nodes, gets no full memory.
const MAX_LIMIT_BYTES: u64 = 32_768;
const MAX_FULL_NODES: u32 = 6;

/// Adds an upgrade, a moved address and full memory to a generated scenario, each in some seeds.
pub fn add_server_faults(scenario: &mut Scenario) {
    if scenario.cluster.tuning.server.storage == Storage::Always && scenario.cluster.nodes > 1 {
        let is_reconfigured = !scenario.cluster.tuning.reconfigurations.is_empty();
        scenario.cluster.tuning.upgrade = if is_reconfigured { None } else { upgrade(scenario) };
        scenario.cluster.tuning.moved_address = moved_address(scenario);
    }

    scenario.cluster.tuning.full_memory = full_memory(scenario);
    let cluster = &mut scenario.cluster;
    if cluster.tuning.refuses_commands() {
        cluster.tuning.oracle = false;
    }

    if cluster.tuning.full_memory.is_some() {
        let config = &mut cluster.config;
        config.limits.value = config.limits.value.max(FILLER_BYTES);
        // The check that full nodes evict no dead member needs automatic eviction.
        if config.evict_after == Micros(0) {
            config.detect_every = config.detect_every.max(Micros::from_millis(200));
            config.evict_after = Micros(5 * config.detect_every.0);
        }
    }

    // The new faults may rule out the drill.
    scenario.cluster.drill = scenario.cluster.drill.filter(|drill| is_possible(*drill, scenario));
}

fn has_join(scenario: &Scenario) -> bool {
    scenario.changes.iter().any(|change| change.kind == ChangeKind::Join)
}

/// Draws a rolling upgrade from the previous release, or none.
fn upgrade(scenario: &Scenario) -> Option<Upgrade> {
    let random = &mut Random::new(scenario.seed, "upgrade");
    if !random.random_bool(0.25) {
        return None;
    }

    // The rollout takes about a step for each node, and a half or a quarter of the load in all.
    let steps = u64::from(scenario.cluster.nodes) + 2;
    let step_ms = scenario.heal_at_ms / steps / pick(&[2, 4], random);
    Some(Upgrade {
        from_protocol: Ignored,
        step_ms: step_ms.clamp(1, 2_000),
        rolls_back: random.random_bool(0.7),
    })
}

/// Draws a restart of one node at a new peer address, in the first half of the load, or none.
fn moved_address(scenario: &Scenario) -> Option<MovedAddress> {
    let random = &mut Random::new(scenario.seed, "moved address");
    let node = random.random_range(1..=scenario.cluster.nodes);

    // A node without its data takes its former place only at the address that the ring has.
    let loses_data = scenario.changes.iter().any(|change| change.kind == ChangeKind::Replace(node))
        || scenario.faults.iter().any(|fault| fault.kind == FaultKind::Rot(node));
    if loses_data || !random.random_bool(0.3) {
        return None;
    }

    Some(MovedAddress {
        node,
        at_ms: random.random_range(0..=scenario.heal_at_ms / 2),
        for_ms: pick(&[4, 100, 400], random),
    })
}

/// Returns the size of the clients' data if each key has its largest value.
fn max_dataset_bytes(scenario: &Scenario) -> u64 {
    let mut sizes = BTreeMap::new();
    for action in scenario.operations.iter().map(|operation| &operation.action) {
        // Only a put has a value.
        let value_bytes = action.written().flatten().map_or(0, str::len);
        let bytes = action.key().len() + value_bytes + RECORD_OVERHEAD_BYTES;
        let size = sizes.entry(action.key()).or_insert(0);
        *size = bytes.max(*size);
    }
    sizes.values().sum::<usize>() as u64
}

/// Draws a memory limit and the period of the load in which a client exceeds it, or none.
fn full_memory(scenario: &Scenario) -> Option<FullMemory> {
    let random = &mut Random::new(scenario.seed, "full memory");
    let cluster = &scenario.cluster;
    let max_bytes = HEADROOM_BYTES + max_dataset_bytes(scenario);

    // A clock that is ahead would postpone the expiry that ends the fault.
    let has_jump = scenario.faults.iter().any(|it| matches!(it.kind, FaultKind::ClockJump(..)));
    if has_jump || max_bytes > MAX_LIMIT_BYTES || cluster.nodes > MAX_FULL_NODES {
        return None;
    }

    // Clusters with more nodes than replicas get the fault more often. Only there do hints hold records, and only there
    // can a member be evicted.
    let joiners = if has_join(scenario) { 1 } else { 0 };
    let has_spare = cluster.nodes as usize + joiners > cluster.replication;
    let share = if has_spare && cluster.replication > 1 { 0.55 } else { 0.08 };
    if !random.random_bool(share) {
        return None;
    }

    Some(FullMemory {
        max_bytes,
        at_ms: random.random_range(0..=scenario.heal_at_ms / 4),
        for_ms: scenario.heal_at_ms * pick(&[2, 3], random) / 4,
    })
}
