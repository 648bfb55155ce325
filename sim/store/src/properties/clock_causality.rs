//! P14 clock-causality: a write's version is above every version of the key that its coordinator has seen.
//!
//! The other half, that no stored version exceeds true time plus the drift bound, is checked after each step in
//! the module `invariants`.

use std::collections::BTreeMap;

use kv::core::record::Version;
use sim_engine::{Violation, low_level::order::overtaken};

use super::{
    Property,
    catalog::Guarantee,
    observations::{Begun, Seen},
};
use crate::{
    system::{Done, history::History, version, written_at},
    text::versions::format_version,
};

/// Checks each write against its coordinator's earlier replies for the key.
///
/// `history` may credit a read with a purged tombstone that it did not return. `reported` has the version that each
/// such read really returned, by history index.
///
/// # Errors
///
/// A write's version is not above one that its coordinator had returned.
pub fn check(
    history: &History,
    reported: &BTreeMap<usize, Option<Version>>,
) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        let mut by_node: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        for &index in indices {
            by_node.entry(history[index].node).or_default().push(index);
        }

        for (node, coordinated) in by_node {
            Guarantee::ClockCausality.count_checks(coordinated.len());
            if let Some((write, earlier_reply)) = older_write(history, reported, &coordinated) {
                let (_completed_at, replied_version, earlier) = earlier_reply;
                let written = format_version(version(&history[write]));
                let replied = format_version(replied_version);
                let message = format!(
                    "causality violated: n{node} replied to op {earlier} with {replied}, then gave op {write} the version {written}, which is not newer"
                );
                return Err(Violation::new(Property::P14, message).shown_by(key, &[earlier, write]));
            }
        }
    }
    Ok(())
}

/// Finds a write whose version is not above that of an operation that completed before it started.
/// Returns the write's history index, and that operation's completion time, version and index.
fn older_write(
    history: &[Done],
    reported: &BTreeMap<usize, Option<Version>>,
    indices: &[usize],
) -> Option<(usize, Seen)> {
    let mut replies: Vec<Seen> = Vec::new();
    let mut writes = Vec::new();
    for &index in indices {
        let op = &history[index];

        // The coordinator has seen only the version that it really returned.
        let replied = reported.get(&index).copied().unwrap_or_else(|| version(op));
        if let Some(at) = op.returned
            && let Some(replied) = replied
        {
            replies.push((at, replied, index));
        }

        if written_at(op).is_some() {
            writes.push(Begun {
                at: op.invoked,
                version: version(op),
                place: index,
                is_write: true,
            });
        }
    }

    let (write, earlier_reply) = overtaken(replies, writes)?;
    Some((write.place, earlier_reply))
}
