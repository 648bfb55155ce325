//! P1 convergence: once faults heal, all replicas of a slot hold the same records. For each key that is the highest
//! surviving version, which is no older than any acknowledged write.
//!
//! An acknowledged write may be lost in two cases. Either as many disks were lost as had acknowledged it, or a single
//! node acknowledged it, lost the slot, and handed the write over only after the replicas had purged newer tombstones.

use std::collections::{BTreeMap, BTreeSet};

use kv::core::{
    quorum::Level,
    record::{Record, Version},
    time::Timestamp,
    types::{Key, NodeId},
};
use sim_engine::{Violation, low_level::tally::Tally};

use super::{Property, catalog::Guarantee, durability::copies, evidence::Evidence};
use crate::{
    coverage::Sometimes,
    exemptions::Exemption,
    system::{history::History, journal_view::OnDisk, version, written_at},
    text::{as_text::AsText as _, versions::format_version},
};

/// Checks the final state of the replicas.
pub fn check(evidence: &Evidence, tally: &mut Tally) -> Result<(), Violation> {
    owners_agree(evidence)?;

    let held = evidence.last_versions();
    for (key, indices) in evidence.history.by_key() {
        for &index in indices {
            let op = &evidence.history[index];
            let Some((_, version)) = written_at(op) else { continue };
            let last = held.get(key).copied();

            Guarantee::Convergence.count_checks(1);
            if last >= Some(version) {
                continue;
            }
            if let Some(excuse) = excuse_for_loss(evidence, key, version, op.action.level()) {
                tally.sometimes(excuse);
                continue;
            }

            let version = format_version(version);
            let last = format_version(last);
            let message =
                format!("lost write: op {index} wrote {version}, but the replicas end with {last}");
            return Err(Violation::new(Property::P1, message).shown_by(key, &[index]));
        }
    }
    Ok(())
}

/// Returns the event that excuses the loss of an acknowledged write, if there is one.
fn excuse_for_loss(
    evidence: &Evidence,
    key: &str,
    version: Version,
    level: Level,
) -> Option<Sometimes> {
    let stored_key = Key::trusted(key);
    let has_write = |disk: &&OnDisk| disk.get(&stored_key) >= Some(&version);
    let lost_copies = evidence.disks_lost.values().filter(has_write).count();
    if lost_copies >= copies(level, evidence.ring.replication()) {
        return Some(Sometimes::LostWithDisks);
    }

    // The only copy may have been on a former replica. Once newer tombstones are purged, the replicas reject it.
    let is_single_ack = !level.is_majority();
    if is_single_ack && evidence.is_beyond_horizon(key, version) {
        return Some(Sometimes::BroughtTooLate);
    }
    None
}

/// Checks convergence as clients see it. Each read from history index `audit` on, made after all faults healed, must
/// return the newest acknowledged write of its key, at any level, or a newer one.
pub fn check_audit(history: &History, audit: usize) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        let acknowledged = |index: &usize| {
            let (_, version) = written_at(&history[*index])?;
            Some((version, *index))
        };
        let before_audit = indices.iter().filter(|index| **index < audit);
        let Some((newest, writer)) = before_audit.filter_map(acknowledged).max() else { continue };

        for index in indices.iter().filter(|index| **index >= audit) {
            // A read that got no answer shows nothing about the replicas.
            if history[*index].outcome.answer().is_none() {
                continue;
            }

            let found = version(&history[*index]);
            Guarantee::Convergence.count_checks(1);
            if found < Some(newest) {
                let newest = format_version(Some(newest));
                let found = format_version(found);
                let message = format!(
                    "lost write: op {writer} wrote {newest}, but op {index} returned {found} after all faults healed"
                );
                return Err(Violation::new(Property::P1, message).shown_by(key, &[writer, *index]));
            }
        }
    }
    Ok(())
}

/// Checks that all replicas of a key hold the same record.
fn owners_agree(evidence: &Evidence) -> Result<(), Violation> {
    let keys: BTreeSet<&Key> = evidence.held.values().flat_map(BTreeMap::keys).collect();
    for key in keys {
        let record_of = |node: &NodeId| evidence.held.get(node)?.get(key);
        let owners = evidence.ring.owners(evidence.ring.slot_of(key.as_str())).all();
        let Some((first, others)) = owners.split_first() else { continue };

        let expected = record_of(first);
        for other in others {
            let actual = record_of(other);
            if are_equivalent(expected, actual) {
                continue;
            }

            let one = format_version(expected.map(|record| record.version));
            let two = format_version(actual.map(|record| record.version));
            let message = format!("replicas diverged: {first} ends with {one}, {other} with {two}");
            return Err(Violation::new(Property::P1, message).about(key.as_str()));
        }
    }
    Ok(())
}

/// Returns whether two replicas agree. One may have turned an expired value into a tombstone before the other.
/// A run does not count as converged while that value is far from its expiry time.
fn are_equivalent(one: Option<&Record>, other: Option<&Record>) -> bool {
    let end_of_time = Timestamp(u64::MAX);
    let after_expiry = |record: &Record| record.clone().at(end_of_time);
    if one == other {
        return true;
    }

    Exemption::ExpiryInProgress.take();
    one.map(after_expiry) == other.map(after_expiry)
}
