//! From values to versions. A server tells its clients no version, but what nodes write into their journals has one, and
//! no two writes of a run write the same value.
//!
//! Where it is not certain which version somebody saw, the history says so, and the properties look elsewhere:
//!
//! - A write that was issued again has two versions, and was answered under the later one. Which of them a read found
//!   nobody knows. Where a write of the same time was newer everywhere, no journal has the later one ([`last_is_known`]).
//! - A read that found nothing may have found any tombstone that was there, a value whose deadline had passed, or none.
//!   It may be as new as the newest of them, but nothing rests on it ([`Nothing`]).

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
    scenario::Action,
    servers::recorder::ANSWERED,
    system::{Answer, Done},
};

/// What a read that found nothing is taken for, where there were tombstones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nothing {
    /// It found the newest tombstone: for whoever asks whether reads are too old.
    Newest,
    /// Nobody knows: for whoever asks what was seen before.
    Unknown,
}

/// Of what no journal has.
const NOBODYS: Version = Version { timestamp: Timestamp(0), node: NodeId(0) };

/// True time, and how far the nodes' clocks may be from it.
#[derive(Clone, Copy, Debug)]
pub struct Time {
    /// When the run began.
    pub started: std::time::Instant,
    /// What a true clock said then, in microseconds.
    pub wall_us: u64,
    /// No clock is further off, in microseconds.
    pub off_us: u64,
}

/// All versions that were ever written.
pub struct Versions {
    /// Of each key and value.
    values: BTreeMap<(String, String), BTreeSet<Version>>,
    /// The tombstones of each key, with when each was first written, in microseconds of the run.
    tombstones: BTreeMap<String, BTreeMap<Version, u64>>,
    /// The values with a deadline of each key, with when the first clock says that it has passed.
    mortal: BTreeMap<String, BTreeMap<Version, u64>>,
    /// When all clocks say that a value's deadline has passed.
    over: BTreeMap<(String, String), u64>,
}

impl Versions {
    /// What is in the journals.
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
                    // It is there until the end of its last millisecond.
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
        // What is made of a value that is over has its version: nobody deleted it.
        for (key, tombstones) in &mut tombstones {
            let of_key = mortal.get(key);
            tombstones.retain(|version, _| of_key.is_none_or(|of| !of.contains_key(version)));
        }
        Self { values, tombstones, mortal, over }
    }

    /// P17: no read finds a value that was over before it began. How many found nothing where one was over.
    ///
    /// # Errors
    ///
    /// One did.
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
            if let Some(over) = over.filter(|over| done.invoked_us > **over) {
                let late = (done.invoked_us - over) / 1_000;
                let what =
                    format!("n{} finds {value:?}, which was over {late} ms before", done.node);
                return Err(Violation::new("P17", what).about(key));
            }
        }
        Ok(missed)
    }

    /// A write that a majority acknowledged is in some journal, unless another one of its key was under way, which may
    /// have been newer everywhere.
    ///
    /// # Errors
    ///
    /// One is not.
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
            // It overlaps itself.
            if history.iter().filter(|other| overlaps(other)).count() == 1 {
                let what =
                    format!("n{} acknowledged {value:?}, and no node has written it", done.node);
                return Err(Violation::new(INVARIANT, what).about(key));
            }
        }
        Ok(())
    }

    /// The history, with the version of each answer, where it is known.
    pub fn history(
        &self,
        history: &[Done],
        values: &[Option<String>],
        nothing: Nothing,
    ) -> Vec<Done> {
        let mut known = history.to_vec();
        for (done, value) in known.iter_mut().zip(values) {
            // Who was asked may have become another member before it did it.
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
            done.outcome = Outcome::Unknown("no journal has its last version");
        }
        known
    }

    /// A write, or a read that found a value.
    fn with_value(&self, done: &Done, value: &str) -> crate::system::Outcome {
        let versions = self.values.get(&(done.action.key().to_string(), value.to_string()));
        match (&done.action, versions) {
            (Action::Get(..), Some(versions)) if versions.len() > 1 => {
                Outcome::Unknown("written under two versions")
            }
            // Nobody wrote what no journal has: P0 says so.
            (Action::Get(..), _) => {
                let version = versions.and_then(BTreeSet::last).copied().unwrap_or(NOBODYS);
                Outcome::Ok(found(version, Some(value)))
            }
            (_, Some(versions)) => {
                Outcome::Ok(Answer::Written(versions.last().copied().unwrap_or(NOBODYS)))
            }
            (_, None) => Outcome::Unknown("newer ones were there before it"),
        }
    }

    /// The tombstones of a key that were there when an operation returned.
    fn tombstones(&self, done: &Done) -> impl DoubleEndedIterator<Item = (Version, u64)> {
        let returned = done.returned_us.unwrap_or(u64::MAX);
        let all = self.tombstones.get(done.action.key()).into_iter().flatten();
        all.map(|(version, at)| (*version, *at)).filter(move |(_, at)| *at <= returned)
    }

    /// A read that found nothing.
    fn no_value(&self, done: &Done, nothing: Nothing) -> crate::system::Outcome {
        let returned = done.returned_us.unwrap_or(u64::MAX);
        let mortal = self.mortal.get(done.action.key()).into_iter().flatten();
        let over = mortal.filter(|(_, at)| **at <= returned).map(|(version, _)| *version);
        let newest = self.tombstones(done).map(|(version, _)| version).chain(over).max();
        match (newest, nothing) {
            (None, _) => Outcome::Ok(Answer::Found(None)),
            (Some(version), Nothing::Newest) => Outcome::Ok(found(version, None)),
            (Some(_), Nothing::Unknown) => Outcome::Unknown("nothing, or some tombstone"),
        }
    }

    /// A delete. The node that was asked gave it its version meanwhile, and may have given others to other deletes.
    fn deleted(&self, done: &Done, history: &[Done]) -> crate::system::Outcome {
        let overlaps = |other: &&Done| {
            let is_like_it = matches!(other.action, Action::Delete(..))
                && (other.node, other.action.key()) == (done.node, done.action.key());
            // Who was not answered may write at any time.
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

/// Whether a write was answered under the version that the journals have of it.
///
/// It was not where an earlier one had beaten that version: it was issued again. Its next version is in no journal only if
/// one of a write that overlaps it was newer everywhere.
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

/// The version of a write, if it is known.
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
        // Until 50 ms after the start, and clocks are off by 5 ms.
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
            ("P17", "n1 finds \"v\", which was over 1 ms before")
        );
        // Who finds nothing may have come too late, but not before any clock says so.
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

    /// Found by the simulation: a write was issued again, and a write of the same time was newer everywhere.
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
        // Nothing else can have beaten it: it is P6 that is violated.
        assert_eq!(known(&[first.clone(), second.clone()]), [true, true]);
        assert_eq!(known(&[first.clone(), second.clone(), write("c", 7, 8)]), [true, true, true]);
        assert_eq!(known(&[first, second, write("c", 4, 5)]), [true, false, true]);
    }
}
