//! The workloads of conditional commands: counters, locks, and keys with plain writes beside them.

use kv::core::quorum::Level;
use sim_engine::{Random, low_level::swarm::pick};

use super::workload::unused_client;
use crate::scenario::{
    Operation, Scenario,
    conditional::{Op, conditional_key},
};

/// The distance between the unique values of two commands, which leaves a gap for increments.
pub(super) const VALUE_STEP: i64 = 1_000;
/// The approximate number of commands on each key.
const COMMANDS_PER_KEY: u64 = 24;
/// The share of the eligible seeds that get conditional commands.
const CONDITIONAL_SHARE: f64 = 0.6;
/// The share of those whose clients wait until a fault is likely, and then send everything at once.
const BURST_SHARE: f64 = 0.3;
/// The longest pause between two commands of such a burst.
const MAX_BURST_PAUSE_US: u64 = 5_000;

/// The commands that the clients send for one key, besides a few reads.
#[derive(Clone, Copy)]
pub(super) enum Workload {
    /// Increments.
    Counter,
    /// Sets if absent, which take the lock, and deletes, which release it.
    Lock,
    /// Plain writes at this level, beside increments and compare-and-sets.
    Mixed(Level),
}

impl Workload {
    /// Draws a command and its level. `unique` is a value that no other command writes. `last_set` is the value of the
    /// last plain write, which a compare-and-set expects and a plain write updates.
    pub(super) fn draw(self, unique: i64, last_set: &mut i64, random: &mut Random) -> (Op, Level) {
        // Each value of the roll stands for a tenth of the commands.
        let roll = random.random_range(0..10_u32);
        let (op, level) = match (self, roll) {
            (_, 0) => (Op::Get, Level::Quorum),

            (Self::Counter, _) => (Op::Increment, Level::Quorum),

            (Self::Lock, 1..=5) => (Op::SetIfAbsent(unique), Level::Quorum),
            (Self::Lock, _) => (Op::Delete, Level::Quorum),

            (Self::Mixed(_), 1) => (Op::Delete, Level::Quorum),
            (Self::Mixed(_), 2) => (Op::SetIfEqual(*last_set, unique), Level::Quorum),
            (Self::Mixed(level), 3) => (Op::Set(unique), level),
            // Plain writes are twice as common if they are linearizable.
            (Self::Mixed(Level::Linearizable), 4) => (Op::Set(unique), Level::Linearizable),
            (Self::Mixed(_), _) => (Op::Increment, Level::Quorum),
        };

        if let Op::Set(value) = op {
            *last_set = value;
        }
        (op, level)
    }
}

/// Adds clients of conditional commands to most scenarios whose settings allow them, if the operations are free to vary.
pub(super) fn add(scenario: &mut Scenario, may_vary_operations: bool) {
    let random = &mut Random::new(scenario.seed, "conditional commands");
    let is_allowed = may_vary_operations && scenario.cluster.config.allows_conditional_writes();
    if is_allowed && random.random_bool(CONDITIONAL_SHARE) {
        add_clients(scenario, random);
    }
}

/// Adds a few clients, which share the commands equally. A *turn* is one command of a client.
fn add_clients(scenario: &mut Scenario, random: &mut Random) {
    // The plain operations may also go to joiners.
    let used_nodes = scenario.operations.iter().map(|operation| operation.node);
    let nodes = used_nodes.fold(scenario.cluster.nodes, u32::max);

    let keys = draw_keys(random);
    let first_client = unused_client(&scenario.operations);
    let clients = pick(&[2, 3, 6], random);
    let turns = COMMANDS_PER_KEY * keys.len() as u64 / clients + 1;

    let is_burst = random.random_bool(BURST_SHARE);
    let load_us = scenario.heal_at_ms * 1_000;
    let burst_start_us = random.random_range(0..load_us / 2);

    let mut unique = 0;
    let mut last_set = 0;
    for client in (first_client..).take(clients as usize) {
        for turn in 0..turns {
            unique += VALUE_STEP;
            let (key, workload) = pick(&keys, random);
            let (op, level) = workload.draw(unique, &mut last_set, random);
            let action = op.to_action(key, level);

            // A burst begins with each client's second command.
            let after_us = if !is_burst {
                random.random_range(0..load_us / turns)
            } else if turn == 1 {
                burst_start_us
            } else {
                random.random_range(0..MAX_BURST_PAUSE_US)
            };
            let node = random.random_range(1..=nodes);
            scenario.operations.push(Operation { client, after_us, node, action });
        }
    }
}

/// Draws a few keys, each with its workload.
fn draw_keys(random: &mut Random) -> Vec<(String, Workload)> {
    let workloads = [
        Workload::Counter,
        Workload::Lock,
        Workload::Mixed(Level::Linearizable),
        Workload::Mixed(Level::Quorum),
    ];

    // Keys with one hash tag share a register.
    let tag = pick(&["", "{tag}"], random);
    let count = pick(&[1, 2, 4], random);
    (0..count)
        .map(|key| (conditional_key(format!("{tag}{key}")), pick(&workloads, random)))
        .collect()
}
