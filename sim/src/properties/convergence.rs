//! P1 convergence: once faults heal, all replicas of a slot hold the same records. For each key that is the highest
//! surviving version, which is no older than any acknowledged write.
//!
//! An acknowledged write may be lost in two cases. Either as many disks were lost as had acknowledged it, or a single
//! node acknowledged it, lost the slot, and handed the write over only after the replicas had purged newer tombstones.

use crate::text::as_text::AsText as _;
use std::collections::{BTreeMap, BTreeSet};

use harness::{tally::Tally, violation::Violation};
use kv::core::{
    record::Record,
    time::Timestamp,
    types::{Key, NodeId},
};

use super::{Property, catalog::count_checks, durability::copies, evidence::Evidence};
use crate::{
    coverage::Sometimes,
    system::{history::History, journal_view::OnDisk, version, written_at},
    text::versions::shown,
};

/// Checks the final state of the replicas.
pub fn check(evidence: &Evidence, tally: &mut Tally) -> Result<(), Violation> {
    owners_agree(evidence)?;
    let held = evidence.last_versions();
    for (key, places) in evidence.history.by_key() {
        for &place in places {
            let done = &evidence.history[place];
            let Some((_, version)) = written_at(done) else { continue };
            let last = held.get(key).copied();
            count_checks(1, 1);
            if last < Some(version) {
                let key = Key::trusted(key);
                let had_it = |disk: &&OnDisk| disk.get(&key) >= Some(&version);
                let lost = evidence.disks_lost.values().filter(had_it).count();
                if lost >= copies(done.action.level(), evidence.ring.replication()) {
                    tally.sometimes(Sometimes::LostWithDisks);
                    continue;
                }
                // Only a former replica had the write, and held it for longer than tombstones are kept.
                let is_alone = !done.action.level().is_majority();
                if is_alone && evidence.is_beyond_horizon(key.as_str(), version) {
                    tally.sometimes(Sometimes::BroughtTooLate);
                    continue;
                }
                let key = key.as_str();
                let (version, last) = (shown(version), shown(last));
                let what = format!(
                    "lost write: op {place} wrote {version}, but the replicas end with {last}"
                );
                return Err(Violation::new(Property::P1, what).shown_by(key, &[place]));
            }
        }
    }
    Ok(())
}

/// Checks convergence as clients see it. Each read from history index `audit` on, made after all faults healed, must
/// return the newest acknowledged write of its key, at any level, or a newer one.
pub fn check_audit(history: &History, audit: usize) -> Result<(), Violation> {
    for (key, places) in history.by_key() {
        let written = places.iter().filter(|place| **place < audit);
        let written = written.filter_map(|at| Some((written_at(&history[*at])?.1, *at)));
        let Some((newest, by)) = written.max() else { continue };
        for place in places.iter().filter(|place| **place >= audit) {
            if history[*place].outcome.answer().is_none() {
                continue;
            }
            let found = version(&history[*place]);
            count_checks(1, 1);
            if found < Some(newest) {
                let (newest, found) = (shown(Some(newest)), shown(found));
                let what = format!(
                    "lost write: op {by} wrote {newest}, but op {place} returned {found} after all faults healed"
                );
                return Err(Violation::new(Property::P1, what).shown_by(key, &[by, *place]));
            }
        }
    }
    Ok(())
}

/// Checks that all replicas of a key hold the same record.
fn owners_agree(evidence: &Evidence) -> Result<(), Violation> {
    let keys: BTreeSet<&Key> = evidence.held.values().flat_map(BTreeMap::keys).collect();
    for key in keys {
        let of = |node: &NodeId| evidence.held.get(node)?.get(key);
        let owners = evidence.ring.owners(evidence.ring.slot_of(key.as_str())).all();
        let Some((first, others)) = owners.split_first() else { continue };
        // One replica may have turned an expired value into a tombstone before another.
        let in_the_end =
            |node: &NodeId| of(node).map(|record| record.clone().at(Timestamp(u64::MAX)));
        let differs =
            |other: &&NodeId| of(other) != of(first) && in_the_end(other) != in_the_end(first);
        if let Some(other) = others.iter().find(differs) {
            let version = |record: Option<&Record>| shown(record.map(|record| record.version));
            let (one, two) = (version(of(first)), version(of(other)));
            let what = format!("replicas diverged: {first} ends with {one}, {other} with {two}");
            return Err(Violation::new(Property::P1, what).about(key.as_str()));
        }
    }
    Ok(())
}
