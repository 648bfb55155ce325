//! P18 scan-completeness: a scan of a slot returns a key that exists throughout the scan, and omits one that is absent
//! throughout.
//!
//! A scan returns no versions, so its result is valid if some version explains it. That version must be no older than
//! any that a quorum operation returned before the scan started, and its write must not have started after the scan
//! completed. A value with a TTL explains either result, because it may have expired.
//!
//! The history records a scan as an operation on one key, whose answer is whether the scan *listed* that key.
//! `indices` are the positions of a key's operations in the history.

use std::collections::{BTreeMap, BTreeSet};

use kv::core::{
    record::Version,
    types::{Key, Value},
};
use sim_engine::{Violation, low_level::tally::Tally};

use super::{
    Property,
    catalog::Guarantee,
    observations::{Anomaly, is_quorum},
};
use crate::{
    coverage::Sometimes,
    exemptions::Exemption,
    scenario::Action,
    system::{Answer, Done, history::History, version, written_at},
    text::{as_text::AsText as _, versions::format_version},
};

/// The state of a key at one version.
struct KeyState {
    version: Version,
    has_value: bool,
    has_ttl: bool,
}

impl KeyState {
    fn new(version: Version, value: Option<&Value>) -> Self {
        let has_ttl = value.is_some_and(|value| value.deadline().is_some());
        Self { version, has_value: value.is_some(), has_ttl }
    }

    /// Returns the state that an operation wrote or read.
    fn from_op(op: &Done) -> Option<Self> {
        match op.outcome.answer()? {
            Answer::Written(version) => Some(Self {
                version: *version,
                // A delete writes `None`.
                has_value: op.action.written()?.is_some(),
                has_ttl: matches!(op.action, Action::PutFor(..)),
            }),
            Answer::Found(record) => {
                let record = record.as_ref()?;
                Some(Self::new(record.version, record.value.as_ref()))
            }
            Answer::Listed(_) => None,
        }
    }
}

/// Checks all scans. `written` has every record that was ever written, by key and version, including those that no
/// client saw.
///
/// # Errors
///
/// A scan returned an absent key, or omitted an existing one.
pub fn check(
    history: &History,
    written: &BTreeMap<(Key, Version), Option<Value>>,
    tally: &mut Tally,
) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        // Collect the history index and the result of each successful scan.
        let listed = |index: &usize| match history[*index].outcome.answer() {
            Some(Answer::Listed(is_listed)) => Some((*index, *is_listed)),
            _ => None,
        };
        let scans: Vec<(usize, bool)> = indices.iter().filter_map(listed).collect();
        if scans.is_empty() {
            continue;
        }

        let states = known_states(history, indices, written, key);
        Guarantee::ScanCompleteness.count_checks(scans.len());
        for (index, is_listed) in scans {
            check_scan(history, indices, &states, index, is_listed)
                .map_err(|anomaly| anomaly.into_violation(Property::P18, key))?;
            tally.sometimes(if is_listed { Sometimes::Listed } else { Sometimes::NotListed });
        }
    }
    Ok(())
}

/// Returns the states of a key that the journals or the clients have seen.
fn known_states(
    history: &[Done],
    indices: &[usize],
    written: &BTreeMap<(Key, Version), Option<Value>>,
    key: &str,
) -> Vec<KeyState> {
    let mut states = Vec::new();
    for ((written_key, version), value) in written {
        if written_key.as_str() == key {
            states.push(KeyState::new(*version, value.as_ref()));
        }
    }
    for &index in indices {
        states.extend(KeyState::from_op(&history[index]));
    }
    states
}

/// Returns the newest version that a quorum operation returned before a scan started, with its history index.
fn newest_before(history: &[Done], indices: &[usize], scan: &Done) -> Option<(Version, usize)> {
    let mut newest = None;
    for &index in indices {
        let op = &history[index];
        let Some(version) = version(op) else { continue };
        let precedes_scan = op.returned.is_some_and(|at| at < scan.invoked);
        if precedes_scan && is_quorum(op.action.level()) {
            newest = newest.max(Some((version, index)));
        }
    }
    newest
}

/// Returns the versions of the acknowledged writes that started after a scan completed.
fn written_after(history: &[Done], indices: &[usize], scan: &Done) -> BTreeSet<Version> {
    let mut versions = BTreeSet::new();
    for &index in indices {
        let op = &history[index];
        let follows_scan = scan.returned.is_some_and(|at| op.invoked > at);
        if follows_scan && let Some((_, version)) = written_at(op) {
            versions.insert(version);
        }
    }
    versions
}

/// Checks that one of a key's known states explains the result of the scan at `index`.
fn check_scan(
    history: &[Done],
    indices: &[usize],
    known: &[KeyState],
    index: usize,
    is_listed: bool,
) -> Result<(), Anomaly> {
    let scan = &history[index];

    // Until a quorum operation has returned a version, the key's initial absence explains an omission.
    let newest = newest_before(history, indices, scan);
    if newest.is_none() && !is_listed {
        return Ok(());
    }

    let later = written_after(history, indices, scan);
    let explains = |state: &KeyState| {
        let is_recent = newest.is_none_or(|(min_version, _)| state.version >= min_version);
        let fits_result = state.has_value == is_listed || state.has_ttl;
        is_recent && fits_result && !later.contains(&state.version)
    };
    if known.iter().any(explains) {
        if !known.iter().any(|state| explains(state) && state.has_value == is_listed) {
            Exemption::ScanOfExpiringValue.take();
        }
        return Ok(());
    }

    let verb = if is_listed { "returned the key" } else { "omitted the key" };
    let Some((min_version, witness)) = newest else {
        let message = format!("phantom key: op {index} {verb}, which had not been written");
        return Err(Anomaly::new(message, &[index]));
    };

    let observed = format_version(min_version);
    let message = format!(
        "stale scan: op {witness} completed with {observed}; op {index} started later and {verb}"
    );
    Err(Anomaly::new(message, &[witness, index]))
}
