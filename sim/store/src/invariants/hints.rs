//! Hinted handoff invariant: tracks each node's hints from its journal, and checks that none is dropped too early.
//!
//! A *hint* is a node's reminder to deliver a write to a replica that missed it, the *target*. It either
//! contains the record, or refers to the one in the node's own store.

use std::collections::BTreeMap;

use kv::{
    core::{
        env::Entry,
        record::Hint,
        ring::{Member, MemberState, Ring},
        time::{Micros, Timestamp},
        types::{Epoch, Key, NodeId},
    },
    node::Ports as _,
};
use sim_engine::{
    Violation,
    low_level::world::{INVARIANT, host::Hosts},
};

use super::ring_history::Rings;
use crate::{
    system::{SimPorts, Store, inspect, journal_view::stored_or_purged},
    text::{as_text::AsText as _, versions::format_version},
};

/// The hints of one node, by target replica and key.
type NodeHints = BTreeMap<(NodeId, Key), Hint>;

/// A hint that a node has dropped.
struct DroppedHint {
    target: NodeId,
    key: Key,
    hint: Hint,
}

/// The hints of all nodes.
pub struct Hints {
    by_node: BTreeMap<NodeId, NodeHints>,
    /// The first ring that each node's last fsync made durable, if there was one.
    first_rings: BTreeMap<NodeId, Epoch>,
    /// The age at which a hint expires.
    hint_for: Micros,
    /// The latest hybrid time that the node of the current step may have.
    pub(super) latest_time: Timestamp,
}

impl Hints {
    /// Creates an empty tracker for hints that expire after `hint_for`.
    pub fn new(hint_for: Micros) -> Self {
        let latest_time = Timestamp::default();
        Self { by_node: BTreeMap::new(), first_rings: BTreeMap::new(), hint_for, latest_time }
    }

    /// Records an fsync of a node's journal, with the first ring that it made durable, if any.
    pub fn synced(&mut self, id: NodeId, first_ring: Option<Epoch>) {
        match first_ring {
            Some(epoch) => _ = self.first_rings.insert(id, epoch),
            None => _ = self.first_rings.remove(&id),
        }
    }

    /// Rebuilds a starting node's hints from its journal. Returns whether it has any.
    pub fn started(&mut self, id: NodeId, entries: &[Entry]) -> bool {
        let mut hints = NodeHints::new();
        for entry in entries {
            apply_entry(&mut hints, entry);
        }

        let has_some = !hints.is_empty();
        self.by_node.insert(id, hints);
        has_some
    }

    /// Applies an entry that a node appended to its journal.
    ///
    /// # Errors
    ///
    /// The entry drops a hint too early.
    pub fn wrote(
        &mut self,
        (hosts, rings): (&Hosts<Store>, &Rings),
        id: NodeId,
        entry: &Entry,
    ) -> Result<(), Violation> {
        let hints = self.by_node.entry(id).or_default();
        let dropped_hints = apply_entry(hints, entry);

        for dropped in dropped_hints {
            if let Some(reason) = self.reason_to_keep(hosts, rings, id, &dropped) {
                let DroppedHint { target, key, hint } = dropped;
                let version = format_version(Some(hint.version()));
                let message = format!(
                    "lost hint: {id} dropped its hint of {version} for {target}, but {reason}"
                );
                return Err(Violation::new(INVARIANT, message).about(key.as_str()));
            }
        }
        Ok(())
    }

    /// Returns why a node may not drop a hint, or `None` if it may. A node that was paused adopts several rings in one
    /// step, and any of them can justify the drop.
    fn reason_to_keep(
        &self,
        hosts: &Hosts<Store>,
        rings: &Rings,
        id: NodeId,
        dropped: &DroppedHint,
    ) -> Option<String> {
        let DroppedHint { key, hint, .. } = dropped;
        let time_and_epoch = |node: &kv::node::Node<SimPorts>| {
            (node.ports().now(), node.inspect_key(key, |shard| shard.epoch()))
        };
        let (now, epoch) = inspect(hosts, id, time_and_epoch)?;
        let is_expired = hint.version().timestamp.plus(self.hint_for) < now.max(self.latest_time);
        if is_expired {
            return None;
        }

        let current_ring = rings.at(epoch)?;
        let reason = reason_to_keep_on_ring(hosts, current_ring, id, dropped)?;

        // The current ring forbids the drop, but another from the same fsync may have allowed it.
        let first = self.first_rings.get(&id).copied().unwrap_or(epoch);
        for earlier in first.0..epoch.0 {
            let Some(ring) = rings.at(Epoch(earlier)) else { continue };
            let allows_drop = reason_to_keep_on_ring(hosts, ring, id, dropped).is_none();
            if allows_drop {
                return None;
            }
        }
        Some(reason)
    }
}

/// Returns why a node may not drop a hint on one ring. It may once the target has the record. If the target is no
/// longer a replica, or the node is leaving, some replica must have the record, unless the node's own store had it.
fn reason_to_keep_on_ring(
    hosts: &Hosts<Store>,
    ring: &Ring,
    id: NodeId,
    dropped: &DroppedHint,
) -> Option<String> {
    let DroppedHint { target, ref key, ref hint } = *dropped;
    let version = hint.version();
    if stored_or_purged(hosts, target, key, ring, version) {
        return None;
    }

    let owners = ring.owners(ring.slot_of(key.as_str()));
    // A member stays if it is in the new replica sets.
    let stays = ring.members().get(&id).is_some_and(|member| member.state.is_new());
    // Hints need not wait for an evicted member.
    let is_waited_for = |member: &Member| member.state != MemberState::Evicted;
    let awaits_target = ring.members().get(&target).is_some_and(is_waited_for);
    let target_is_replica = owners.position(target).is_some();
    if stays && awaits_target && target_is_replica {
        return Some("the target is a replica and lacks the record".into());
    }

    // The node itself counts, although a record that it has just merged is not yet durable.
    let has_record =
        |other: &NodeId| *other == id || stored_or_purged(hosts, *other, key, ring, version);
    let contains_record = hint.is_kept();
    if contains_record && !owners.all().iter().any(has_record) {
        return Some("no replica has the record".into());
    }
    None
}

/// Applies an entry to `hints`, and returns the hints that it drops.
fn apply_entry(hints: &mut NodeHints, entry: &Entry) -> Vec<DroppedHint> {
    match entry {
        Entry::Hint(target, key, hint) => {
            hints.insert((*target, key.clone()), hint.clone());
            Vec::new()
        }
        Entry::HintsDropped(target, keys) => {
            let mut dropped = Vec::new();
            for key in keys {
                if let Some(hint) = hints.remove(&(*target, key.clone())) {
                    dropped.push(DroppedHint { target: *target, key: key.clone(), hint });
                }
            }
            dropped
        }
        _ => Vec::new(),
    }
}
