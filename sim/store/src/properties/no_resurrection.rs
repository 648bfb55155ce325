//! P11 no-resurrection: after a delete with version `t` is acknowledged, the key has a value again only with a version
//! above `t`.
//!
//! For deletes and reads at QUORUM and above, this is a special case of P3. It also applies to every replica once the
//! tombstone is purged: nothing marks an older value as deleted from then on, so no replica may hold one.

use std::collections::BTreeMap;

use kv::core::{
    record::{Record, Version},
    ring::Ring,
    time::Timestamp,
    types::{Key, NodeId, Slot},
};
use sim_engine::{Violation, low_level::world::host::Hosts};

use super::{
    Property,
    catalog::Guarantee,
    observations::{is_quorum, missed, reads, stale_read, writes},
};
use crate::{
    scenario::Action,
    system::{Answer, Done, Outcome, Store, found_at, history::History, inspect},
    text::{as_text::AsText as _, versions::format_version},
};

/// The verb for purging a tombstone in violation messages.
pub(crate) const COLLECTED: &str = "purged";

/// Checks the reads at QUORUM and above that returned a value after an acknowledged delete.
pub fn check(history: &History) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        let is_delete = |index: &usize| matches!(history[*index].action, Action::Delete(..));
        let deletes: Vec<usize> = indices.iter().copied().filter(is_delete).collect();
        let deleted = writes(history, &deletes, is_quorum);

        let has_value = |index: &usize| {
            let found = found_at(&history[*index]).and_then(|(_, record)| record);
            found.is_some_and(|record| record.value.is_some())
        };
        let mut reads = reads(history, indices, is_quorum);
        reads.retain(has_value);

        Guarantee::NoResurrection.count_checks(reads.len());
        if let Some((read, seen)) = stale_read(history, deleted, &reads) {
            return Err(missed(Property::P11, key, read, &seen, history));
        }
    }
    Ok(())
}

/// The purged tombstones: for each key, the versions and when a replica first purged them.
#[derive(Clone, Debug, Default)]
pub struct Collected {
    purges: BTreeMap<Key, Vec<Purge>>,
    /// The GC horizons of each slot, in ascending order. Tombstones up to a horizon may have been purged.
    horizons: BTreeMap<Slot, Vec<Horizon>>,
}

/// A tombstone, and when a replica first purged it.
#[derive(Clone, Debug)]
struct Purge {
    at_us: u64,
    version: Version,
}

/// A GC horizon, and when a replica first reached it.
#[derive(Clone, Debug)]
struct Horizon {
    at_us: u64,
    timestamp: Timestamp,
}

impl Collected {
    /// Records that a replica purged a tombstone.
    pub fn note(&mut self, at_us: u64, key: &Key, version: Version) {
        let purges = self.purges.entry(key.clone()).or_default();
        // A purge adds nothing if a version at least as new was purged at least as early.
        let is_implied =
            purges.iter().any(|known| known.version >= version && known.at_us <= at_us);
        if !is_implied {
            purges.push(Purge { at_us, version });
        }
    }

    /// Returns whether a replica purged a tombstone of the key at or above this version.
    pub fn has(&self, key: &Key, version: Version) -> bool {
        self.newest(key) >= Some(version)
    }

    /// Returns the version of a key's newest purged tombstone.
    fn newest(&self, key: &Key) -> Option<Version> {
        self.purges.get(key)?.iter().map(|purge| purge.version).max()
    }

    /// Returns the newest purged tombstone of each key.
    pub fn last(&self) -> BTreeMap<Key, Version> {
        let mut newest_by_key = BTreeMap::new();
        for key in self.purges.keys() {
            if let Some(version) = self.newest(key) {
                newest_by_key.insert(key.clone(), version);
            }
        }
        newest_by_key
    }

    /// Records that a replica raised a slot's GC horizon, by purging or by adopting another replica's horizon.
    pub(crate) fn record_horizon(&mut self, at_us: u64, slot: Slot, horizon: Timestamp) {
        let horizons = self.horizons.entry(slot).or_default();
        if horizons.iter().all(|known| known.timestamp < horizon) {
            horizons.push(Horizon { at_us, timestamp: horizon });
        }
    }

    /// Returns when the slot's GC horizon first reached this version. From then on a replica may lack such a tombstone.
    pub(crate) fn since(&self, slot: Slot, version: Version) -> Option<u64> {
        let horizons = self.horizons.get(&slot)?;
        let first = horizons.iter().find(|horizon| horizon.timestamp >= version.timestamp)?;
        Some(first.at_us)
    }

    /// Returns a copy of an operation. If it is a read without a value, and a newer tombstone was purged before it
    /// completed, the copy returns that tombstone.
    ///
    /// The read may really have returned an older tombstone: one replica responded before it had the newer one, and
    /// another after it had purged it.
    pub fn as_found(&self, op: &Done) -> Done {
        let mut op = op.clone();
        let Some(returned) = op.returned_us else { return op };
        let Outcome::Ok(Answer::Found(found)) = &mut op.outcome else { return op };
        if found.as_ref().is_some_and(|record| record.value.is_some()) {
            return op;
        }

        let Some(purges) = self.purges.get(&Key::trusted(op.action.key())) else { return op };
        let earlier = purges.iter().filter(|purge| purge.at_us <= returned);
        if let Some(version) = earlier.map(|purge| purge.version).max()
            && found.as_ref().is_none_or(|record| record.version < version)
        {
            *found = Some(Record { version, value: None });
        }
        op
    }

    /// Checks that a replica holds no version older than a purged tombstone. Nodes behind the newest ring are exempt,
    /// because they may wrongly consider themselves replicas.
    ///
    /// # Errors
    ///
    /// The replica holds such a version.
    pub fn check(
        &self,
        (hosts, ring): (&Hosts<Store>, &Ring),
        id: NodeId,
        key: &Key,
        holds: Option<Version>,
    ) -> Result<(), Violation> {
        let last = self.newest(key);
        if holds.is_none() || holds >= last {
            return Ok(());
        }

        let is_on_newest_ring =
            inspect(hosts, id, |node| node.ring().epoch()) == Some(ring.epoch());
        if !is_on_newest_ring || !is_old_owner(hosts, id, key) {
            return Ok(());
        }

        let message = format!(
            "resurrected value: {id} holds {} although the tombstone {} was purged",
            format_version(holds),
            format_version(last)
        );
        Err(Violation::new(Property::P11, message).about(key.as_str()))
    }
}

/// Returns whether a node is a current replica of a key on its own ring, as opposed to an incoming one.
pub(crate) fn is_old_owner(hosts: &Hosts<Store>, id: NodeId, key: &Key) -> bool {
    let is_old = inspect(hosts, id, |node| {
        let ring = node.ring();
        ring.owners(ring.slot_of(key.as_str())).is_old(id)
    });
    is_old.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a read of an older tombstone were credited with one purged much later, the next read would appear to go back.
    #[test]
    fn since_returns_when_slot_horizon_reached_the_version() {
        let version = |time| Version { timestamp: Timestamp(time), node: NodeId(1) };
        let mut collected = Collected::default();
        collected.record_horizon(50, Slot(2), Timestamp(20));
        collected.record_horizon(100, Slot(1), Timestamp(5));
        collected.record_horizon(150, Slot(1), Timestamp(4));
        collected.record_horizon(200, Slot(1), Timestamp(10));

        let since = |time| collected.since(Slot(1), version(time));
        assert_eq!(
            [4, 5, 6, 10, 11].map(since),
            [Some(100), Some(100), Some(200), Some(200), None]
        );
    }
}
