//! From a scenario of nodes to one of whole servers.

use anyhow::{Result, ensure};
use harness::{
    fault::{FaultKind, FaultName},
    scenario::sense::{MAX_MS, MAX_US},
};
use kv::core::{ring::RING_SIZE, shard::Bounds, types::Limits};

use super::eligibility;
use crate::{
    adapter::journal::JournalSpec,
    scenario::{Action, ChangeName, Scenario, World},
};

/// The journals of a run that has no wishes.
const USUAL_JOURNAL: JournalSpec = JournalSpec {
    segment_pages: 64,
    sector_bytes: 512,
    sync_fails: 0,
    sync_fails_one_in: None,
    cut_starts: 0,
};

/// A scenario of nodes gets disks that are this many times slower, so that some syncs outlast a request's timeout.
const SLOW_DISK_FACTOR: u64 = 3;

/// Faults of single steps and of single messages. Servers have tasks and streams instead.
pub const NOT_OF_SERVERS: [FaultName; 2] = [FaultName::CrashPoint, FaultName::LongTail];

/// Leaves out of a scenario what whole servers have no part for: nodes that hear of no ring or stay cut off, and some faults and
/// changes of the ring.
pub fn fit(scenario: Scenario) -> Scenario {
    let is_new = scenario.cluster.world != World::Full;
    let Scenario { mut changes, mut cluster, mut faults, .. } = scenario;
    cluster.world = World::Full;
    if is_new {
        for fault in &mut faults {
            if let FaultKind::SlowDisk(_, by_us) = &mut fault.kind {
                *by_us = by_us.saturating_mul(SLOW_DISK_FACTOR).min(MAX_US);
            }
        }
    }
    // To fill a large file takes longer than much of a run.
    cluster.journal.get_or_insert(USUAL_JOURNAL);
    // Their rings have all slots. A few at a time would take minutes.
    cluster.slots = RING_SIZE;
    let usual = Bounds::default();
    cluster.config.bounds = Bounds {
        slots_offered: usual.slots_offered,
        slots_pulled: usual.slots_pulled,
        ..cluster.config.bounds
    };
    faults.retain(|fault| !NOT_OF_SERVERS.contains(&FaultName::from(&fault.kind)));
    changes.retain(|change| match ChangeName::from(change.kind) {
        ChangeName::Join
        | ChangeName::Leave
        | ChangeName::Kill
        | ChangeName::Replace
        | ChangeName::Cancel
        | ChangeName::Accuse => true,
        ChangeName::KillJoiner | ChangeName::Client => false,
    });
    // Each key keeps a majority of its owners, and the cluster one of its members, whoever these few are.
    let (owners, few) = (cluster.replication.min(cluster.nodes as usize), scenario.cut_off.len());
    let cut_off = match changes.is_empty() && few <= owners.saturating_sub(1) / 2 {
        true => scenario.cut_off,
        false => Vec::new(),
    };
    let mut fitted = Scenario { cluster, changes, faults, stale: None, cut_off, ..scenario };
    if is_new && fitted.cluster.drill.is_none() {
        fitted.cluster.drill = eligibility::draw(&fitted);
    }
    fitted
}

/// Whether servers take all commands of a scenario. One that they rightly refuse would pass for a wrong answer.
///
/// # Errors
///
/// Which operation or limit it is, and what is allowed.
pub fn check_commands(scenario: &Scenario) -> Result<()> {
    let (limits, usual) = (scenario.cluster.config.limits, Limits::default());
    ensure!(
        limits.key >= usual.key && limits.value >= usual.value,
        "whole servers need cluster.config.limits of at least {} for keys and {} for values",
        usual.key,
        usual.value
    );
    for (place, operation) in scenario.operations.iter().enumerate() {
        let action = &operation.action;
        let value = action.written().flatten().unwrap_or_default();
        for (what, text, most) in
            [("key", action.key(), limits.key), ("value", value, limits.value)]
        {
            let length = text.chars().count();
            ensure!(
                length <= most,
                "the {what} of operation {place} has {length} characters, and cluster.config.limits allows {most}"
            );
        }
        if let Action::PutFor(_, _, ms, _) = action {
            ensure!(
                (1..=MAX_MS).contains(ms),
                "the value of operation {place} lasts {ms} ms, and must last from 1 to {MAX_MS}"
            );
        }
    }
    Ok(())
}
