//! P13 linearizability: if a key is written only at LINEARIZABLE, its operations at that level are linearizable. Reads
//! at other levels are ignored.
//!
//! The history has more than values: each acknowledged write, and each read that returned a record, carries a version.
//! The guarantee is therefore linearizability in version order, for a register whose writes return a version above all
//! earlier ones and whose reads return a value and its version. With known versions the check is a sort, O(n log n),
//! where values alone would need a search. A key passes if and only if:
//!
//! 1. each version identifies one write, which wrote the value that was read under it. A read that returned nothing saw
//!    the initial state, which is older than any version (but see *Purged tombstones*); and
//! 2. if `a` completed before `b` started, the version of `b` is no lower than that of `a`, and is higher if `b` is a
//!    write.
//!
//! *Necessity:* a linearization preserves real-time order, and its version grows with each write and never falls.
//!
//! *Sufficiency:* sort by version, and within a version put the write first and then its reads by start time. The
//! result is a history of such a register, and it preserves real-time order. If `a` completed before `b` started and
//! yet sorted after it, then either `b` would have the lower version, or `b` would be the write of their common version
//! (both contradict rule 2), or both would be reads and `a` would have started after `b`.
//!
//! *Indeterminate writes* may take effect at any time after they start, so no operation is ordered after them, and one
//! whose version was never read can be treated as not applied. If a read returned a version that no acknowledged write
//! has, it must come from an indeterminate write of that value through the version's coordinator, and rule 2 applies to
//! that write. Deletes all write the same thing, so there may be several candidates. A candidate fits a version if it
//! started before any operation with that version or a later one completed. It then also fits all later versions, so
//! pairing candidates and versions in order yields a maximum matching.
//!
//! *Failed writes* were not applied: no read may return them.
//!
//! *Purged tombstones.* Once a tombstone is purged, a read of its key returns no version, and rule 1 would mistake that
//! for the initial state. So the caller resolves such reads first:
//!
//! - The node simulation gives a read without a value the version of the newest tombstone of its key that was purged
//!   before the read completed ([`Collected::as_found`](crate::properties::no_resurrection::Collected::as_found)). This
//!   hides no violation: *Sufficiency* holds for any choice of versions that satisfies both rules, and rule 1 still
//!   demands a write for that version. It invents none either: every replica had the tombstone before it was purged, so
//!   no later read may return anything older, and later writes are issued above the slot's GC horizon.
//! - The full-server simulation sees no versions in replies. It omits a read without a value if its key had a tombstone
//!   or an expired value by then. Omitting a read keeps a linearizable history linearizable; P3 still checks that read
//!   for staleness.

use std::collections::{BTreeMap, VecDeque};

use kv::core::{quorum::Level, record::Version, types::NodeId};
use sim_engine::{
    Outcome, Violation,
    low_level::{
        order::overtaken,
        tally::{Tally, Topic},
    },
};

use crate::{
    coverage::Sometimes,
    properties::{
        Property,
        catalog::Guarantee,
        observations::{Anomaly, Begun, Seen, reads},
    },
    system::{Done, found_at, history::History, version, written_at},
    text::{as_text::AsText as _, versions::format_version},
};

/// The history index of each write of a key, by version.
type Writes = BTreeMap<Version, usize>;

/// Checks the keys that were written only at LINEARIZABLE.
pub fn check(history: &History, tally: &mut Tally) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        if has_only_linearizable_writes(history, indices) {
            Guarantee::Linearizability.count_checks(indices.len());
            check_key(history, indices, tally)
                .map_err(|anomaly| anomaly.into_violation(Property::P13, key))?;
        }
    }
    Ok(())
}

/// Returns whether every write that may have taken effect used LINEARIZABLE.
fn has_only_linearizable_writes(history: &[Done], indices: &[usize]) -> bool {
    let mut writes = indices
        .iter()
        .map(|index| &history[*index])
        .filter(|op| op.action.is_write() && !matches!(op.outcome, Outcome::Failed(_)));
    writes.all(|op| op.action.level() == Level::Linearizable)
}

/// Checks both rules for one key, whose operations are at `indices` in the history.
fn check_key(history: &[Done], indices: &[usize], tally: &mut Tally) -> Result<(), Anomaly> {
    // Rule 1: each version identifies one write.
    let reads = reads(history, indices, |level| level == Level::Linearizable);
    let mut writes = acknowledged_writes(history, indices)?;
    count_contention(history, &writes, tally);
    let matched = match_reads_to_writes(history, indices, &reads, &mut writes)?;
    tally.add_many(Topic::Event, <&str>::from(Sometimes::UnknownLinearizable), matched);

    // Rule 2: versions follow real time. An indeterminate write never completes, so nothing is ordered after it.
    let mut completed: Vec<Seen> = Vec::new();
    for &index in writes.values().chain(&reads) {
        let op = &history[index];
        if let Some(at) = op.returned
            && let Some(version) = version(op)
        {
            completed.push((at, version, index));
        }
    }

    let mut started = Vec::new();
    for (&written, &index) in &writes {
        let at = history[index].invoked;
        started.push(Begun { at, version: Some(written), place: index, is_write: true });
    }
    for &index in &reads {
        let op = &history[index];
        started.push(Begun { at: op.invoked, version: version(op), place: index, is_write: false });
    }

    match overtaken(completed, started) {
        Some((begun, seen)) => Err(out_of_order(history, &writes, &begun, &seen)),
        None => Ok(()),
    }
}

/// Returns a key's acknowledged writes, and checks that no two have the same version.
fn acknowledged_writes(history: &[Done], indices: &[usize]) -> Result<Writes, Anomaly> {
    let mut writes = Writes::new();
    for index in indices {
        let Some((_, version)) = written_at(&history[*index]) else { continue };
        let same_version = writes.insert(version, *index);
        if let Some(other) = same_version {
            let message = format!(
                "duplicate version: op {other} and op {index} both wrote {}",
                format_version(version)
            );
            return Err(Anomaly::new(message, &[other, *index]));
        }
    }
    Ok(writes)
}

/// The first read that returned a version.
#[derive(Clone, Copy)]
struct FirstRead<'a> {
    index: usize,
    /// `None` for a tombstone.
    value: Option<&'a str>,
}

/// Returns the versions that were read, and checks that all reads of a version agree on its value.
fn versions_read<'a>(
    history: &'a [Done],
    reads: &[usize],
) -> Result<BTreeMap<Version, FirstRead<'a>>, Anomaly> {
    let mut found = BTreeMap::new();
    for index in reads {
        let Some((_, Some(record))) = found_at(&history[*index]) else { continue };
        let value = record.value.as_ref().map(|value| value.as_str());

        let first = *found.entry(record.version).or_insert(FirstRead { index: *index, value });
        if first.value != value {
            let other = first.index;
            let version = format_version(record.version);
            let message = format!(
                "conflicting reads: op {other} and op {index} returned different values for {version}"
            );
            return Err(Anomaly::new(message, &[other, *index]));
        }
    }
    Ok(found)
}

/// Matches each version that was read to its write. Adds the indeterminate writes among them to `writes`, and returns
/// their number.
fn match_reads_to_writes(
    history: &[Done],
    indices: &[usize],
    reads: &[usize],
    writes: &mut Writes,
) -> Result<u64, Anomaly> {
    let mut unknown = unknown_writes(history, indices);
    let mut matched = 0;

    for (version, FirstRead { index: read, value }) in versions_read(history, reads)? {
        if let Some(write) = writes.get(&version).copied() {
            if history[write].action.written() != Some(value) {
                let version = format_version(version);
                let message = format!(
                    "wrong value: op {read} returned {value:?} for {version}, but op {write} wrote another"
                );
                return Err(Anomaly::new(message, &[write, read]));
            }
            continue;
        }

        // No acknowledged write has this version, so it takes the earliest candidate that is left.
        let candidates = unknown.get_mut(&(value, version.node));
        let Some(write) = candidates.and_then(VecDeque::pop_front) else {
            let version = format_version(version);
            let message =
                format!("phantom version: op {read} returned {version}, which matches no write");
            return Err(Anomaly::new(message, &[read]));
        };
        writes.insert(version, write);
        matched += 1;
    }
    Ok(matched)
}

/// Groups the history indices of the indeterminate writes by value (`None` for a delete) and coordinator, earliest
/// first.
fn unknown_writes<'a>(
    history: &'a [Done],
    indices: &[usize],
) -> BTreeMap<(Option<&'a str>, NodeId), VecDeque<usize>> {
    let is_unknown = |index: &usize| matches!(history[*index].outcome, Outcome::Unknown(_));
    let mut indices: Vec<usize> = indices.iter().copied().filter(is_unknown).collect();
    indices.sort_unstable_by_key(|index| history[*index].invoked);

    let mut unknown: BTreeMap<_, VecDeque<usize>> = BTreeMap::new();
    for index in indices {
        if let Some(value) = history[index].action.written() {
            unknown.entry((value, NodeId(history[index].node))).or_default().push_back(index);
        }
    }
    unknown
}

/// Describes a violation of rule 2: `begun` started after `seen` had completed, but its version does not follow.
fn out_of_order(history: &[Done], writes: &Writes, begun: &Begun, seen: &Seen) -> Anomaly {
    let (_completed_at, newest, before) = seen;
    let index = begun.place;
    let version = format_version(begun.version);
    let newest_text = format_version(*newest);
    let verb = match (begun.is_write, &history[index].outcome) {
        (true, Outcome::Unknown(_)) => "wrote (according to reads)",
        (true, _) => "wrote",
        (false, _) => "returned",
    };
    let message = format!(
        "real-time order violated: op {before} completed with {newest_text}; op {index} started later and {verb} {version}"
    );

    // Also mark the writes of both versions.
    let mut witnesses = vec![*before, index];
    let both = [Some(*newest), begun.version].into_iter().flatten();
    witnesses.extend(both.filter_map(|version| writes.get(&version)));
    witnesses.sort_unstable();
    witnesses.dedup();
    Anomaly::new(message, &witnesses)
}

/// Counts the key if acknowledged writes of it overlapped. Without contention the check proves little.
fn count_contention(history: &[Done], writes: &Writes, tally: &mut Tally) {
    let span = |index: &usize| Some((history[*index].invoked, history[*index].returned?));
    let mut spans: Vec<(u64, u64)> = writes.values().filter_map(span).collect();
    spans.sort_unstable();

    let mut latest_return = 0;
    for (invoked, returned) in spans {
        if invoked < latest_return {
            tally.sometimes(Sometimes::Contended);
            return;
        }
        latest_return = latest_return.max(returned);
    }
}
