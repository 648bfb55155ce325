//! P14 clock-causality: a write's version is above every version of the key that its coordinator has seen.
//!
//! The other half, that no stored version exceeds true time plus the drift bound, is checked after each step in
//! [`crate::invariants`].

use std::collections::BTreeMap;

use harness::{order::overtaken, violation::Violation};
use kv::core::record::Version;

use super::{
    Property,
    catalog::count_checks,
    observations::{Begun, Seen},
};
use crate::{
    system::{Done, history::History, version, written_at},
    text::versions::shown,
};

/// Checks each write against its coordinator's earlier replies for the key. The second argument has the versions that
/// reads actually returned, where `history` attributes another version to them.
///
/// # Errors
///
/// A write's version is not above one that its coordinator had returned.
pub fn check(history: &History, told: &BTreeMap<usize, Option<Version>>) -> Result<(), Violation> {
    for (key, places) in history.by_key() {
        let mut by_node: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        for &place in places {
            by_node.entry(history[place].node).or_default().push(place);
        }
        for (node, places) in by_node {
            count_checks(14, places.len());
            if let Some((write, (_, seen, before))) = older_write(history, told, &places) {
                let (got, version) = (shown(version(&history[write])), shown(seen));
                let what = format!(
                    "causality violated: n{node} replied to op {before} with {version}, then gave op {write} the version {got}, which is not newer"
                );
                return Err(Violation::new(Property::P14, what).shown_by(key, &[before, write]));
            }
        }
    }
    Ok(())
}

fn older_write(
    history: &[Done],
    told: &BTreeMap<usize, Option<Version>>,
    places: &[usize],
) -> Option<(usize, Seen)> {
    let seen: Vec<Seen> = places
        .iter()
        .filter_map(|place| {
            let done = &history[*place];
            let told = told.get(place).copied().unwrap_or_else(|| version(done));
            done.returned.zip(told).map(|(at, version)| (at, version, *place))
        })
        .collect();
    let writes = places.iter().filter(|place| written_at(&history[**place]).is_some());
    let begun = writes.map(|place| {
        let done = &history[*place];
        Begun { at: done.invoked, version: version(done), place: *place, is_write: true }
    });
    let (write, seen) = overtaken(seen, begun.collect())?;
    Some((write.place, seen))
}
