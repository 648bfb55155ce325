//! Version inference. RESP replies carry no versions, but journal records do, and each write of a run has a unique
//! value.
//!
//! Where an operation's version is ambiguous, the history marks its outcome as unknown and the checkers skip it:
//!
//! - A reissued write has two versions, and is acknowledged under the later one. A read may have returned either. If a
//!   concurrent write superseded it on every replica, no journal has the later version ([`last_is_known`]).
//! - A read that returned nothing may have seen any existing tombstone, an expired value, or no record. It may be as
//!   new as the newest of these, but no check may rely on that ([`EmptyRead`]).

use crate::text::as_text::AsText as _;
use std::collections::{BTreeMap, BTreeSet};

use harness::{history::Outcome, violation::Violation, world::INVARIANT};
use kv::{
    core::{
        record::{Record, Version},
        time::Timestamp,
        types::{NodeId, Value},
    },
    server::Written,
};

use crate::{
    properties::catalog::count_checks,
    scenario::Action,
    servers::recorder::ANSWERED,
    system::{Answer, Done},
};

/// The interpretation of a read that returned nothing although its key had tombstones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nothing {
    /// The read saw the newest tombstone. For checks that reads are not stale.
    Newest,
    /// The outcome is unknown. For checks that use reads as lower bounds on later operations.
    Unknown,
}

/// The version of a value that is in no journal.
const NOBODYS: Version = Version { timestamp: Timestamp(0), node: NodeId(0) };

/// True time, and the bound on the nodes' clock skew.
#[derive(Clone, Copy, Debug)]
pub struct Time {
    /// The start of the run.
    pub started: std::time::Instant,
    /// True wall-clock time at `started`, in microseconds.
    pub wall_us: u64,
    /// The maximum skew of any clock, in microseconds.
    pub off_us: u64,
}

/// All versions that were ever written.
pub struct Versions {
    /// The versions of each key and value.
    values: BTreeMap<(String, String), BTreeSet<Version>>,
    /// The tombstones of each key, with the time at which each was first written, in microseconds since the start of
    /// the run.
    tombstones: BTreeMap<String, BTreeMap<Version, u64>>,
    /// The versions of each key that have a TTL, with the earliest time at which any clock considers them expired.
    mortal: BTreeMap<String, BTreeMap<Version, u64>>,
    /// The time from which all clocks consider a value expired.
    over: BTreeMap<(String, String), u64>,
}

impl Versions {
    /// Indexes the records in the journals.
    pub fn of(written: &[Written], time: Time) -> Self {
        let (mut values, mut tombstones) = (BTreeMap::new(), BTreeMap::new());
        let (mut mortal, mut over) = (BTreeMap::new(), BTreeMap::new());
        for Written { at, key, record: Record { version, value } } in written {
            let key = key.as_str().to_string();
            if let Some(value) = value {
                let written = (key, value.as_str().to_string());
                if let Some(deadline) = value.deadline() {
                    let ends = (deadline.as_millis() * 1_000).saturating_sub(time.wall_us);
                    let of: &mut BTreeMap<Version, u64> =
                        mortal.entry(written.0.clone()).or_default();
                    of.insert(*version, ends.saturating_sub(time.off_us));
                    // A value is live until the end of its last millisecond.
                    over.insert(written.clone(), ends + 1_000 + time.off_us);
                }
                let of: &mut BTreeSet<Version> = values.entry(written).or_default();
                of.insert(*version);
            } else {
                let at = at.duration_since(time.started).as_micros();
                let of: &mut BTreeMap<Version, u64> = tombstones.entry(key).or_default();
                of.entry(*version).or_insert(u64::try_from(at).unwrap_or(u64::MAX));
            }
        }
        // The tombstone of an expired value keeps its version, and is not a delete.
        for (key, tombstones) in &mut tombstones {
            let of_key = mortal.get(key);
            tombstones.retain(|version, _| of_key.is_none_or(|of| !of.contains_key(version)));
        }
        Self { values, tombstones, mortal, over }
    }

    /// Checks P17: no read returns a value that expired before the read started. Returns the number of reads that
    /// returned nothing for a key with an expired value.
    ///
    /// # Errors
    ///
    /// A read returned an expired value.
    pub fn check_deadlines(
        &self,
        history: &[Done],
        values: &[Option<String>],
    ) -> Result<u64, Violation> {
        let mut missed = 0;
        for (done, value) in history.iter().zip(values) {
            let key = done.action.key();
            if !matches!(done.action, Action::Get(..)) || done.outcome != Outcome::Unknown(ANSWERED)
            {
                continue;
            }
            let Some(value) = value else {
                let is_over = |at: &u64| *at <= done.invoked_us;
                missed +=
                    u64::from(self.mortal.get(key).is_some_and(|of| of.values().any(is_over)));
                continue;
            };
            let over = self.over.get(&(key.to_string(), value.clone()));
            count_checks(17, usize::from(over.is_some()));
            if let Some(over) = over.filter(|over| done.invoked_us > **over) {
                let late = (done.invoked_us - over) / 1_000;
                let what = format!(
                    "expired read: n{} returned {value:?} {late} ms after it expired",
                    done.node
                );
                return Err(Violation::new("P17", what).about(key));
            }
        }
        Ok(missed)
    }

    /// Checks that each write acknowledged by a majority is in some journal, unless a concurrent write of its key may
    /// have superseded it everywhere.
    ///
    /// # Errors
    ///
    /// Such a write is in no journal.
    pub fn check_writes(&self, history: &[Done]) -> Result<(), Violation> {
        for done in history {
            let Action::Put(key, value, level) = &done.action else { continue };
            let is_there = || self.values.contains_key(&(key.clone(), value.clone()));
            if !level.is_majority() || done.outcome != Outcome::Unknown(ANSWERED) || is_there() {
                continue;
            }
            let overlaps = |other: &Done| {
                let is_over = other.outcome == Outcome::Unknown(ANSWERED)
                    && other.returned.is_some_and(|returned| returned < done.invoked);
                let is_later = done.returned.is_some_and(|returned| other.invoked > returned);
                other.action.is_write() && other.action.key() == key && !is_over && !is_later
            };
            // The count includes the write itself.
            if history.iter().filter(|other| overlaps(other)).count() == 1 {
                let what = format!(
                    "lost write: n{} acknowledged {value:?}, but it is in no journal",
                    done.node
                );
                return Err(Violation::new(INVARIANT, what).about(key));
            }
        }
        Ok(())
    }

    /// Returns the history with the version of each reply, where it can be inferred.
    pub fn history(
        &self,
        history: &[Done],
        values: &[Option<String>],
        nothing: Nothing,
    ) -> Vec<Done> {
        let mut known = history.to_vec();
        for (done, value) in known.iter_mut().zip(values) {
            // The coordinator may have rejoined under another member id before it ran the write.
            if let (Some(Some(value)), Outcome::Unknown(_)) = (done.action.written(), &done.outcome)
                && let Some(versions) =
                    self.values.get(&(done.action.key().to_string(), value.to_string()))
            {
                done.node = versions.last().map_or(done.node, |version| version.node.0);
            }
            if done.outcome == Outcome::Unknown(ANSWERED) {
                done.outcome = match value {
                    _ if matches!(done.action, Action::List(_)) => {
                        Outcome::Ok(Answer::Listed(value.is_some()))
                    }
                    Some(value) => self.with_value(done, value),
                    None if matches!(done.action, Action::Get(..)) => self.no_value(done, nothing),
                    None => self.deleted(done, history),
                };
            }
        }
        let is_known: Vec<bool> = known.iter().map(|done| last_is_known(done, &known)).collect();
        for (done, _) in known.iter_mut().zip(is_known).filter(|(_, is_known)| !is_known) {
            done.outcome = Outcome::Unknown("final version is in no journal");
        }
        known
    }

    /// Infers the outcome of a put, or of a read that returned a value.
    fn with_value(&self, done: &Done, value: &str) -> crate::system::Outcome {
        let versions = self.values.get(&(done.action.key().to_string(), value.to_string()));
        match (&done.action, versions) {
            (Action::Get(..), Some(versions)) if versions.len() > 1 => {
                Outcome::Unknown("written under two versions")
            }
            // A value that is in no journal was never written, which P0 reports.
            (Action::Get(..), _) => {
                let version = versions.and_then(BTreeSet::last).copied().unwrap_or(NOBODYS);
                Outcome::Ok(found(version, Some(value)))
            }
            (_, Some(versions)) => {
                Outcome::Ok(Answer::Written(versions.last().copied().unwrap_or(NOBODYS)))
            }
            (_, None) => Outcome::Unknown("superseded before it was journaled"),
        }
    }

    /// Returns the tombstones of an operation's key that existed when it completed.
    fn tombstones(&self, done: &Done) -> impl DoubleEndedIterator<Item = (Version, u64)> {
        let returned = done.returned_us.unwrap_or(u64::MAX);
        let all = self.tombstones.get(done.action.key()).into_iter().flatten();
        all.map(|(version, at)| (*version, *at)).filter(move |(_, at)| *at <= returned)
    }

    /// Infers the outcome of a read that returned nothing.
    fn no_value(&self, done: &Done, nothing: Nothing) -> crate::system::Outcome {
        let returned = done.returned_us.unwrap_or(u64::MAX);
        let mortal = self.mortal.get(done.action.key()).into_iter().flatten();
        let over = mortal.filter(|(_, at)| **at <= returned).map(|(version, _)| *version);
        let newest = self.tombstones(done).map(|(version, _)| version).chain(over).max();
        match (newest, nothing) {
            (None, _) => Outcome::Ok(Answer::Found(None)),
            (Some(version), Nothing::Newest) => Outcome::Ok(found(version, None)),
            (Some(_), Nothing::Unknown) => Outcome::Unknown("no record or a tombstone"),
        }
    }

    /// Infers the outcome of a delete. Its coordinator issued its version while it was in flight, but may also have
    /// issued versions for other deletes.
    fn deleted(&self, done: &Done, history: &[Done]) -> crate::system::Outcome {
        let overlaps = |other: &&Done| {
            let is_like_it = matches!(other.action, Action::Delete(..))
                && (other.node, other.action.key()) == (done.node, done.action.key());
            // A delete without a reply may take effect at any time.
            let is_over = other.outcome == Outcome::Unknown(ANSWERED)
                && other.returned.is_some_and(|returned| returned < done.invoked);
            is_like_it && !is_over && done.returned.is_none_or(|returned| other.invoked < returned)
        };
        let is_alone = history.iter().filter(overlaps).count() == 1;
        let mut its = self
            .tombstones(done)
            .filter(|(version, at)| version.node.0 == done.node && *at >= done.invoked_us);
        match (its.next(), its.next()) {
            (Some((version, _)), None) if is_alone => Outcome::Ok(Answer::Written(version)),
            _ => Outcome::Unknown("one of several deletes"),
        }
    }
}

/// Returns whether a write was acknowledged under the version that the journals have for it.
///
/// If an earlier write has a higher version, this one was reissued. Its second version can be missing from all journals
/// only if a concurrent write superseded it everywhere.
fn last_is_known(done: &Done, history: &[Done]) -> bool {
    let Some(version) = version_of(done) else { return true };
    let of_key = |other: &&Done| other.action.is_write() && other.action.key() == done.action.key();
    let is_over = |other: &Done| {
        matches!(other.outcome, Outcome::Ok(_))
            && other.returned.is_some_and(|returned| returned < done.invoked)
    };
    let is_newer = |other: &Done| version_of(other).is_some_and(|other| other > version);
    let is_later = |other: &Done| done.returned.is_some_and(|returned| other.invoked > returned);
    let is_beaten = history.iter().filter(of_key).any(|other| is_over(other) && is_newer(other));
    let mut beside =
        history.iter().filter(of_key).filter(|other| !is_over(other) && !is_later(other));
    !is_beaten || !beside.any(|other| version_of(other).is_none() || is_newer(other))
}

/// Returns the version of a write, if it is known.
fn version_of(done: &Done) -> Option<Version> {
    match done.outcome {
        Outcome::Ok(Answer::Written(version)) => Some(version),
        _ => None,
    }
}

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
    fn a_value_that_is_over_by_all_clocks_is_not_found() {
        let started = Instant::now();
        let version = Version { timestamp: Timestamp::from_micros(WALL_US), node: NodeId(1) };
        // The value expires 50 ms after the start, and clocks are skewed by up to 5 ms.
        let deadline = Some((WALL_US / 1_000 + 50).try_into().unwrap());
        let record = Record { version, value: Some(Value::trusted("v").until(deadline)) };
        let at = started + Duration::from_millis(1);
        let written = [Written { at, key: Key::trusted("k"), record }];
        let time = Time { started, wall_us: WALL_US, off_us: 5_000 };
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
        let finds = |at_us| versions.check_deadlines(&[read(at_us)], &[Some("v".into())]);
        assert!(finds(56_000).is_ok());
        let why = finds(57_000).unwrap_err();
        assert_eq!(
            (why.property, why.what.as_str()),
            ("P17", "expired read: n1 returned \"v\" 1 ms after it expired")
        );
        // An empty read counts as expiry only once some clock has passed the expiry time.
        let nothing = |at_us| versions.check_deadlines(&[read(at_us)], &[None]).unwrap();
        assert_eq!((nothing(44_999), nothing(45_000)), (0, 1));
        let history = |at_us| versions.history(&[read(at_us)], &[None], Nothing::Newest);
        assert_eq!(history(44_999)[0].outcome, Outcome::Ok(Answer::Found(None)));
        assert_eq!(history(45_000)[0].outcome, Outcome::Ok(found(version, None)));
    }

    #[test]
    fn what_a_majority_acknowledged_was_written() {
        let time = Time { started: Instant::now(), wall_us: WALL_US, off_us: 0 };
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
        let beside = write("b", Level::One, 2, 4);
        assert!(versions.check_writes(&[first.clone(), beside]).is_ok());
        let later = write("b", Level::One, 4, 5);
        assert!(versions.check_writes(&[first, later]).is_err());
    }

    /// A write is reissued, and a concurrent write supersedes its second version everywhere.
    #[test]
    fn a_write_whose_last_version_is_in_no_journal_has_none() {
        let started = Instant::now();
        let written = |value: &str, at| {
            let version = Version { timestamp: Timestamp(at), node: NodeId(1) };
            let record = Record { version, value: Some(Value::trusted(value)) };
            Written { at: started, key: Key::trusted("k"), record }
        };
        let journals = [written("a", 20), written("b", 10), written("c", 30)];
        let time = Time { started, wall_us: WALL_US, off_us: 0 };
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
            let values = writes.iter().map(|done| done.action.written().unwrap().map(Into::into));
            let known = versions.history(writes, &values.collect::<Vec<_>>(), Nothing::Newest);
            known.iter().map(|done| version_of(done).is_some()).collect()
        };
        let [first, second] = [write("a", 1, 2), write("b", 3, 6)];
        // No concurrent write can have superseded it, so its version is known and violates P6.
        assert_eq!(known(&[first.clone(), second.clone()]), [true, true]);
        assert_eq!(known(&[first.clone(), second.clone(), write("c", 7, 8)]), [true, true, true]);
        assert_eq!(known(&[first, second, write("c", 4, 5)]), [true, false, true]);
    }
}
