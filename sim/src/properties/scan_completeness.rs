//! P18 scan-completeness: a scan of a slot returns a key that exists throughout the scan, and omits one that is absent
//! throughout.
//!
//! A scan returns no versions, so its result is valid if some version explains it. That version must be no older than
//! any that a quorum operation returned before the scan started, and its write must not have started after the scan
//! completed. A value with a TTL explains either result, because it may have expired.

use crate::text::as_text::AsText as _;
use std::collections::{BTreeMap, BTreeSet};

use harness::{Violation, low_level::tally::Tally};
use kv::core::{
    record::Version,
    types::{Key, Value},
};

use super::{Property, catalog::Guarantee, observations::is_quorum};
use crate::{
    coverage::Sometimes,
    scenario::Action,
    system::{Answer, Done, history::History, version, written_at},
    text::versions::format_version,
};

/// The state of a key at one version.
struct KeyState {
    version: Version,
    has_value: bool,
    has_deadline: bool,
}

impl KeyState {
    fn new(version: Version, value: Option<&Value>) -> Self {
        let has_deadline = value.is_some_and(|value| value.deadline().is_some());
        Self { version, has_value: value.is_some(), has_deadline }
    }

    /// Returns the state that an operation wrote or read.
    fn from_op(op: &Done) -> Option<Self> {
        match op.outcome.answer()? {
            Answer::Written(version) => Some(Self {
                version: *version,
                has_value: op.action.written()?.is_some(),
                has_deadline: matches!(op.action, Action::PutFor(..)),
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
        let listed = |index: &usize| match history[*index].outcome.answer() {
            Some(Answer::Listed(is_listed)) => Some((*index, *is_listed)),
            _ => None,
        };
        let lists: Vec<(usize, bool)> = indices.iter().filter_map(listed).collect();
        if lists.is_empty() {
            continue;
        }
        let of_key = written.iter().filter(|((written_key, _), _)| written_key.as_str() == key);
        let journals = of_key.map(|((_, version), value)| KeyState::new(*version, value.as_ref()));
        let clients = indices.iter().filter_map(|index| KeyState::from_op(&history[*index]));
        let states: Vec<KeyState> = journals.chain(clients).collect();
        Guarantee::ScanCompleteness.count_checks(lists.len());
        for list in lists {
            check_list(history, indices, &states, list).map_err(|(message, witnesses)| {
                Violation::new(Property::P18, message).shown_by(key, &witnesses)
            })?;
            tally.sometimes(if list.1 { Sometimes::Listed } else { Sometimes::NotListed });
        }
    }
    Ok(())
}

fn check_list(
    history: &[Done],
    indices: &[usize],
    known: &[KeyState],
    (index, is_listed): (usize, bool),
) -> Result<(), (String, Vec<usize>)> {
    let list = &history[index];
    let observed = indices.iter().filter_map(|index| {
        let op = &history[*index];
        let is_completed = op.returned? < list.invoked && is_quorum(op.action.level());
        Some((version(op)?, *index)).filter(|_| is_completed)
    });
    let min_version = observed.max();
    if min_version.is_none() && !is_listed {
        return Ok(());
    }
    let is_later = |index: &&usize| list.returned.is_some_and(|at| history[**index].invoked > at);
    let later = indices.iter().filter(is_later).filter_map(|at| written_at(&history[*at]));
    let later: BTreeSet<Version> = later.map(|(_, version)| version).collect();
    let explains = |known: &KeyState| {
        min_version.is_none_or(|(min_version, _)| known.version >= min_version)
            && !later.contains(&known.version)
            && (known.has_value == is_listed || known.has_deadline)
    };
    if known.iter().any(explains) {
        return Ok(());
    }
    let verb = if is_listed { "returned the key" } else { "omitted the key" };
    Err(match min_version {
        Some((min_version, witness)) => {
            let observed = format_version(min_version);
            (
                format!(
                    "stale scan: op {witness} completed with {observed}; op {index} started later and {verb}"
                ),
                vec![witness, index],
            )
        }
        None => {
            (format!("phantom key: op {index} {verb}, which had not been written"), vec![index])
        }
    })
}
