//! Step invariants of versions and clocks: P2 monotonic-replica, P14 clock-causality, and what may be purged.

use std::collections::BTreeMap;

use kv::core::{
    env::Entry,
    record::{Record, Version},
    types::{Key, NodeId},
};
use sim_engine::{
    Violation,
    low_level::{
        invariant::StepContext,
        world::{INVARIANT, clock::ClockSpec, host::Hosts},
    },
};

use super::lead::Lead;
use crate::{
    exemptions::Exemption,
    properties::catalog::Guarantee,
    system::Store,
    text::{
        as_text::AsText as _,
        versions::{format_version, relative_ms, true_time},
    },
};

/// Two clocks take part in a measurement, and each is allowed twice its own error.
const CLOCK_ERRORS_PER_OFFSET: u64 = 4;

/// Checks the version of a key that a node now `holds`. It must be no older than the one last `seen` there (P2),
/// and no further ahead of true time than the drift bound and any lead (P14). `None` stands for no record.
pub(super) fn check_version(
    context: &StepContext<'_, Store>,
    lead: &Lead,
    id: NodeId,
    key: &Key,
    seen: Option<Version>,
    holds: Option<Version>,
) -> Result<(), Violation> {
    Guarantee::MonotonicReplica.count_checks(1);
    if holds < seen {
        let message = format!(
            "version regressed: {id} went from {} to {}",
            format_version(seen),
            format_version(holds)
        );
        return Err(Violation::new("P2", message).about(key.as_str()));
    }

    let drift = context.setup.config.max_clock_drift;
    if drift.0 == 0 {
        Exemption::NoDriftBound.take();
        return Ok(());
    }

    let bound = true_time(context.at_us).plus(drift).plus(lead.at(context.at_us));
    if let Some(version) = holds
        && version.timestamp > bound
    {
        let version = format_version(version);
        let bound = relative_ms(bound);
        let message = format!(
            "future version: {id} stores {version}, beyond true time plus the drift bound ({bound} ms)"
        );
        return Err(Violation::new("P14", message).about(key.as_str()));
    }
    Ok(())
}

/// Checks the error bound that P14 relies on: a measured clock offset is wrong by at most half a round trip, and round
/// trips longer than a quarter of the drift bound are discarded. Skips the check if either clock has just jumped.
/// `ahead_us` is how far node `id` has measured the clock of `peer` to be ahead of its own.
pub(super) fn check_offset(
    context: &StepContext<'_, Store>,
    id: NodeId,
    peer: NodeId,
    ahead_us: i64,
) -> Result<(), Violation> {
    // Read both clocks well before the probe was sent. One that has jumped since then has no reading.
    let max_round_trip_us = context.setup.config.max_clock_drift.0 / 4;
    let window_us = 2 * max_round_trip_us;
    let before_us = context.at_us.saturating_sub(window_us);
    let wall_us = |node: NodeId| context.hosts.wall_us(node.0, before_us);
    let (Some(ours), Some(theirs)) = (wall_us(id), wall_us(peer)) else {
        Exemption::ClockJustJumped.take();
        return Ok(());
    };
    let true_offset_us = theirs.wrapping_sub(ours).cast_signed();

    // Any error beyond half a round trip must come from the clocks themselves.
    let error_us = ahead_us.abs_diff(true_offset_us);
    let excess_us = error_us.saturating_sub(max_round_trip_us / 2);
    if excess_us == 0 || excess_us <= clock_tolerance_us(&context.setup.clocks, window_us) {
        return Ok(());
    }

    let measured = ahead_us / 1_000;
    let truth = true_offset_us / 1_000;
    let message = format!(
        "wrong clock offset: {id} measured {peer} at {measured:+} ms, but the true offset is {truth:+} ms"
    );
    Err(Violation::new("P14", message))
}

/// Returns the error of an offset that the clocks' resolution, and their drift during a window, can explain.
fn clock_tolerance_us(clocks: &[ClockSpec], window_us: u64) -> u64 {
    let errors = clocks.iter().map(|clock| {
        let drift_us = clock.drift_ppm.unsigned_abs() * window_us / 1_000_000;
        clock.tick_us + drift_us
    });
    // Even a perfect clock has a resolution of one microsecond.
    CLOCK_ERRORS_PER_OFFSET * errors.max().unwrap_or(1)
}

/// Checks that a purged record is a tombstone or a value with a TTL.
pub(super) fn check_purgeable(
    hosts: &Hosts<Store>,
    id: NodeId,
    key: &Key,
    version: Version,
) -> Result<(), Violation> {
    // The record has left the store, so look it up in the journal, which is read from its start.
    let Some(entries) = hosts.entries(id.0, 0) else { return Ok(()) };
    let purged = entries.iter().rev().find_map(|entry| match entry {
        Entry::Record(entry_key, record) if entry_key == key && record.version == version => {
            Some(record)
        }
        _ => None,
    });

    let value = purged.and_then(|record| record.value.as_ref());
    if value.is_some_and(|value| value.deadline().is_none()) {
        let message = format!(
            "live value purged: {id} purged {}, which was never deleted",
            format_version(version)
        );
        Err(Violation::new(INVARIANT, message).about(key.as_str()))
    } else {
        Ok(())
    }
}

/// Checks that a node that has just started holds exactly the records in its journal.
pub(super) fn check_recovered_records(
    id: NodeId,
    held: &BTreeMap<Key, Record>,
    recovered: &BTreeMap<Key, Record>,
) -> Result<(), Violation> {
    let differs = |key: &&Key| held.get(*key) != recovered.get(*key);
    let Some(key) = held.keys().chain(recovered.keys()).find(differs) else { return Ok(()) };

    let held = format_version(held.get(key).map(|record| record.version));
    let recovered = format_version(recovered.get(key).map(|record| record.version));
    let message =
        format!("bad recovery: {id} restarted with {held}, but its journal has {recovered}");
    Err(Violation::new("P2", message).about(key.as_str()))
}
