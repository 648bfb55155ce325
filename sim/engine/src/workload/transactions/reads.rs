//! The anomalies that a few reads show, without a cycle.

use std::collections::BTreeMap;

use super::versions::{Element, Sighting, Version, Versions};
use crate::workload::{anomaly::Anomaly, validation::has_failed};

pub(super) const LOST_UPDATE: &str = "lost update";

/// Returns each element that was read, with its index and its first sighting.
pub(super) fn sighted<'v>(versions: &'v Versions<'_>) -> impl Iterator<Item = Sighted<'v>> {
    versions.elements.iter().enumerate().filter_map(|(id, element)| {
        let Sighting { reader, parent } = element.sighting?;
        Some(Sighted { id, element, reader, parent })
    })
}

/// An element that `reader` found directly after `parent`.
pub(super) struct Sighted<'v> {
    pub(super) id: usize,
    pub(super) element: &'v Element,
    pub(super) reader: usize,
    pub(super) parent: Option<usize>,
}

/// Checks for G1a: a read of an aborted append.
pub(super) fn check_aborted(versions: &Versions<'_>) -> Result<(), Anomaly> {
    for Sighted { element, reader, .. } in sighted(versions) {
        let Element { key, value, writer, .. } = *element;
        if has_failed(&versions.history[writer]) {
            let explanation = format!(
                "op {reader} read {value} in key {key}, but op {writer}, which appended it, failed"
            );
            return Err(Anomaly::new("G1a", explanation).with_operations([writer, reader]));
        }
    }
    Ok(())
}

/// Checks that the appends of one transaction to one key are adjacent and in order.
pub(super) fn check_append_order(versions: &Versions<'_>) -> Result<(), Anomaly> {
    for Sighted { element, reader, parent, .. } in sighted(versions) {
        let Element { key, value, writer, previous, .. } = *element;
        if previous.is_some() && previous != parent {
            let explanation = format!(
                "op {writer} appended {value} to key {key} {}, but op {reader} read it {}",
                versions.position(previous),
                versions.position(parent)
            );
            return Err(Anomaly::new("internal", explanation).with_operations([writer, reader]));
        }
    }
    Ok(())
}

/// Checks for G1b: a read of some, but not all, of a transaction's appends to a key.
pub(super) fn check_intermediate(versions: &Versions<'_>) -> Result<(), Anomaly> {
    // In the list that `reader` read, `follower` comes after the element `id`. If that element's writer has appended
    // again, the follower must be that next append.
    let check = |reader: usize, id: Option<usize>, follower: Option<usize>| {
        let Some(id) = id else { return Ok(()) };
        let Element { key, value, writer, next, .. } = versions.elements[id];
        let Some(next) = next.filter(|&next| Some(next) != follower && writer != reader) else {
            return Ok(());
        };

        let explanation = format!(
            "op {reader} read {value} in key {key} without {}, which op {writer} appended next",
            versions.elements[next].value
        );
        Err(Anomaly::new("G1b", explanation).with_operations([writer, reader]))
    };

    // The gap may be at the end of a list, or within it.
    for read in &versions.reads {
        check(read.reader, read.version.last, None)?;
    }
    for Sighted { id, reader, parent, .. } in sighted(versions) {
        check(reader, parent, Some(id))?;
    }
    Ok(())
}

/// The evidence that a transaction based its append on a version.
#[derive(Clone, Copy)]
struct Update {
    version: Version,
    writer: usize,
    /// The transaction whose read shows it, which may be the writer.
    reader: usize,
}

/// Checks that no two transactions updated the same version.
pub(super) fn check_lost_updates(versions: &Versions<'_>) -> Result<(), Anomaly> {
    let explicit = versions.reads.iter().filter(|read| read.is_update).map(|read| Update {
        version: read.version,
        writer: read.reader,
        reader: read.reader,
    });
    // An append reads its list implicitly, and a later read shows which version that was.
    let implicit = sighted(versions).map(|Sighted { element, reader, parent, .. }| Update {
        version: Version { key: element.key, last: parent },
        writer: element.writer,
        reader,
    });

    // The first update of a version claims it. A second, by another transaction, has not seen the first.
    let mut updates = BTreeMap::new();
    for second in explicit.chain(implicit) {
        let first = *updates.entry(second.version).or_insert(second);
        if first.writer != second.writer {
            let explanation = format!(
                "two transactions updated the version {} of key {}:\n{}\n{}",
                versions.list(first.version.last),
                first.version.key,
                describe(first),
                describe(second)
            );
            let operations = [first.writer, first.reader, second.writer, second.reader];
            return Err(Anomaly::new(LOST_UPDATE, explanation).with_operations(operations));
        }
    }
    Ok(())
}

fn describe(Update { writer, reader, .. }: Update) -> String {
    if writer == reader {
        format!("op {writer} read that version, and appended to the key")
    } else {
        format!("op {writer} appended directly to that version, as op {reader} read")
    }
}
