//! The purges of tombstones that a crash could still undo.

use std::collections::BTreeMap;

use kv::core::{
    record::Version,
    types::{Key, NodeId},
};

use crate::properties::no_resurrection::Collected;

/// A purge that is not yet durable.
pub(super) struct PendingPurge {
    /// The journal length that makes it durable.
    pub(super) durable_at: usize,
    pub(super) key: Key,
    pub(super) version: Version,
}

pub(super) type PendingPurges = BTreeMap<NodeId, Vec<PendingPurge>>;

/// Returns a predicate: whether a replica has purged, or is purging, a tombstone of a key at or above a version.
pub(super) fn is_purged(
    collected: &Collected,
    pending_purges: &PendingPurges,
) -> impl Fn(&Key, Version) -> bool {
    move |key, version| {
        let mut pending = pending_purges.values().flatten();
        collected.has(key, version)
            || pending.any(|purge| purge.key == *key && purge.version >= version)
    }
}
