//! Version inference. RESP replies carry no versions, but journal records do, and each write of a run has a unique
//! value.
//!
//! The input is two parallel slices. `history` has the operations, among which [`has_succeeded`] identifies the successful
//! ones. At the same index, `values` has what such an operation read or wrote: the value of a get or a put, or the
//! key that a scan found. It has `None` for a delete, and if nothing was found.
//!
//! Where an operation's version is ambiguous, the history marks its outcome as unknown and the checkers skip it:
//!
//! - A reissued write has two versions, and is acknowledged under the later one. A read may have returned either. If a
//!   concurrent write superseded it on every replica, no journal has the later version ([`last_is_known`]).
//! - A read that returned nothing may have seen any existing tombstone, an expired value, or no record. It may be as
//!   new as the newest of these, but no check may rely on that ([`EmptyRead`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use kv::{
    core::{
        record::{Record, Version},
        time::Timestamp,
        types::{NodeId, Value},
    },
    server::Written,
};
use sim_engine::{Outcome, Violation, low_level::world::INVARIANT};

use crate::{
    properties::catalog::Guarantee,
    scenario::Action,
    servers::recorder::ANSWERED,
    system::{Answer, Done},
    text::as_text::AsText as _,
};

/// The interpretation of a read that returned nothing although its key had tombstones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmptyRead {
    /// The read saw the newest tombstone. For checks that reads are not stale.
    Newest,
    /// The outcome is unknown. For checks that use reads as lower bounds on later operations.
    Unknown,
}

/// The version of a value that is in no journal.
const UNWRITTEN: Version = Version { timestamp: Timestamp(0), node: NodeId(0) };

/// True time, and the bound on the nodes' clock skew.
#[derive(Clone, Copy, Debug)]
pub struct Time {
    /// The start of the run.
    pub started: std::time::Instant,
    /// True wall-clock time at `started`, in microseconds.
    pub wall_us: u64,
    /// The maximum skew of any clock, in microseconds.
    pub max_skew_us: u64,
}

/// A key and one of its values. Values are unique, so this identifies a put.
type KeyAndValue = (String, String);
/// A time in microseconds since the start of the run.
type RunMicros = u64;

/// All versions that were ever written.
#[derive(Default)]
pub struct Versions {
    /// The versions of each put.
    values: BTreeMap<KeyAndValue, BTreeSet<Version>>,
    /// The tombstones of each key, with the time at which each was first written.
    tombstones: BTreeMap<String, BTreeMap<Version, RunMicros>>,
    /// The versions of each key that have a TTL, with the earliest time at which any clock considers them expired.
    expiring: BTreeMap<String, BTreeMap<Version, RunMicros>>,
    /// The time from which all clocks consider a value expired.
    expired_at: BTreeMap<KeyAndValue, RunMicros>,
}

impl Versions {
    /// Indexes the records in the journals.
    pub fn of(written: &[Written], time: Time) -> Self {
        let mut index = Self::default();
        for Written { at, key, record: Record { version, value } } in written {
            let key = key.as_str().to_string();
            if let Some(value) = value {
                index.add_value(key, *version, value, time);
            } else {
                let at_us = at.duration_since(time.started).as_micros();
                let tombstones = index.tombstones.entry(key).or_default();
                tombstones.entry(*version).or_insert(u64::try_from(at_us).unwrap_or(u64::MAX));
            }
        }

        // The tombstone of an expired value keeps its version, and is not a delete.
        for (key, tombstones) in &mut index.tombstones {
            if let Some(expiring) = index.expiring.get(key) {
                tombstones.retain(|version, _| !expiring.contains_key(version));
            }
        }
        index
    }

    /// Indexes a value, and the bounds of its expiry time if it has one.
    fn add_value(&mut self, key: String, version: Version, value: &Value, time: Time) {
        let key_and_value = (key.clone(), value.as_str().to_string());
        self.values.entry(key_and_value.clone()).or_default().insert(version);

        let Some(expiry) = value.deadline() else { return };
        let expiry_us = (expiry.as_millis() * 1_000).saturating_sub(time.wall_us);
        let earliest_us = expiry_us.saturating_sub(time.max_skew_us);
        self.expiring.entry(key).or_default().insert(version, earliest_us);

        // A value is live until the end of its last millisecond.
        self.expired_at.insert(key_and_value, expiry_us + 1_000 + time.max_skew_us);
    }

    /// Returns the versions under which an operation's key has had a value.
    fn of_value(&self, op: &Done, value: &str) -> Option<&BTreeSet<Version>> {
        self.values.get(&(op.action.key().to_string(), value.to_string()))
    }

    /// Checks P17: no read returns a value that expired before the read started. Returns the number of reads that
    /// returned nothing for a key with an expired value.
    ///
    /// # Errors
    ///
    /// A read returned an expired value.
    pub fn check_expiry(
        &self,
        history: &[Done],
        values: &[Option<String>],
    ) -> Result<u64, Violation> {
        let mut empty_reads = 0;
        for (op, value) in history.iter().zip(values) {
            let key = op.action.key();
            if !matches!(op.action, Action::Get(..)) || !has_succeeded(op) {
                continue;
            }

            let Some(value) = value else {
                if self.newest_expired(key, op.invoked_us).is_some() {
                    empty_reads += 1;
                }
                continue;
            };

            let expired_at = self.expired_at.get(&(key.to_string(), value.clone()));
            Guarantee::Expiry.count_checks(if expired_at.is_some() { 1 } else { 0 });
            if let Some(&expired_at) = expired_at
                && op.invoked_us > expired_at
            {
                let late_ms = (op.invoked_us - expired_at) / 1_000;
                let message = format!(
                    "expired read: n{} returned {value:?} {late_ms} ms after it expired",
                    op.node
                );
                return Err(Violation::new("P17", message).about(key));
            }
        }
        Ok(empty_reads)
    }

    /// Checks that each write acknowledged by a majority is in some journal, unless a concurrent write of its key may
    /// have superseded it everywhere.
    ///
    /// # Errors
    ///
    /// Such a write is in no journal.
    pub fn check_writes(&self, history: &[Done]) -> Result<(), Violation> {
        for op in history {
            let Action::Put(key, value, level) = &op.action else { continue };
            if !level.is_majority() || !has_succeeded(op) || self.of_value(op, value).is_some() {
                continue;
            }

            let overlaps = |other: &Done| {
                let is_earlier = has_succeeded(other) && precedes(other, op);
                let is_later = precedes(op, other);
                other.action.is_write() && other.action.key() == key && !is_earlier && !is_later
            };
            // The count includes the write itself.
            if history.iter().filter(|other| overlaps(other)).count() == 1 {
                let message = format!(
                    "lost write: n{} acknowledged {value:?}, but it is in no journal",
                    op.node
                );
                return Err(Violation::new(INVARIANT, message).about(key));
            }
        }
        Ok(())
    }

    /// Returns the history with the version of each reply, where it can be inferred.
    pub fn history(
        &self,
        history: &[Done],
        values: &[Option<String>],
        empty_read: EmptyRead,
    ) -> Vec<Done> {
        let mut known = history.to_vec();
        for (op, value) in known.iter_mut().zip(values) {
            // The coordinator may have rejoined under another member id before it ran the write.
            if matches!(op.outcome, Outcome::Unknown(_))
                && let Action::Put(_, put_value, _) | Action::PutFor(_, put_value, ..) = &op.action
                && let Some(version) = self.of_value(op, put_value).and_then(BTreeSet::last)
            {
                op.node = version.node.0;
            }

            if has_succeeded(op) {
                op.outcome = self.infer_outcome(op, value.as_deref(), history, empty_read);
            }
        }

        // This needs the versions of all other writes, so it takes a second pass.
        let uncertain: Vec<usize> =
            (0..known.len()).filter(|index| !last_is_known(&known[*index], &known)).collect();
        for index in uncertain {
            known[index].outcome = Outcome::Unknown("final version is in no journal");
        }
        known
    }

    /// Infers the outcome of a successful operation that read or wrote `value`.
    fn infer_outcome(
        &self,
        op: &Done,
        value: Option<&str>,
        history: &[Done],
        empty_read: EmptyRead,
    ) -> crate::system::Outcome {
        if matches!(op.action, Action::List(_)) {
            return Outcome::Ok(Answer::Listed(value.is_some()));
        }

        let is_read = matches!(op.action, Action::Get(..));
        match value {
            Some(value) if is_read => self.infer_read(op, value),
            None if is_read => self.infer_empty_read(op, empty_read),
            Some(value) => self.infer_put(op, value),
            None => self.infer_delete(op, history),
        }
    }

    /// Infers the outcome of a read that returned a value.
    fn infer_read(&self, op: &Done, value: &str) -> crate::system::Outcome {
        let versions = self.of_value(op, value);
        if versions.is_some_and(|versions| versions.len() > 1) {
            return Outcome::Unknown("written under two versions");
        }

        // A value that is in no journal was never written, which the check of read validity (P0) reports.
        let version = versions.and_then(BTreeSet::last).copied().unwrap_or(UNWRITTEN);
        Outcome::Ok(found(version, Some(value)))
    }

    /// Infers the outcome of a put, which is acknowledged under its last version.
    fn infer_put(&self, op: &Done, value: &str) -> crate::system::Outcome {
        let Some(versions) = self.of_value(op, value) else {
            return Outcome::Unknown("superseded before it was journaled");
        };
        Outcome::Ok(Answer::Written(versions.last().copied().unwrap_or(UNWRITTEN)))
    }

    /// Returns the tombstones of a key that were first written within a period, in ascending order.
    fn tombstones_within(&self, key: &str, period: RangeInclusive<RunMicros>) -> Vec<Version> {
        let Some(tombstones) = self.tombstones.get(key) else { return Vec::new() };

        let mut versions = Vec::new();
        for (version, written_us) in tombstones {
            if period.contains(written_us) {
                versions.push(*version);
            }
        }
        versions
    }

    /// Returns the newest version of a key that some clock may consider expired at a given time.
    fn newest_expired(&self, key: &str, at_us: RunMicros) -> Option<Version> {
        let expiring = self.expiring.get(key)?;
        for (version, earliest_expiry_us) in expiring.iter().rev() {
            if *earliest_expiry_us <= at_us {
                return Some(*version);
            }
        }
        None
    }

    /// Infers the outcome of a read that returned nothing. It may have seen any delete or expiry before its reply.
    fn infer_empty_read(&self, op: &Done, empty_read: EmptyRead) -> crate::system::Outcome {
        let key = op.action.key();
        let returned_us = op.returned_us.unwrap_or(u64::MAX);
        let newest_deleted = self.tombstones_within(key, 0..=returned_us).pop();
        let newest_expired = self.newest_expired(key, returned_us);
        let newest = newest_deleted.max(newest_expired);

        match (newest, empty_read) {
            (None, _) => Outcome::Ok(Answer::Found(None)),
            (Some(version), EmptyRead::Newest) => Outcome::Ok(found(version, None)),
            (Some(_), EmptyRead::Unknown) => Outcome::Unknown("no record or a tombstone"),
        }
    }

    /// Infers the outcome of a delete. Its coordinator issued its version while it was in flight, but may also have
    /// issued versions for other deletes.
    fn infer_delete(&self, op: &Done, history: &[Done]) -> crate::system::Outcome {
        let overlaps = |other: &&Done| {
            let is_same_kind = matches!(other.action, Action::Delete(..))
                && other.node == op.node
                && other.action.key() == op.action.key();
            // A delete without a reply may take effect at any time.
            let is_earlier = has_succeeded(other) && precedes(other, op);
            let began_in_time = op.returned.is_none_or(|returned| other.invoked < returned);
            is_same_kind && !is_earlier && began_in_time
        };
        // The count includes the delete itself.
        let is_alone = history.iter().filter(overlaps).count() == 1;

        // Its version is certain only if exactly one tombstone of its coordinator appeared meanwhile.
        let in_flight = op.invoked_us..=op.returned_us.unwrap_or(u64::MAX);
        let mut candidates = self.tombstones_within(op.action.key(), in_flight);
        candidates.retain(|version| version.node.0 == op.node);
        match candidates[..] {
            [version] if is_alone => Outcome::Ok(Answer::Written(version)),
            _ => Outcome::Unknown("one of several deletes"),
        }
    }
}

/// Returns whether an operation succeeded, in a history whose versions are not yet inferred.
///
/// `Outcome::Ok` needs a version, which a client does not learn. So the recorder marks a success with the placeholder
/// `Unknown(ANSWERED)`, and [`Versions::history`] replaces it.
fn has_succeeded(op: &Done) -> bool {
    op.outcome == Outcome::Unknown(ANSWERED)
}

/// Returns whether one operation returned before another was invoked.
fn precedes(first: &Done, second: &Done) -> bool {
    first.returned.is_some_and(|returned| returned < second.invoked)
}

/// Returns whether a write was acknowledged under the version that the journals have for it.
///
/// If an earlier write has a higher version, this one was reissued. Its second version can be missing from all journals
/// only if a concurrent write superseded it everywhere.
fn last_is_known(op: &Done, history: &[Done]) -> bool {
    let Some(version) = version_of(op) else { return true };
    let mut was_reissued = false;
    let mut may_be_superseded = false;

    for other in history {
        if !other.action.is_write() || other.action.key() != op.action.key() {
            continue;
        }

        let other_version = version_of(other);
        let is_newer = other_version.is_some_and(|it| it > version);
        let is_earlier = matches!(other.outcome, Outcome::Ok(_)) && precedes(other, op);
        if is_earlier {
            was_reissued |= is_newer;
        } else if !precedes(op, other) {
            // The writes are concurrent, and an unknown version may be newer too.
            may_be_superseded |= is_newer || other_version.is_none();
        }
    }
    !(was_reissued && may_be_superseded)
}

/// Returns the version of a write, if it is known.
fn version_of(op: &Done) -> Option<Version> {
    match op.outcome {
        Outcome::Ok(Answer::Written(version)) => Some(version),
        _ => None,
    }
}

/// Returns the answer of a read that found a value or, with `None`, a tombstone.
fn found(version: Version, value: Option<&str>) -> Answer {
    Answer::Found(Some(Record { version, value: value.map(Value::trusted) }))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use kv::core::{quorum::Level, types::Key};

    use super::*;

    const WALL_US: u64 = 1_000_000_000;

    #[test]
    fn read_of_value_expired_on_all_clocks_violates_p17() {
        let started = Instant::now();
        let version = Version { timestamp: Timestamp::from_micros(WALL_US), node: NodeId(1) };
        // The value expires 50 ms after the start, and clocks are skewed by up to 5 ms.
        let deadline = Some((WALL_US / 1_000 + 50).try_into().unwrap());
        let record = Record { version, value: Some(Value::trusted("v").until(deadline)) };
        let at = started + Duration::from_millis(1);
        let written = [Written { at, key: Key::trusted("k"), record }];
        let time = Time { started, wall_us: WALL_US, max_skew_us: 5_000 };
        let versions = Versions::of(&written, time);

        let read = |at_us| Done {
            client: 0,
            node: 1,
            action: Action::Get("k".into(), Level::Quorum),
            invoked: 1,
            invoked_us: at_us,
            returned: Some(2),
            returned_us: Some(at_us),
            outcome: Outcome::Unknown(ANSWERED),
        };

        let finds = |at_us| versions.check_expiry(&[read(at_us)], &[Some("v".into())]);
        assert!(finds(56_000).is_ok());
        let violation = finds(57_000).unwrap_err();
        assert_eq!(
            (violation.property, violation.what.as_str()),
            ("P17", "expired read: n1 returned \"v\" 1 ms after it expired")
        );

        // An empty read counts as expiry only once some clock has passed the expiry time.
        let empty_read = |at_us| versions.check_expiry(&[read(at_us)], &[None]).unwrap();
        assert_eq!((empty_read(44_999), empty_read(45_000)), (0, 1));

        let history = |at_us| versions.history(&[read(at_us)], &[None], EmptyRead::Newest);
        assert_eq!(history(44_999)[0].outcome, Outcome::Ok(Answer::Found(None)));
        assert_eq!(history(45_000)[0].outcome, Outcome::Ok(found(version, None)));
    }

    #[test]
    fn quorum_acknowledged_write_must_be_in_a_journal() {
        let time = Time { started: Instant::now(), wall_us: WALL_US, max_skew_us: 0 };
        let versions = Versions::of(&[], time);
        let write = |value: &str, level, invoked, returned| Done {
            client: 0,
            node: 1,
            action: Action::Put("k".into(), value.into(), level),
            invoked,
            invoked_us: 0,
            returned: Some(returned),
            returned_us: Some(1),
            outcome: Outcome::Unknown(ANSWERED),
        };

        let first = write("a", Level::Quorum, 1, 3);
        assert!(versions.check_writes(std::slice::from_ref(&first)).is_err());
        assert!(versions.check_writes(&[write("a", Level::One, 1, 3)]).is_ok());

        let concurrent = write("b", Level::One, 2, 4);
        assert!(versions.check_writes(&[first.clone(), concurrent]).is_ok());

        let later = write("b", Level::One, 4, 5);
        assert!(versions.check_writes(&[first, later]).is_err());
    }

    /// A write is reissued, and a concurrent write supersedes its second version everywhere.
    #[test]
    fn reissued_write_missing_from_journals_has_unknown_version() {
        let started = Instant::now();
        let written = |value: &str, at| {
            let version = Version { timestamp: Timestamp(at), node: NodeId(1) };
            let record = Record { version, value: Some(Value::trusted(value)) };
            Written { at: started, key: Key::trusted("k"), record }
        };
        let journals = [written("a", 20), written("b", 10), written("c", 30)];
        let time = Time { started, wall_us: WALL_US, max_skew_us: 0 };
        let versions = Versions::of(&journals, time);

        let write = |value: &str, invoked, returned| Done {
            client: 0,
            node: 1,
            action: Action::Put("k".into(), value.into(), Level::Quorum),
            invoked,
            invoked_us: 0,
            returned: Some(returned),
            returned_us: Some(1),
            outcome: Outcome::Unknown(ANSWERED),
        };
        let known = |writes: &[Done]| -> Vec<bool> {
            let values = writes.iter().map(|op| op.action.written().unwrap().map(Into::into));
            let known = versions.history(writes, &values.collect::<Vec<_>>(), EmptyRead::Newest);
            known.iter().map(|op| version_of(op).is_some()).collect()
        };

        let first = write("a", 1, 2);
        let second = write("b", 3, 6);
        // No concurrent write can have superseded it, so its version is known and violates P6.
        assert_eq!(known(&[first.clone(), second.clone()]), [true, true]);
        assert_eq!(known(&[first.clone(), second.clone(), write("c", 7, 8)]), [true, true, true]);
        assert_eq!(known(&[first, second, write("c", 4, 5)]), [true, false, true]);
    }
}
