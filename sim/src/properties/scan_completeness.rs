//! P18 Lists: a key that is there throughout is among those of its slot, and one that is not, is not.
//!
//! What is listed says nothing of versions. So a list is right if there is any version that explains it: one that is no
//! older than what an operation at QUORUM or above had told before the list began, and that was not asked for after it had
//! ended. A value with a deadline explains both: it may be over.

use crate::text::as_text::AsText as _;
use std::collections::{BTreeMap, BTreeSet};

use harness::{tally::Tally, violation::Violation};
use kv::core::{
    record::Version,
    types::{Key, Value},
};

use super::{Property, observations::is_quorum};
use crate::{
    coverage::Sometimes,
    scenario::Action,
    system::{Answer, Done, history::History, version, written_at},
    text::versions::shown,
};

/// What a version says of a key.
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

    /// What an operation tells of its version.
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

/// Looks at all lists. `written` has what was ever written, by key and version: what clients know nothing of, too.
///
/// # Errors
///
/// A key is listed though it was gone, or it is not though it was there.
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
    let verb = if is_there { "lists the key" } else { "does not list the key" };
    Err(match least {
        Some((least, by)) => {
            let told = shown(least);
            (format!("op {place} {verb}, though op {by} had ended with {told}"), vec![by, place])
        }
        None => (format!("op {place} {verb}, which nobody had written"), vec![place]),
    })
}
