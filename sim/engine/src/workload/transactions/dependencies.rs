//! The dependencies between transactions, and the explanation of a cycle among them.

use std::collections::BTreeMap;

use super::{
    graph::{Edge, Graph, Kind},
    reads::{LOST_UPDATE, Sighted, sighted},
    request::{Access, Operation},
    versions::{Element, Version, Versions},
};
use crate::{
    record::history::{AUDITOR, RecordedOperation},
    util::sort,
    workload::{
        anomaly::{Anomaly, Dependency},
        validation::{acknowledged, has_failed},
    },
};

pub(super) const CYCLE_HEADLINE: &str = "each of these transactions must precede the next:";

/// Adds the dependencies that the lists show directly, and that therefore hold even if updates were lost.
pub(super) fn add_observed(versions: &Versions<'_>, graph: &mut Graph) {
    // Write dependencies (ww): an element was appended after the one before it in the list.
    let may_commit = |op: usize| !has_failed(&versions.history[op]);
    for Sighted { id, element, parent, .. } in sighted(versions) {
        let Some(parent) = parent else { continue };
        let from = versions.elements[parent].writer;
        if may_commit(from) && may_commit(element.writer) {
            graph.add(Edge { from, to: element.writer, kind: Kind::Write, element: Some(id) });
        }
    }

    // Read dependencies (wr): a read follows the writer of its last element. The earlier writers are reached through
    // the write dependencies.
    for read in &versions.reads {
        if let Some(last) = read.version.last {
            let from = versions.elements[last].writer;
            graph.add(Edge { from, to: read.reader, kind: Kind::Read, element: Some(last) });
        }
    }
}

/// The committed appends to a key that no read shows. They follow all the others, in an unknown order.
struct Tail {
    elements: Vec<usize>,
    /// The junction that leads to their writers.
    junction: usize,
    /// Whether the one transaction that both read the longest version and appended to it has its edges.
    has_updater: bool,
}

/// Adds the dependencies that follow if each key has one chain of versions, which holds once no update is lost.
pub(super) fn add_inferred(versions: &Versions<'_>, graph: &mut Graph) {
    // In a chain, each version has at most one element that extends it.
    let successors: BTreeMap<Version, usize> =
        sort::map(sighted(versions).map(|Sighted { id, element, parent, .. }| {
            (Version { key: element.key, last: parent }, id)
        }));
    let mut tails = add_tails(versions, graph);
    let edge = |from, kind, id: usize| Edge {
        from,
        to: versions.elements[id].writer,
        kind,
        element: Some(id),
    };

    // Write dependencies (ww): the appends that no transaction read follow the last element that was read.
    for Sighted { id, element, .. } in sighted(versions) {
        if !successors.contains_key(&Version { key: element.key, last: Some(id) })
            && let Some(tail) = tails.get(&element.key)
        {
            for &unread in &tail.elements {
                graph.add(edge(element.writer, Kind::Write, unread));
            }
        }
    }

    // Anti-dependencies (rw): a read precedes the append that extends its version. A read of the longest version
    // precedes the entire tail.
    for read in &versions.reads {
        let from = read.reader;
        if let Some(&successor) = successors.get(&read.version) {
            graph.add(edge(from, Kind::Anti, successor));
            continue;
        }

        let Some(tail) = tails.get_mut(&read.version.key) else { continue };
        if !read.is_update {
            graph.add(Edge { from, to: tail.junction, kind: Kind::Anti, element: None });
        } else if !tail.has_updater {
            // The junction would lead this reader back to itself.
            tail.has_updater = true;
            for &unread in &tail.elements {
                graph.add(edge(from, Kind::Anti, unread));
            }
        }
    }
}

/// Returns the tail of each key that has one, and links its junction to its writers.
fn add_tails(versions: &Versions<'_>, graph: &mut Graph) -> BTreeMap<u32, Tail> {
    // A transaction with an unknown outcome has committed if any of its appends was read.
    let mut is_committed: Vec<bool> =
        versions.history.iter().map(|operation| acknowledged(operation).is_some()).collect();
    for Sighted { element, .. } in sighted(versions) {
        is_committed[element.writer] = true;
    }

    let mut tails = BTreeMap::new();
    for (id, element) in versions.elements.iter().enumerate() {
        if element.sighting.is_none() && is_committed[element.writer] {
            let tail = tails.entry(element.key).or_insert_with(|| Tail {
                elements: Vec::new(),
                junction: graph.add_junction(),
                has_updater: false,
            });
            tail.elements.push(id);

            let from = tail.junction;
            graph.add(Edge { from, to: element.writer, kind: Kind::Link, element: Some(id) });
        }
    }
    tails
}

/// Orders each transaction before those that began after its acknowledgement, through a chain of junctions.
pub(super) fn add_real_time<A, R>(history: &[RecordedOperation<A, R>], graph: &mut Graph) {
    // An edge for each pair would be quadratic. Instead each time of an acknowledgement is a junction, which leads to
    // the next one.
    let mut times: Vec<u64> = history.iter().filter_map(acknowledged).collect();
    sort::ascending(&mut times);
    times.dedup();

    let junctions: Vec<usize> = times.iter().map(|_| graph.add_junction()).collect();
    for &[from, to] in junctions.array_windows() {
        graph.add(Edge { from, to, kind: Kind::Link, element: None });
    }

    // A transaction enters the chain at its acknowledgement, and is reached from the last junction before its
    // invocation.
    let count_before = |time| times.partition_point(|&earlier| earlier < time);
    for (op, operation) in history.iter().enumerate() {
        if let Some(latest) = count_before(operation.invoked).checked_sub(1) {
            graph.add(Edge { from: junctions[latest], to: op, kind: Kind::Link, element: None });
        }
        if let Some(returned) = acknowledged(operation) {
            let to = junctions[count_before(returned)];
            graph.add(Edge { from: op, to, kind: Kind::RealTime, element: None });
        }
    }
}

/// Names a cycle, and gives the reason for each of its edges.
pub(super) fn explain(versions: &Versions<'_>, mut cycle: Vec<Edge>) -> Anomaly {
    // The explanation starts with the earliest transaction.
    let first = (0..cycle.len()).min_by_key(|&position| cycle[position].from).unwrap_or(0);
    cycle.rotate_left(first);

    let mut name = classify(&cycle, count(&cycle, Kind::RealTime) > 0);
    let mut lines = vec![CYCLE_HEADLINE.to_owned()];
    lines.extend(cycle.iter().map(|edge| describe(versions, edge)));
    if let Some(Element { key, value, writer, .. }) = overwritten(versions, &cycle) {
        name = LOST_UPDATE;
        lines[0] = format!(
            "op {writer} appended {value} to key {key}, but no read has it, and it cannot follow the appends that were read:"
        );
    }

    anomaly_of_cycle(name, &lines, &cycle)
}

pub(super) fn anomaly_of_cycle(name: &'static str, lines: &[String], cycle: &[Edge]) -> Anomaly {
    let mut anomaly =
        Anomaly::new(name, lines.join("\n")).with_operations(cycle.iter().map(|edge| edge.from));
    anomaly.cycle = cycle
        .iter()
        .map(|edge| Dependency { from: edge.from, to: edge.to, kind: edge.kind.label() })
        .collect();
    anomaly
}

fn count(cycle: &[Edge], kind: Kind) -> usize {
    cycle.iter().filter(|edge| edge.kind == kind).count()
}

fn has_adjacent_anti_dependencies(cycle: &[Edge]) -> bool {
    let mut pairs = cycle.iter().zip(cycle.iter().cycle().skip(1));
    pairs.any(|(edge, next)| edge.kind == Kind::Anti && next.kind == Kind::Anti)
}

/// Names a cycle by the numbers of its anti-dependencies and read dependencies.
pub(super) fn classify(cycle: &[Edge], needs_real_time: bool) -> &'static str {
    match (needs_real_time, count(cycle, Kind::Anti), count(cycle, Kind::Read)) {
        (false, 0, 0) => "G0",
        (false, 0, _) => "G1c",
        (false, 1, _) => "G-single",
        (false, _, _) if has_adjacent_anti_dependencies(cycle) => "G2-item",
        (false, _, _) => "G-nonadjacent",
        (_, 0, 0) => "G0-realtime",
        (_, 0, _) => "G1c-realtime",
        (_, 1, _) => "G-single-realtime",
        (_, _, _) => "G2-item-realtime",
    }
}

/// Returns an append of the cycle that was probably overwritten, in which case the cycle is only a symptom.
///
/// An append that no transaction read is assumed to come last. If that breaks snapshot isolation, a lost update is the better
/// name in two cases: the cycle is G0 or G1c, which read committed would have reported if it were certain, or a final
/// read has other elements instead.
fn overwritten<'v>(versions: &'v Versions<'_>, cycle: &[Edge]) -> Option<&'v Element> {
    if count(cycle, Kind::RealTime) > 0 || has_adjacent_anti_dependencies(cycle) {
        return None;
    }

    let final_reads: BTreeMap<u32, u64> = sort::map(
        (versions.reads.iter())
            .filter(|read| versions.history[read.reader].client == AUDITOR)
            .filter(|read| read.version.last.is_some())
            .map(|read| (read.version.key, versions.history[read.reader].invoked)),
    );
    let precedes_final_read = |element: &Element| {
        let returned = acknowledged(&versions.history[element.writer]);
        returned.zip(final_reads.get(&element.key)).is_some_and(|(append, &read)| append < read)
    };

    let has_anti_dependency = count(cycle, Kind::Anti) > 0;
    cycle
        .iter()
        .filter_map(|edge| Some(&versions.elements[edge.element?]))
        .filter(|element| element.sighting.is_none())
        .find(|element| !has_anti_dependency || precedes_final_read(element))
}

/// Gives the reason for one edge of a cycle.
fn describe(versions: &Versions<'_>, &Edge { from, to, kind, element }: &Edge) -> String {
    let Some(&Element { key, value, sighting, .. }) = element.map(|id| &versions.elements[id])
    else {
        return format!("op {from} completed before op {to} began");
    };

    match kind {
        Kind::Read => format!("op {from} appended {value} to key {key}, and op {to} read it"),
        Kind::Anti => format!("op {from} read key {key} without {value}, which op {to} appended"),
        _ => {
            // An append that no transaction read has no parent, so the other transaction's last append stands in for it.
            let earlier = match sighting.and_then(|sighting| sighting.parent) {
                Some(parent) => versions.elements[parent].value,
                None => last_append(&versions.history[from], key).unwrap_or_default(),
            };
            let evidence = match sighting {
                Some(sighting) => format!("as op {} read", sighting.reader),
                None => "if at all, since no read has both".to_owned(),
            };
            format!(
                "op {from} appended {earlier} to key {key}, and op {to} appended {value} after it, {evidence}"
            )
        }
    }
}

fn last_append(operation: &Operation, key: u32) -> Option<u64> {
    operation.action.0.iter().rev().find_map(|&access| match access {
        Access::Append(appended_to, value) if appended_to == key => Some(value),
        _ => None,
    })
}
