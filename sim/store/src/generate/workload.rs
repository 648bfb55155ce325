//! Workload generation: the number of clients, and the keys, levels, kinds and timing of their operations.
//!
//! The checkers identify a write by its value, so no key is given the same value twice. A value that is
//! repeated in a `pick` is more likely.

use std::collections::BTreeSet;

use kv::{
    core::{quorum::Level, types::Limits},
    node::config::NodeConfig,
};
use sim_engine::{
    Random,
    low_level::swarm::{pick, subset},
};

use super::Fixed;
use crate::scenario::{Action, Cluster, Operation};

/// The hash tag that some keys share in every seed, and nearly all keys in some.
const TAG: &str = "{tag}";
/// The keys of seeds that use many.
pub(super) const MANY_KEYS: [&str; 24] = [
    "k0", "k1", "k2", "k3", "k4", "k5", "k6", "k7", "k8", "k9", "l0", "l1", "l2", "l3", "l4", "l5",
    "l6", "l7", "l8", "l9", "m0", "m1", "m2", "m3",
];

// The share of the seeds that get each variation.
const LINEARIZABLE_SHARE: f64 = 0.5;
const PADDING_SHARE: f64 = 0.1;
const TTL_SHARE: f64 = 0.2;
const SCAN_SHARE: f64 = 0.15;

// The upper ends of the size of a workload.
const MAX_CLIENTS: u32 = 12;
const MAX_OPERATIONS: usize = 1_000;
/// A burst shortens a client's pause by this factor.
const BURST_SPEEDUP: u64 = 50;
/// The share of the puts that try to write the empty value.
const EMPTY_VALUE_SHARE: f64 = 0.05;
/// The number of keys that get a simultaneous put and delete.
const TIES: u32 = 12;

/// A length beyond the store's largest size class. Such values are slow to simulate, so only short runs have them.
const HUGE_VALUE_BYTES: usize = 100_000;
const MAX_SHORT_RUN_OPERATIONS: usize = 30;

/// The weights of the kinds of operation.
#[derive(Clone, Copy)]
pub(super) struct Mix {
    pub puts: u32,
    pub deletes: u32,
    pub gets: u32,
}

/// The parts of a scenario that its workload adapts to.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    /// The number of nodes, including joiners.
    pub max_nodes: u32,
    /// The duration of the client load.
    pub load_ms: u64,
    pub ring_changes: bool,
    /// Whether message loss is high and anti-entropy is slow.
    pub replicas_lag: bool,
}

/// Generates the clients' operations.
pub(super) fn operations(
    cluster: &Cluster,
    conditions: Conditions,
    fixed: &Fixed,
    random: &mut Random,
) -> Vec<Operation> {
    let Conditions { max_nodes, load_ms, ring_changes, replicas_lag } = conditions;
    let keys = draw_keys(ring_changes, random);
    let (levels, mut mix) = draw_levels_and_mix(conditions, random);
    if cluster.config.gc_grace < NodeConfig::default().gc_grace {
        // Without more deletes there would be little to purge.
        mix.deletes = 3;
    }

    let (clients, operations) = draw_size(replicas_lag, fixed, random);

    // Keep the clients busy for about the duration of the load.
    let mean_pause_us = load_ms * 1_000 * u64::from(clients) / operations.max(1) as u64;
    let bursts = random.random_bool(0.5);
    // A client that sticks to one node sees different anomalies than one that switches.
    let is_sticky = random.random_bool(0.3);

    let mut emptied_keys = Vec::new();
    let mut drawn = Vec::new();
    for number in 0..operations {
        let client = random.random_range(0..clients);
        let pause = random.random_range(0..=2 * mean_pause_us);
        let is_in_burst = bursts && random.random_bool(0.7);
        let after_us = if is_in_burst { pause / BURST_SPEEDUP } else { pause };
        let any_node = random.random_range(1..=max_nodes);
        let node = if is_sticky { client % cluster.nodes + 1 } else { any_node };

        let mut action = action(number, &keys, &levels, mix, random);
        sometimes_empty_value(&mut action, &mut emptied_keys, random);
        drawn.push(Operation { client, after_us, node, action });
    }
    drawn
}

/// Draws the numbers of clients and of operations. Lagging replicas get a heavy load, so that reads meet the lag.
fn draw_size(replicas_lag: bool, fixed: &Fixed, random: &mut Random) -> (u32, usize) {
    let min_clients = if replicas_lag { MAX_CLIENTS / 2 } else { 1 };
    let clients = random.random_range(min_clients..=MAX_CLIENTS);

    let min_operations = if replicas_lag { MAX_OPERATIONS / 2 } else { 50 };
    let operations = random.random_range(min_operations..MAX_OPERATIONS);
    (clients, fixed.operations.unwrap_or(operations))
}

/// Makes a few puts write the empty value, but at most one for each key, because a value must identify its write.
fn sometimes_empty_value(action: &mut Action, emptied_keys: &mut Vec<String>, random: &mut Random) {
    let Action::Put(key, value, _) = action else { return };
    if random.random_bool(EMPTY_VALUE_SHARE) && !emptied_keys.contains(key) {
        emptied_keys.push(key.clone());
        value.clear();
    }
}

/// Draws the keys that the clients use. A key may be listed twice, and is then used more often.
fn draw_keys(ring_changes: bool, random: &mut Random) -> Vec<&'static str> {
    let long = "fifty characters, the most that a key may have: 50";
    // Beside ordinary keys there are the shortest, the longest, and two that share a slot.
    let choices = ["", "a", "{tag}x", "{tag}y", "b", long, "c", "d", "e"];
    let count = pick(&[1, 1, 2, 4, 8], random);
    let mut keys: Vec<&str> = (0..count).map(|_| pick(&choices, random)).collect();

    // A ring change moves each key at most once, so more keys give more chances to catch a move.
    if ring_changes && random.random_bool(0.6) {
        keys.extend(MANY_KEYS);
    }
    keys
}

/// Draws the consistency levels to pick from, and the weights of the operations.
fn draw_levels_and_mix(conditions: Conditions, random: &mut Random) -> (Vec<Level>, Mix) {
    let Conditions { ring_changes, replicas_lag, .. } = conditions;

    let mut levels = subset(&Level::EVERY, random);
    if random.random_bool(0.7) {
        levels.push(Level::Quorum);
    }
    let mix = Mix {
        puts: random.random_range(1..6),
        deletes: random.random_range(0..2),
        gets: random.random_range(1..12),
    };
    if !replicas_lag {
        return (levels, mix);
    }

    // Favor quorum reads, which must compensate for the lag.
    let levels = if ring_changes && random.random_bool(0.5) {
        vec![Level::Quorum]
    } else {
        vec![Level::One, Level::Quorum, Level::Quorum]
    };
    let gets = if ring_changes { pick(&[1, 3, 12], random) } else { random.random_range(4..16) };
    (levels, Mix { puts: 2, deletes: random.random_range(0..2), gets })
}

/// Returns the lowest client number above those of all operations.
pub(super) fn unused_client(operations: &[Operation]) -> u32 {
    operations.iter().map(|operation| operation.client + 1).max().unwrap_or(0)
}

/// Generates the operations of the benchmark scenario's four clients.
pub(super) fn standard(random: &mut Random) -> Vec<Operation> {
    const CLIENTS: u32 = 4;
    const NODES: u32 = 5;
    const OPERATIONS: u32 = 400;
    // At half of this on average, each client's 100 operations span the load of 10 s.
    const MAX_PAUSE_US: u64 = 200_000;

    let keys = ["a", "b", "c", "d"];
    let mix = Mix { puts: 3, deletes: 1, gets: 4 };
    (0..OPERATIONS)
        .map(|number| Operation {
            client: number % CLIENTS,
            after_us: random.random_range(0..MAX_PAUSE_US),
            node: random.random_range(1..=NODES),
            action: action(number as usize, &keys, &Level::EVERY, mix, random),
        })
        .collect()
}

/// In some seeds, makes some keys linearizable: all their writes and most of their reads use LINEARIZABLE.
pub(super) fn make_linearizable(operations: &mut [Operation], random: &mut Random) {
    if !random.random_bool(LINEARIZABLE_SHARE) {
        return;
    }

    let used: BTreeSet<&str> = operations.iter().map(|op| op.action.key()).collect();
    let used: Vec<String> = used.into_iter().map(str::to_string).collect();
    let keys = subset(&used, random);

    for operation in operations {
        let is_chosen = keys.iter().any(|key| key == operation.action.key());
        if is_chosen && (operation.action.is_write() || random.random_bool(0.8)) {
            operation.action.set_level(Level::Linearizable);
        }
    }
}

/// Draws a put, a delete or a get. `number` must be unique, because it becomes the value of a put.
pub(super) fn action(
    number: usize,
    keys: &[&str],
    levels: &[Level],
    Mix { puts, deletes, gets }: Mix,
    random: &mut Random,
) -> Action {
    let key = pick(keys, random).to_string();
    let level = pick(levels, random);

    let roll = random.random_range(0..puts + deletes + gets);
    if roll < puts {
        Action::Put(key, format!("v{number}"), level)
    } else if roll < puts + deletes {
        Action::Delete(key, level)
    } else {
        Action::Get(key, level)
    }
}

/// In some seeds, pads some values, and returns the maximum length.
pub(super) fn enlarge(operations: &mut [Operation], random: &mut Random) -> Option<usize> {
    if !random.random_bool(PADDING_SHARE) {
        return None;
    }

    let is_short_run = operations.len() <= MAX_SHORT_RUN_OPERATIONS;
    let medium_bytes = 500;
    let large_bytes = if is_short_run { HUGE_VALUE_BYTES } else { 5_000 };
    let longest = pick(&[medium_bytes, large_bytes], random);

    for operation in operations {
        if let Some(value) = operation.action.value_mut()
            && !value.is_empty()
            && random.random_bool(0.2)
        {
            // Padded values remain unique.
            let length = random.random_range(value.len()..=longest);
            value.extend(std::iter::repeat_n('.', length - value.len()));
        }
    }
    Some(longest)
}

/// Adds pairs of a put and a delete, each for a key of its own, which arrive at two nodes at the same moment.
pub(super) fn add_ties(
    operations: &mut Vec<Operation>,
    nodes: u32,
    load_ms: u64,
    random: &mut Random,
) {
    let mut client = operations.iter().map(|operation| operation.client).max().unwrap_or(0);
    for number in 0..TIES {
        let key = format!("tie{number}");
        let after_us = random.random_range(0..load_ms * 1_000);
        let first = random.random_range(1..=nodes);
        let second = first % nodes + 1;

        let put = Action::Put(key.clone(), key.clone(), Level::One);
        let delete = Action::Delete(key, Level::One);
        for (node, action) in [(first, put), (second, delete)] {
            // A delay counts from the client's previous operation, so each needs a new client to arrive on
            // time.
            client += 1;
            operations.push(Operation { client, after_us, node, action });
        }
    }
}

/// In some seeds, gives some values a TTL.
pub(super) fn expire(operations: &mut [Operation], load_ms: u64, random: &mut Random) {
    if !random.random_bool(TTL_SHARE) {
        return;
    }

    let max_ttl_ms = pick(&[50, 500, load_ms], random);
    let share = pick(&[0.1, 0.5, 1.0], random);
    for Operation { action, .. } in operations {
        if let Action::Put(key, value, level) = action
            && random.random_bool(share)
        {
            let key = std::mem::take(key);
            let value = std::mem::take(value);
            *action = Action::PutFor(key, value, random.random_range(1..=max_ttl_ms), *level);
        }
    }
}

/// In some seeds, replaces some reads with scans.
pub(super) fn list(operations: &mut [Operation], random: &mut Random) {
    if !random.random_bool(SCAN_SHARE) {
        return;
    }

    let share = pick(&[0.1, 0.5], random);
    for Operation { action, .. } in operations {
        if let Action::Get(key, _) = action
            && random.random_bool(share)
        {
            *action = Action::List(std::mem::take(key));
        }
    }
}

/// In a share of the seeds, gives the keys one hash tag, so that they fill a single slot that needs paging. Returns
/// whether it did.
pub(super) fn colocate_keys(operations: &mut [Operation], share: f64, random: &mut Random) -> bool {
    let is_colocated = random.random_bool(share);
    if is_colocated {
        let max_key_len = Limits::default().key;
        for operation in operations {
            let key = operation.action.key_mut();
            // The empty key and the longest one test the limits, so they stay as they are.
            if !key.is_empty() && !key.starts_with(TAG) && TAG.len() + key.len() <= max_key_len {
                key.insert_str(0, TAG);
            }
        }
    }
    is_colocated
}
