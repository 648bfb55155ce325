//! P18 scan-completeness: a scan of a slot returns a key that exists throughout the scan, and omits one that is absent
//! throughout.
//!
//! A scan returns no versions, so its result is valid if some version explains it. That version must be no older than
//! any that a quorum operation returned before the scan started, and its write must not have started after the scan
//! completed. A value with a TTL explains either result, because it may have expired.

use crate::text::as_text::AsText as _;
use std::collections::{BTreeMap, BTreeSet};

use harness::{tally::Tally, violation::Violation};
use kv::core::{
    record::Version,
    types::{Key, Value},
};

use super::{Property, catalog::count_checks, observations::is_quorum};
use crate::{
    coverage::Sometimes,
    scenario::Action,
    system::{Answer, Done, history::History, version, written_at},
    text::versions::shown,
};

/// The state of a key at one version.
struct Said {
    version: Version,
    has_value: bool,
    has_deadline: bool,
}

impl Said {
    fn new(version: Version, value: Option<&Value>) -> Self {
        let has_deadline = value.is_some_and(|value| value.deadline().is_some());
        Self { version, has_value: value.is_some(), has_deadline }
    }

    /// Returns the state that an operation wrote or read.
    fn by(done: &Done) -> Option<Self> {
        match done.outcome.answer()? {
            Answer::Written(version) => Some(Self {
                version: *version,
                has_value: done.action.written()?.is_some(),
                has_deadline: matches!(done.action, Action::PutFor(..)),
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
    for (key, places) in history.by_key() {
        let listed = |place: &usize| match history[*place].outcome.answer() {
            Some(Answer::Listed(is_there)) => Some((*place, *is_there)),
            _ => None,
        };
        let lists: Vec<(usize, bool)> = places.iter().filter_map(listed).collect();
        if lists.is_empty() {
            continue;
        }
        let of_key = written.iter().filter(|((of, _), _)| of.as_str() == key);
        let journals = of_key.map(|((_, version), value)| Said::new(*version, value.as_ref()));
        let clients = places.iter().filter_map(|place| Said::by(&history[*place]));
        let said: Vec<Said> = journals.chain(clients).collect();
        count_checks(18, lists.len());
        for list in lists {
            check_list(history, places, &said, list).map_err(|(what, shown)| {
                Violation::new(Property::P18, what).shown_by(key, &shown)
            })?;
            tally.sometimes(if list.1 { Sometimes::Listed } else { Sometimes::NotListed });
        }
    }
    Ok(())
}

fn check_list(
    history: &[Done],
    places: &[usize],
    said: &[Said],
    (place, is_there): (usize, bool),
) -> Result<(), (String, Vec<usize>)> {
    let list = &history[place];
    let told = places.iter().filter_map(|place| {
        let done = &history[*place];
        let is_over = done.returned? < list.invoked && is_quorum(done.action.level());
        Some((version(done)?, *place)).filter(|_| is_over)
    });
    let least = told.max();
    if least.is_none() && !is_there {
        return Ok(());
    }
    let is_later = |place: &&usize| list.returned.is_some_and(|at| history[**place].invoked > at);
    let later = places.iter().filter(is_later).filter_map(|at| written_at(&history[*at]));
    let later: BTreeSet<Version> = later.map(|(_, version)| version).collect();
    let explains = |said: &Said| {
        least.is_none_or(|(least, _)| said.version >= least)
            && !later.contains(&said.version)
            && (said.has_value == is_there || said.has_deadline)
    };
    if said.iter().any(explains) {
        return Ok(());
    }
    let verb = if is_there { "returned the key" } else { "omitted the key" };
    Err(match least {
        Some((least, by)) => {
            let told = shown(least);
            (
                format!(
                    "stale scan: op {by} completed with {told}; op {place} started later and {verb}"
                ),
                vec![by, place],
            )
        }
        None => {
            (format!("phantom key: op {place} {verb}, which had not been written"), vec![place])
        }
    })
}
