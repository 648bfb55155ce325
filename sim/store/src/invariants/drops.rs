//! Step invariants of what a node may leave behind: a record that it drops, and the cluster once it is released.

use kv::core::{
    env::Entry,
    record::Version,
    ring::MemberState,
    types::{Epoch, Key, NodeId},
};
use sim_engine::{
    Violation,
    low_level::world::{INVARIANT, host::Hosts},
};

use super::ring_history::Rings;
use crate::{
    properties::no_resurrection::COLLECTED,
    system::{Store, inspect, journal_view::stored_or_purged},
    text::{as_text::AsText as _, versions::format_version},
};

/// Why a node discards a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DropCause {
    /// The node is no longer a replica, and has passed the record on.
    Handover,
    /// The record is a tombstone that GC removes.
    Purge,
    /// The node has left, and may exit because the cluster no longer needs it.
    Release,
}

impl DropCause {
    fn verb(self) -> &'static str {
        match self {
            Self::Handover => "dropped",
            Self::Purge => COLLECTED,
            Self::Release => "was released with",
        }
    }
}

/// Checks that a node may discard a record. Every old and new replica, except evicted ones, must have durably stored
/// that version or a newer one. Unless it purges a tombstone, the node must not be a replica itself.
pub(super) fn check_safe_to_drop(
    hosts: &Hosts<Store>,
    rings: &Rings,
    id: NodeId,
    cause: DropCause,
    key: &Key,
    version: Version,
) -> Result<(), Violation> {
    let unsafe_drop = |reason: String| {
        let version = format_version(version);
        let message = format!("unsafe drop: {id} {} {version}, but {reason}", cause.verb());
        Err(Violation::new(INVARIANT, message).about(key.as_str()))
    };

    // Judge the drop by the ring that the key's shard is on, which may not be the newest.
    let epoch = inspect(hosts, id, |node| node.inspect_key(key, |shard| shard.epoch()));
    let Some(epoch) = epoch else { return Ok(()) };
    let Some(ring) = rings.at(epoch) else {
        return unsafe_drop(format!("ring {epoch} is not durable on any node"));
    };

    for &owner in ring.owners(ring.slot_of(key.as_str())).all() {
        let is_safe = if owner == id {
            cause == DropCause::Purge
        } else {
            let is_evicted = ring.members()[&owner].state == MemberState::Evicted;
            is_evicted || stored_or_purged(hosts, owner, key, ring, version)
        };
        if !is_safe {
            return unsafe_drop(format!("replica {owner} lacks it"));
        }
    }
    Ok(())
}

/// Checks that a majority has a released node's ring. A member whose disk is gone may have had it.
pub(super) fn check_removal_known(hosts: &Hosts<Store>, id: NodeId) -> Result<(), Violation> {
    let Some(ring) = inspect(hosts, id, |node| node.ring()) else { return Ok(()) };

    let mut informed = Vec::new();
    let mut uninformed = Vec::new();
    for (&voter, member) in ring.members() {
        // Joiners have no vote.
        if member.state == MemberState::Joining {
            continue;
        }
        if may_have_ring(hosts, voter, ring.epoch()) {
            informed.push(voter);
        } else {
            uninformed.push(voter);
        }
    }
    if informed.len() > uninformed.len() {
        return Ok(());
    }

    let message =
        format!("premature release: {id} may exit, but only {informed:?} have {}", ring.epoch());
    Err(Violation::new(INVARIANT, message))
}

/// Returns whether a node has a durable ring of this epoch or a later one, or has no disk to show otherwise.
fn may_have_ring(hosts: &Hosts<Store>, id: NodeId, epoch: Epoch) -> bool {
    let Some(entries) = hosts.durable_entries(id.0) else { return true };
    entries.iter().any(|entry| matches!(entry, Entry::Ring(ring) if ring.epoch() >= epoch))
}
