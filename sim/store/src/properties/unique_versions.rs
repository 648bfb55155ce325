//! P9 unique-versions: at every level a version identifies one write, so two operations that saw the same version saw
//! the same value. Apart from this, ONE guarantees only P0, P1 and P2: its reads are in no particular order.
//!
//! This module also counts the anomalies that weak levels allow: stale reads at ONE, and lost updates between
//! coordinators, which P6 excludes only at QUORUM and above. A sweep that shows neither fails a coverage assertion, so
//! the anomalies are demonstrated and not just assumed.

use std::collections::BTreeMap;

use kv::core::{quorum::Level, record::Version};
use sim_engine::{Outcome, Violation, low_level::tally::Tally};

use super::{
    Property,
    catalog::Guarantee,
    observations::{Seen, reads, stale_read, writes},
};
use crate::{
    coverage::Sometimes,
    system::{Answer, Done, history::History},
    text::{as_text::AsText as _, versions::format_version},
};

/// Checks that each version has one value.
pub fn check(history: &History, tally: &mut Tally) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        // Each version's value, with the history index of the first operation that saw it.
        let mut values: BTreeMap<Version, (Option<&str>, usize)> = BTreeMap::new();
        for index in indices {
            let Some((version, value)) = version_and_value(&history[*index]) else { continue };
            let (known, first) = *values.entry(version).or_insert((value, *index));

            Guarantee::UniqueVersions.count_checks(1);
            if known != value {
                let version = format_version(version);
                let known = format_value(known);
                let value = format_value(value);
                let message = format!(
                    "duplicate version: {version} is {known} for op {first} but {value} for op {index}"
                );
                return Err(Violation::new(Property::P9, message).shown_by(key, &[first, *index]));
            }
        }

        count_anomalies(history, indices, tally);
    }
    Ok(())
}

/// Counts the anomalies of a key that weak levels allow.
fn count_anomalies(history: &[Done], indices: &[usize], tally: &mut Tally) {
    let writes = writes(history, indices, |_| true);
    let reads_at_one = reads(history, indices, |level| level == Level::One);

    if stale_read(history, writes.clone(), &reads_at_one).is_some() {
        tally.sometimes(Sometimes::StaleAtOne);
    }
    if has_lost_update(history, &writes) {
        tally.sometimes(Sometimes::LostUpdate);
    }
}

fn format_value(value: Option<&str>) -> String {
    value.map_or("a tombstone".into(), |value| format!("{value:?}"))
}

/// Returns the version that a successful operation wrote or read, and its value, which is `None` for a tombstone.
fn version_and_value(op: &Done) -> Option<(Version, Option<&str>)> {
    match &op.outcome {
        Outcome::Ok(Answer::Written(version)) => Some((*version, op.action.written()?)),
        Outcome::Ok(Answer::Found(Some(record))) => {
            Some((record.version, record.value.as_ref().map(|value| value.as_str())))
        }
        _ => None,
    }
}

/// Returns whether a write that started after another was acknowledged got the lower version.
fn has_lost_update(history: &[Done], writes: &[Seen]) -> bool {
    // A `Seen` is a completion time, a version and a history index, so it sorts by completion time.
    let mut by_end = writes.to_vec();
    by_end.sort_unstable();
    let mut by_start: Vec<_> =
        writes.iter().map(|(_, version, index)| (history[*index].invoked, *version)).collect();
    by_start.sort_unstable();

    // Sweep the writes by start time, with the newest version that was acknowledged before each.
    let mut acks = by_end.into_iter().peekable();
    let mut newest = None;
    for (invoked, version) in by_start {
        while let Some((_, acknowledged, _)) = acks.next_if(|(at, _, _)| *at < invoked) {
            newest = newest.max(Some(acknowledged));
        }
        if Some(version) < newest {
            return true;
        }
    }
    false
}
