//! Adaptation of node scenarios (those of the node-level simulation) to the full-server simulation.

use anyhow::{Result, ensure};
use kv::core::{ring::RING_SIZE, shard::Bounds, time::Micros, types::Limits};
use sim_engine::{
    FaultName, Random,
    low_level::{
        fault::FaultKind,
        scenario::validation::{MAX_MS, MAX_US},
    },
};

use super::{eligibility, faults::draw::add_server_faults};
use crate::{
    adapter::journal::JournalSpec,
    generate::{fault_budget::min_timeout_us, tuning},
    scenario::{Action, ChangeName, Scenario, Storage, World},
};

/// The journal settings for a scenario that specifies none.
const DEFAULT_JOURNAL: JournalSpec = JournalSpec {
    segment_pages: 64,
    sector_bytes: 512,
    sync_fails: 0,
    sync_fails_one_in: None,
    cut_starts: 0,
};

/// Slow disks of a node scenario become this many times slower, so that some fsyncs outlast the request timeout.
const SLOW_DISK_FACTOR: u64 = 3;

/// Faults that target a single step or message. They do not apply to servers, which run tasks and use byte streams.
pub const UNSUPPORTED_FAULTS: [FaultName; 2] = [FaultName::CrashPoint, FaultName::LongTail];

/// Adapts a scenario to the full-server simulation. Removes the stale node, unsupported faults and ring changes, and
/// any final partition that the cluster may not tolerate.
pub fn fit(scenario: Scenario) -> Scenario {
    // A scenario that is already for full servers keeps its timing and its drawn settings.
    let is_new = scenario.cluster.world != World::Full;
    let Scenario { mut changes, mut cluster, mut faults, mut operations, .. } = scenario;
    cluster.world = World::Full;

    // Full servers have their own clients of conditional commands.
    operations.retain(|operation| !operation.action.is_conditional());

    if is_new {
        for fault in &mut faults {
            if let FaultKind::SlowDisk(_, by_us) = &mut fault.kind {
                *by_us = by_us.saturating_mul(SLOW_DISK_FACTOR).min(MAX_US);
            }
        }

        // A server's write can need two fsyncs in a row, and each may wait for one in progress. That is one fsync more
        // than the timeout of a node scenario allows for.
        let node_timeout_us = min_timeout_us(&cluster, &scenario.network);
        let (_, max_fsync_us) = cluster.sync_us;
        let needed = Micros(node_timeout_us + max_fsync_us);
        cluster.config.request_timeout = cluster.config.request_timeout.max(needed);
        cluster.config.pause_after = cluster.config.pause_after.max(needed);
    }

    // Use small segments: preallocating a large file would dominate the run time.
    let journal = cluster.journal.get_or_insert(DEFAULT_JOURNAL);
    if is_new {
        cluster.tuning = tuning::of_servers(scenario.seed, cluster.tuning);
    }

    // A process without a journal returns as a new member, which the fault budget does not allow for. The other relaxed
    // settings keep all guarantees only as long as no process stops.
    let needs_running_processes = match cluster.tuning.server.storage {
        Storage::Always => false,
        Storage::Interval | Storage::Unsynced => {
            is_new && Random::new(scenario.seed, "relaxed durability").random_bool(0.5)
        }
        Storage::Memory => true,
    };
    if needs_running_processes {
        journal.sync_fails = 0;
        faults.retain(|fault| !eligibility::stops_process(fault));
    }

    // Servers always use the full ring, and transferring only a few of its slots per round would take minutes.
    cluster.slots = RING_SIZE;
    let defaults = Bounds::default();
    cluster.config.bounds = Bounds {
        slots_offered: defaults.slots_offered,
        slots_pulled: defaults.slots_pulled,
        ..cluster.config.bounds
    };

    faults.retain(|fault| !UNSUPPORTED_FAULTS.contains(&fault.kind.fault_name()));
    changes.retain(|change| is_supported(ChangeName::from(change.kind)));

    // Keep the partition only if every replica set and the cluster retain a majority, whichever nodes it cuts off.
    let owners = cluster.replication.min(cluster.nodes as usize);
    let is_minority = scenario.cut_off.len() <= owners.saturating_sub(1) / 2;
    let cut_off = if changes.is_empty() && is_minority { scenario.cut_off } else { Vec::new() };

    let mut fitted =
        Scenario { cluster, changes, faults, operations, stale: None, cut_off, ..scenario };
    let has_drill = fitted.cluster.drill.is_some() || fitted.cluster.tuning.capacity.is_some();
    if is_new && !has_drill {
        fitted.cluster.drill = eligibility::draw(&fitted);
        add_server_faults(&mut fitted);
    }
    fitted
}

/// Returns whether full servers can run a kind of membership change.
fn is_supported(change: ChangeName) -> bool {
    match change {
        ChangeName::Join
        | ChangeName::Leave
        | ChangeName::Kill
        | ChangeName::Replace
        | ChangeName::Cancel
        | ChangeName::Accuse => true,
        ChangeName::KillJoiner | ChangeName::Client => false,
    }
}

/// Checks that servers accept all commands of a scenario. A legitimate rejection would be mistaken for a wrong reply.
///
/// # Errors
///
/// An operation or a limit is out of range. The message names it and the allowed range.
pub fn check_commands(scenario: &Scenario) -> Result<()> {
    let has_load = scenario.operations.len() + scenario.faults.len() + scenario.changes.len() > 0;
    ensure!(
        !has_load || !scenario.cluster.tuning.has_runbook(),
        "a scenario with a runbook can have no operations, faults or changes"
    );

    let limits = scenario.cluster.config.limits;
    let defaults = Limits::default();
    ensure!(
        limits.key >= defaults.key && limits.value >= defaults.value,
        "full servers need cluster.config.limits of at least {} for keys and {} for values",
        defaults.key,
        defaults.value
    );

    for (index, operation) in scenario.operations.iter().enumerate() {
        let action = &operation.action;
        // Only a put has a value. The other actions count as having an empty one.
        let value = action.written().flatten().unwrap_or_default();
        for (field, text, max) in
            [("key", action.key(), limits.key), ("value", value, limits.value)]
        {
            let length = text.chars().count();
            ensure!(
                length <= max,
                "the {field} of operation {index} has {length} characters, but cluster.config.limits allows {max}"
            );
        }

        if let Action::PutFor(_, _, ms, _) = action {
            ensure!(
                (1..=MAX_MS).contains(ms),
                "the TTL of operation {index} is {ms} ms, but must be from 1 to {MAX_MS}"
            );
        }
    }
    Ok(())
}
