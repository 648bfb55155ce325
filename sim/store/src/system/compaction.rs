//! The rule of compaction: a node appends again every GC horizon of a compacted segment that is still in force.
//!
//! A restart would show a lost horizon too, but only if no later purge in its slot has replaced it.

use kv::{
    core::{env::Entry, time::Timestamp, types::Slot},
    node::Node,
};

use super::SimPorts;
use crate::adapter::exchange::Exchange;

/// Lets a node append the live ones of a segment's entries again.
///
/// # Panics
///
/// The node has left out a GC horizon. The harness reports that as a violated invariant.
pub(super) fn rewrite_live(node: &Node<SimPorts>, entries: Vec<Entry>) {
    let is_in_force = |(slot, horizon): &(Slot, Timestamp)| {
        let shard = usize::from(slot.0) % node.shards();
        node.inspect(shard, |shard| shard.horizon(*slot)) == *horizon
    };
    let required = Vec::from_iter(entries.iter().filter_map(horizon_of).filter(is_in_force));

    let earlier = node.ports().exchanges().len();
    node.rewrite_live(entries);

    let exchanges = node.ports().exchanges();
    let appended = exchanges[earlier..].iter().filter_map(|exchange| match exchange {
        Exchange::Appended(_, entry) => horizon_of(entry),
        _ => None,
    });
    let appended = Vec::from_iter(appended);
    for (slot, horizon) in required {
        let is_kept = appended.contains(&(slot, horizon));
        assert!(is_kept, "lost horizon: {} compacted away that of slot {}", node.id(), slot.0);
    }
}

fn horizon_of(entry: &Entry) -> Option<(Slot, Timestamp)> {
    let Entry::Collected(slot, horizon, _) = entry else { return None };
    Some((*slot, *horizon))
}
