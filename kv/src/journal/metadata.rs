//! Metadata entries, of which only the latest of each kind is live. Compaction appends them again.

use std::{collections::BTreeMap, mem::discriminant, sync::Arc};

use super::format::{Pending, is_metadata};
use crate::core::{
    env::Entry,
    ring::Ring,
    types::{Epoch, NodeId},
};

/// The latest metadata entry of each kind. For a former member, also the last ring that contains it: the two rings
/// together show how it was removed.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    latest: Vec<MetadataEntry>,
    /// The live rings. All rings are kept until the journal's member is known.
    rings: BTreeMap<Epoch, MetadataEntry>,
}

#[derive(Clone, Debug)]
struct MetadataEntry {
    entry: Entry,
    /// A lower bound on the batch that holds the entry.
    batch: u64,
    /// The on-disk size.
    bytes: u64,
}

/// Returns whether `other` makes `ring` obsolete.
fn is_superseded(ring: &Ring, other: &Ring, me: Option<NodeId>) -> bool {
    let has_me = |ring: &Ring| me.is_some_and(|me| ring.members().contains_key(&me));
    other.epoch() > ring.epoch() && (has_me(other) || !has_me(ring))
}

fn ring(entry: &Entry) -> Option<&Arc<Ring>> {
    match entry {
        Entry::Ring(ring) => Some(ring),
        _ => None,
    }
}

impl Metadata {
    /// Returns the member that owns the journal.
    fn me(&self) -> Option<NodeId> {
        self.latest.iter().find_map(|state| match state.entry {
            Entry::Member(me) => Some(me),
            _ => None,
        })
    }

    /// Tracks an entry that was written in `batch` or later. Ignores entries that are not metadata.
    pub fn track(&mut self, entry: &Entry, batch: u64) {
        if is_metadata(entry) {
            let mut pending = Pending::default();
            pending.push(entry);
            self.track_all(&pending, batch);
        }
    }

    /// Tracks the metadata entries of `pending`.
    pub fn track_all(&mut self, pending: &Pending, batch: u64) {
        for (entry, bytes) in pending.sized_states() {
            self.track_entry(MetadataEntry { entry: entry.clone(), batch, bytes: bytes as u64 });
        }
    }

    fn track_entry(&mut self, state: MetadataEntry) {
        match ring(&state.entry).map(|ring| ring.epoch()) {
            Some(epoch) => drop(self.rings.insert(epoch, state)),
            None => self.track_latest(state),
        }
        if let Some(me) = self.me().filter(|_| self.rings.len() > 1) {
            let rings: Vec<Arc<Ring>> =
                self.rings.values().filter_map(|state| ring(&state.entry).cloned()).collect();
            let is_superseded =
                |old: &Ring| rings.iter().any(|other| is_superseded(old, other, Some(me)));
            self.rings
                .retain(|_, state| ring(&state.entry).is_some_and(|ring| !is_superseded(ring)));
        }
    }

    fn track_latest(&mut self, state: MetadataEntry) {
        let is_of_kind =
            |known: &&mut MetadataEntry| discriminant(&known.entry) == discriminant(&state.entry);
        let Some(latest) = self.latest.iter_mut().find(is_of_kind) else {
            self.latest.push(state);
            return;
        };
        // Each shard writes its own clock high-water mark, so the highest is live rather than the latest.
        let is_lower = matches!(
            (&latest.entry, &state.entry), (Entry::ClockFloor(a), Entry::ClockFloor(b)) if b < a
        );
        if !is_lower {
            *latest = state;
        }
    }

    fn all(&self) -> impl Iterator<Item = &MetadataEntry> {
        self.rings.values().chain(&self.latest)
    }

    /// Returns the on-disk size of the live entries in bytes.
    pub fn bytes(&self) -> u64 {
        self.all().map(|state| state.bytes).sum()
    }

    /// Returns the live entries that may be in `batch` or earlier, except those that an entry in `waiting` supersedes.
    pub fn up_to(&self, batch: u64, waiting: &[Entry]) -> Vec<Entry> {
        let me = self.me();
        let is_needed = |entry: &Entry| match entry {
            // A pending high-water mark may be lower.
            Entry::ClockFloor(_) => true,
            Entry::Ring(old) => !waiting
                .iter()
                .filter_map(ring)
                .any(|other| other == old || is_superseded(old, other, me)),
            _ => !waiting.iter().any(|other| discriminant(other) == discriminant(entry)),
        };
        let old = self.all().filter(|state| state.batch <= batch && is_needed(&state.entry));
        old.map(|state| state.entry.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, slice};

    use super::*;
    use crate::core::ring::Change;

    /// Without that ring, an evicted member would exit after a compaction as if it had left.
    #[test]
    fn last_ring_containing_the_member_stays_live() {
        let nothing = BTreeSet::new();
        let first = Ring::form(&["h1:1", "h2:1", "h3:1"].map(String::from), 1, 32).unwrap();
        let joint = first.after(&BTreeSet::from([Change::Evict(NodeId(2))]), false).unwrap();
        let without = joint.after(&nothing, true).unwrap();
        let later = without.after(&BTreeSet::from([Change::Leave(NodeId(3))]), false).unwrap();
        let [first, joint, without, later] =
            [first, joint, without, later].map(|ring| Entry::Ring(Arc::new(ring)));
        let mut metadata = Metadata::default();
        let rings = [&first, &Entry::Member(NodeId(2)), &joint, &without, &later];
        for (batch, entry) in (1..).zip(rings) {
            metadata.track(entry, batch);
        }
        let rings = |metadata: &Metadata, waiting: &[Entry]| -> Vec<Entry> {
            let all = metadata.up_to(9, waiting).into_iter();
            all.filter(|entry| matches!(entry, Entry::Ring(_))).collect()
        };
        assert_eq!(rings(&metadata, &[]), [joint.clone(), later.clone()]);
        assert!(rings(&metadata, slice::from_ref(&later)) == [joint.clone()]);
        // Replay after compaction: older rings may follow newer ones, and the member id may come last.
        metadata = Metadata::default();
        for (batch, entry) in (1..).zip([&later, &joint, &Entry::Member(NodeId(2))]) {
            metadata.track(entry, batch);
        }
        assert_eq!(rings(&metadata, &[]), [joint, later]);
    }
}
