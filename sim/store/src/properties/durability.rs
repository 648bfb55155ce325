//! P10 durability: a write acknowledged by W replicas survives a crash of all nodes, followed by the permanent loss of
//! W - 1 of them. So after all nodes crash at once, W replicas must recover the write from their own journals, before
//! they contact any peer.
//!
//! A copy on a permanently lost disk counts. W is smaller if some ring had fewer than R members.

use std::collections::{BTreeMap, BTreeSet};

use kv::core::{
    quorum::Level,
    record::Version,
    types::{Key, NodeId},
};
use sim_engine::Violation;

use super::{Property, catalog::Guarantee};
use crate::{
    system::{history::History, journal_view::OnDisk, written_at},
    text::versions::format_version,
};

/// A simultaneous crash of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllCrashed {
    /// The time of the crash, in microseconds since the start of the run.
    pub at_us: u64,
    /// The version of each key that each node recovered at its first start after the crash.
    pub kept: BTreeMap<NodeId, BTreeMap<Key, Version>>,
    /// The nodes that have yet to restart.
    pub away: BTreeSet<NodeId>,
}

impl AllCrashed {
    /// Records the versions that a node recovered from its journal.
    pub fn started(&mut self, node: NodeId, kept: &BTreeMap<Key, Version>) {
        if self.away.remove(&node) {
            self.kept.insert(node, kept.clone());
        }
    }

    /// Records that a node will never restart: its disk is lost, or it is no longer needed.
    pub(crate) fn gone(&mut self, node: NodeId) {
        self.away.remove(&node);
    }

    /// Returns the number of disks that had this version of a key, or a newer one, after the crash.
    fn holders(&self, disks_lost: &BTreeMap<NodeId, OnDisk>, key: &Key, version: Version) -> usize {
        // A node that restarted and lost its disk later counts once.
        let lost = disks_lost.iter().filter(|(node, _)| !self.kept.contains_key(node));
        let disks = self.kept.values().chain(lost.map(|(_, disk)| disk));
        disks.filter(|disk| disk.get(key) >= Some(&version)).count()
    }
}

/// Returns the minimum number of replicas, out of `owners`, that acknowledge a successful write at this level.
pub fn copies(level: Level, owners: usize) -> usize {
    match level {
        Level::One | Level::Session => 1,
        Level::Quorum | Level::Linearizable => owners / 2 + 1,
        Level::All => owners,
    }
}

/// Checks each crash of all nodes after which all of them restarted. `disks_lost` has the versions on each lost
/// disk, and `collected` the newest purged tombstone of each key. `owners` is the minimum number of replicas of a
/// slot, over all rings.
pub fn check(
    history: &History,
    all_crashed: &[AllCrashed],
    (disks_lost, collected): (&BTreeMap<NodeId, OnDisk>, &BTreeMap<Key, Version>),
    owners: usize,
) -> Result<(), Violation> {
    for crash in all_crashed.iter().filter(|crash| crash.away.is_empty()) {
        for (key, indices) in history.by_key() {
            let stored_key = Key::trusted(key);
            for &index in indices {
                let op = &history[index];
                let Some((_, version)) = written_at(op) else { continue };

                // A purged write needs no copy: every replica had it, or a newer tombstone, before the purge.
                let is_purged = collected.get(&stored_key) >= Some(&version);
                let precedes_crash = op.returned_us.is_some_and(|returned| returned < crash.at_us);
                if is_purged || !precedes_crash {
                    continue;
                }

                let holders = crash.holders(disks_lost, &stored_key, version);
                let required = copies(op.action.level(), owners);
                Guarantee::Durability.count_checks(1);
                if holders < required {
                    let version = format_version(version);
                    let at_ms = crash.at_us / 1_000;
                    let message = format!(
                        "write not durable: op {index} wrote {version} with {required} acks, but only {holders} nodes have it \
                         after all crashed at {at_ms} ms"
                    );
                    return Err(Violation::new(Property::P10, message).shown_by(key, &[index]));
                }
            }
        }
    }
    Ok(())
}
