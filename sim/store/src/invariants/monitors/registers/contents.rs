//! The rules by which the contents of a round follow from those of the round before.
//!
//! A round of CASPaxos runs *batches* of conditional commands on a slot's register. The records that they write are
//! *results*, which stay `pending` in the register until a majority has stored them. The register also keeps each
//! coordinator's last batch, and a *floor*: batch ids are timestamps, and none up to the floor may run.
//!
//! A result takes the version that its command read, with the next *step*. The version's node id holds both
//! numbers, as `step * STEP + coordinator`.

use kv::core::{
    record::{Record, Version},
    time::Timestamp,
    types::{Epoch, Key},
};

use crate::invariants::monitors::{
    context::{Checked, Context, require},
    register_format::{AppliedBatch, Contents, STEP, is_result},
};

/// The least age from which a batch is refused, in microseconds.
const BATCH_LIFETIME_US: u64 = 5_000_000;

// Ages, in quarters of the grace period.
/// A register drops a result that is older than this, because it could undo a purged delete.
const MAX_PENDING_AGE: u64 = 3;
/// A new result is dated no further back than this.
const MAX_NEW_AGE: u64 = 2;
/// A backdated result is at least this old. The margin to [`MAX_NEW_AGE`] allows for another node's clock.
const MIN_BACKDATED_AGE: u64 = 1;

/// Returns the time that lies this many microseconds before another.
fn earlier(time: Timestamp, micros: u64) -> Timestamp {
    Timestamp::from_micros(time.micros().saturating_sub(micros))
}

/// Returns the time that lies this many quarters of the grace period before another, or zero if there is no such period.
fn grace_before(cx: Context<'_>, time: Timestamp, quarters: u64) -> Timestamp {
    let grace_us = cx.config.gc_grace.0;
    if grace_us == 0 { Timestamp(0) } else { earlier(time, grace_us / 4 * quarters) }
}

/// Returns the age from which a batch is refused, in microseconds. It is at least the lifetime of a write.
pub(super) fn batch_lifetime_us(cx: Context<'_>) -> u64 {
    BATCH_LIFETIME_US.max(2 * cx.config.request_timeout.0 + cx.config.max_clock_drift.0)
}

/// Checks that `next`, which is proposed in this step at an epoch, extends `base`.
pub(super) fn check_extends(
    cx: Context<'_>,
    epoch: Epoch,
    base: &Contents,
    next: &Contents,
) -> Checked {
    check_batches(cx, base, next)?;
    check_results_kept(cx, epoch, base, next)?;
    check_pending_results(cx, base, next)
}

/// Returns the batches that have run between two rounds.
fn new_batches<'a>(base: &Contents, next: &'a Contents) -> impl Iterator<Item = &'a AppliedBatch> {
    let changed = next.applied.iter().filter(|(from, batch)| base.applied.get(from) != Some(batch));
    changed.map(|(_, batch)| batch)
}

/// Checks that no batch can run twice.
fn check_batches(cx: Context<'_>, base: &Contents, next: &Contents) -> Checked {
    // The floor never falls, and rises to refuse every batch that has outlived its lifetime.
    require!(
        next.floor >= base.floor.max(earlier(cx.now, batch_lifetime_us(cx))),
        "batch may run again",
        "lowered a register's floor, or did not raise it"
    );

    // A batch that has run stays refused: by its own entry, by a later one of its coordinator, or by the
    // floor.
    for (coordinator, before) in &base.applied {
        let (node, _) = coordinator;
        let is_refused = match next.applied.get(coordinator) {
            Some(after) => after == before || after.id > before.id,
            None => before.id <= next.floor,
        };
        require!(
            is_refused,
            "batch may run again",
            "dropped or changed the batch {} of {node}",
            before.id
        );
    }

    require!(
        new_batches(base, next).all(|batch| batch.id > next.floor),
        "batch may run again",
        "ran a batch that is not above the floor"
    );
    Ok(())
}

/// Checks that a result leaves the register only if it is superseded, outdated, or on a majority.
fn check_results_kept(cx: Context<'_>, epoch: Epoch, base: &Contents, next: &Contents) -> Checked {
    for (key, before) in &base.pending {
        let is_kept = match next.pending.get(key) {
            Some(after) => after == before || after.version > before.version,
            None => {
                before.version.timestamp < grace_before(cx, cx.latest_time, MAX_PENDING_AGE)
                    || cx.is_replicated(epoch, key, before.version)
            }
        };
        require!(
            is_kept,
            "lost result",
            "removed {key:?} = {before} from a register before a majority had it"
        );
    }
    Ok(())
}

/// Checks that no result is outdated, and that each new one has a batch and a legal version.
fn check_pending_results(cx: Context<'_>, base: &Contents, next: &Contents) -> Checked {
    for (key, record) in &next.pending {
        require!(
            record.version.timestamp >= grace_before(cx, cx.now, MAX_PENDING_AGE),
            "outdated result",
            "kept {key:?} = {record} for so long that it could undo a purged delete"
        );

        let is_new = base.pending.get(key) != Some(record);
        if is_new {
            let has_new_batch = new_batches(base, next).next().is_some();
            require!(
                has_new_batch,
                "batch may run again",
                "computed {key:?} = {record} without recording its batch"
            );
            check_version(cx, key, record.version)?;
        }
    }
    Ok(())
}

/// Checks that a new result lies above every GC horizon, and below every plain write that it has not read.
fn check_version(cx: Context<'_>, key: &Key, version: Version) -> Checked {
    let horizon = *cx.own.horizons.latest(&cx.slot_of(key));
    require!(
        version.timestamp >= grace_before(cx, cx.now, MAX_NEW_AGE) && version.timestamp > horizon,
        "outdated result",
        "dated the result {version} of {key:?} too far back"
    );

    // A result follows a version that it has read. Otherwise it has no coordinator, and is backdated as far as the
    // grace period and the horizon allow.
    let has_no_coordinator = version.node.0.is_multiple_of(STEP);
    let above_horizon = Timestamp(horizon.0 + 1);
    let latest_backdate = grace_before(cx, cx.latest_time, MIN_BACKDATED_AGE).max(above_horizon);
    let is_backdated = has_no_coordinator && version.timestamp <= latest_backdate;
    let has_legal_origin = is_backdated || cx.any_version(key, |read| follows(version, read));

    require!(
        is_result(version) && has_legal_origin,
        "misplaced result",
        "gave {key:?} the version {version}, which does not follow one that it could read"
    );
    Ok(())
}

/// Returns whether a version is a later step of one that was read. After the last step comes the next logical time.
fn follows(version: Version, read: Version) -> bool {
    if version <= read {
        return false;
    }

    let has_same_origin =
        version.timestamp == read.timestamp && version.node.0 % STEP == read.node.0 % STEP;
    if has_same_origin {
        return true;
    }

    // Steps are counted in the high bits of the node id, so only a large id can have run out of them.
    let has_many_steps = read.node.0 > u32::MAX / 2;
    has_many_steps && version.timestamp.0 == read.timestamp.0 + 1
}

/// Checks a result that no round has chosen.
pub(super) fn check_direct(cx: Context<'_>, key: &Key, record: &Record) -> Checked {
    // Only a slot's single replica may skip the round.
    let slot = cx.slot_of(key);
    let mut rings = cx.rings_from(cx.rounds.epoch());
    let is_alone =
        rings.any(|ring| ring.has_conditional_writes() && ring.owners(slot).all() == [cx.me]);
    require!(is_alone, "unchosen result", "stored {key:?} = {record}, which no round has chosen");

    // A result that an earlier round has left in the register must be in the store first.
    let accepted = cx.own.registers.latest(&slot).accepted.as_ref();
    let pending = accepted.and_then(|(_, contents)| contents.pending.get(key));
    let is_stored = |it: &Record| cx.own.covers(slot, key, it.version);
    require!(
        pending.is_none_or(is_stored),
        "lost result",
        "computed {key:?} = {record} without the result in its register"
    );

    check_version(cx, key, record.version)
}
