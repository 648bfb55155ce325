//! Versions and records: the data stored under a key, and the last-write-wins merge.

use std::{cmp::Ordering, fmt};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::core::{
    time::{Deadline, Timestamp},
    types::{Key, NodeId, Value, value_or_none},
};

/// The version of a record: the coordinator's hybrid timestamp, then its id.
///
/// Versions are totally ordered, and no two writes ever share one. The result of a conditional command has the version
/// of the record that it read with the next *step*, and so sorts directly after that record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Version {
    /// The timestamp from the coordinator's hybrid clock.
    pub timestamp: Timestamp,
    /// The coordinator. The highest bits hold the step, which is zero for a plain write.
    pub node: NodeId,
}

/// The bits of [`Version::node`] that hold the step. The others suffice for a million member ids.
const STEP_BITS: u32 = 12;
const STEP_SHIFT: u32 = u32::BITS - STEP_BITS;
/// The last step of a version.
pub(crate) const MAX_STEP: u32 = (1 << STEP_BITS) - 1;

impl NodeId {
    /// Returns whether a member may have this id. Zero and the bits of a version's step are reserved.
    pub(crate) fn is_valid(self) -> bool {
        (1..1 << STEP_SHIFT).contains(&self.0)
    }
}

impl Version {
    /// Returns the number of conditional commands that have built on the plain write of this version.
    pub(crate) fn step(self) -> u32 {
        self.node.0 >> STEP_SHIFT
    }

    /// Returns the version at step zero.
    pub(crate) fn origin(self) -> Self {
        Self { node: NodeId(self.node.0 & ((1 << STEP_SHIFT) - 1)), ..self }
    }

    /// Returns the lowest version of a timestamp that a conditional command can write. No member has the id 0.
    pub(crate) fn first_step(timestamp: Timestamp) -> Self {
        Self { timestamp, node: NodeId(1 << STEP_SHIFT) }
    }

    /// Returns the version with the next step or, after the last step, the first one of the next timestamp.
    pub(crate) fn next_step(self) -> Self {
        match self.node.0.checked_add(1 << STEP_SHIFT) {
            Some(node) => Self { node: NodeId(node), ..self },
            None => Self::first_step(self.timestamp.successor()),
        }
    }
}

impl Ord for Version {
    /// Orders by timestamp, coordinator and step.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let key = |version: &Self| (version.timestamp, version.node.0.rotate_left(STEP_BITS));
        key(self).cmp(&key(other))
    }
}

impl PartialOrd for Version {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.timestamp, self.origin().node)?;
        match self.step() {
            0 => Ok(()),
            step => write!(f, "+{step}"),
        }
    }
}

/// A versioned value, or a tombstone that marks a delete.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Record {
    /// The version.
    pub version: Version,
    /// The value, absent in a tombstone.
    #[serde(with = "value_or_none")]
    pub value: Option<Value>,
}

impl Record {
    /// Returns the record as of `now`: an expired value becomes a tombstone of the same version.
    pub fn at(self, now: Timestamp) -> Self {
        if self.is_gone(now) { Self { value: None, ..self } } else { self }
    }

    /// Returns whether the record is a tombstone or has expired at `now`.
    pub fn is_gone(&self, now: Timestamp) -> bool {
        let deadline = self.value.as_ref().map(Value::deadline);
        deadline.is_none_or(|deadline| deadline.is_some_and(|deadline| deadline.has_passed(now)))
    }

    /// Returns whether the record still has a value, whose expiry time has passed.
    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.value.is_some() && self.is_gone(now)
    }

    /// Returns the size of the key and the value, in bytes.
    pub fn bytes(&self, key: &Key) -> usize {
        key.as_bytes().len() + self.value.as_ref().map_or(0, |value| value.as_bytes().len())
    }

    /// Returns the newer of two records. The merge is commutative, associative and idempotent, so replicas that receive
    /// the same records converge, whatever the order and the duplicates. An expired value and its tombstone share a
    /// version; the tombstone wins.
    pub fn merge(self, other: Record) -> Record {
        let rank = |record: &Record| (record.version, record.value.is_none());
        if rank(&other) > rank(&self) { other } else { self }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{value} {}", self.version),
            None => write!(f, "tombstone {}", self.version),
        }
    }
}

/// A key and its record, borrowed from the store or from a client's command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRef<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The version.
    pub version: Version,
    /// The value, absent in a tombstone.
    pub value: Option<&'a [u8]>,
    /// The value's expiry time. `None` if it never expires, or in a tombstone.
    pub deadline: Option<Deadline>,
}

impl<'a> RecordRef<'a> {
    /// Borrows a key and its record.
    #[inline]
    pub fn of(key: &'a [u8], record: &'a Record) -> Self {
        let value = record.value.as_ref();
        let (value, deadline) = (value.map(Value::as_bytes), value.and_then(Value::deadline));
        Self { key, version: record.version, value, deadline }
    }

    /// Returns the tombstone of a version.
    pub(crate) fn tombstone(key: &'a [u8], version: Version) -> Self {
        Self { key, version, value: None, deadline: None }
    }

    /// Returns whether this record supersedes one of version `other`: last write wins.
    pub fn wins_over(&self, other: Version) -> bool {
        self.version > other
    }

    /// Returns the size of the key and the value, in bytes.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.map_or(0, <[u8]>::len)
    }

    /// Returns whether the record is not a tombstone.
    pub fn is_live(&self) -> bool {
        self.value.is_some()
    }

    /// Returns the value, unless it has expired at `now`.
    pub fn value_at(&self, now: Timestamp) -> Option<&'a [u8]> {
        self.value.filter(|_| !self.deadline.is_some_and(|deadline| deadline.has_passed(now)))
    }

    /// Returns a copy of the key.
    pub fn key(&self) -> Key {
        Key::trusted(self.key)
    }

    /// Returns a copy of the record.
    pub fn record(&self) -> Record {
        let value = self.value.map(|value| Value::trusted(value).until(self.deadline));
        Record { version: self.version, value }
    }
}

/// A write kept for a replica that did not acknowledge it. A hint's age is that of its version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Hint {
    /// The holder is itself a replica, and its store has this version or a newer one.
    Held(Version),
    /// The holder is not a replica, so the hint contains the record.
    Kept(Record),
}

impl Hint {
    /// Returns the version that the replica did not acknowledge.
    pub fn version(&self) -> Version {
        match self {
            Hint::Held(version) => *version,
            Hint::Kept(record) => record.version,
        }
    }

    /// Returns whether the hint contains the record.
    pub fn is_kept(&self) -> bool {
        matches!(self, Hint::Kept(_))
    }
}

/// A page of a slot's keys, from one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Listed {
    /// Each key with its version, and whether it has a live value.
    pub keys: Vec<(Key, Version, bool)>,
    /// The scan position of the first key after this page, or `None` on the last page.
    pub next: Option<u32>,
    /// The replica's GC horizon. A key that is not listed may have been deleted by a purged tombstone up to this
    /// timestamp.
    pub horizon: Timestamp,
}

/// Returns a key's position in scan order. That is the order of key hashes, which no ring change affects.
pub fn scan_position(key: &[u8]) -> u32 {
    (xxh3_64(key) >> 32) as u32
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates records from a few versions, so that ties are common. As in the store, a version identifies one write:
    /// the value is a function of the version, or has expired.
    fn record() -> impl Strategy<Value = Record> {
        (0u64..4, 0u32..3, any::<bool>()).prop_map(|(time, node, is_gone)| Record {
            version: Version { timestamp: Timestamp(time), node: NodeId(node) },
            value: (!is_gone && time != 2).then(|| Value::trusted(&format!("{time}-{node}"))),
        })
    }

    fn expiring_at(ms: u64) -> Record {
        let version = Version { timestamp: Timestamp(7), node: NodeId(1) };
        let value = Value::trusted("v").until(Some(ms.try_into().unwrap()));
        Record { version, value: Some(value) }
    }

    #[test]
    fn value_lives_through_its_expiry_millisecond() {
        let at = |micros| expiring_at(5).at(Timestamp::from_micros(micros));
        assert_eq!(at(5_999), expiring_at(5));
        assert_eq!(at(6_000), Record { value: None, ..expiring_at(5) });
    }

    #[test]
    fn value_without_ttl_keeps_its_released_encoding() {
        let encoded = |record: &Record| postcard::to_stdvec(record).unwrap();
        for value in [None, Some("v")] {
            let record = Record { value: value.map(Value::trusted), ..expiring_at(5) };
            assert_eq!(encoded(&record), postcard::to_stdvec(&(record.version, value)).unwrap());
        }
        for record in [expiring_at(1), expiring_at(300), expiring_at((1 << 56) - 1)] {
            assert_eq!(postcard::from_bytes(&encoded(&record)), Ok(record));
        }
        // Zero is not a valid expiry time.
        let zero_expiry = [&encoded(&expiring_at(1))[..2], &[2, 0, 1, b'v']].concat();
        postcard::from_bytes::<Record>(&zero_expiry).unwrap_err();
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        #[test]
        fn merge_is_commutative(a in record(), b in record()) {
            prop_assert_eq!(a.clone().merge(b.clone()), b.merge(a));
        }

        #[test]
        fn merge_is_associative(a in record(), b in record(), c in record()) {
            let left = a.clone().merge(b.clone()).merge(c.clone());
            prop_assert_eq!(left, a.merge(b.merge(c)));
        }

        #[test]
        fn merge_is_idempotent(a in record()) {
            prop_assert_eq!(a.clone().merge(a.clone()), a);
        }
    }
}
