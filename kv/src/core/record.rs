//! Versions and records: what is stored under a key, and which of two records wins.

use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::core::{
    time::{Deadline, Timestamp},
    types::{Key, NodeId, Value, value_or_none},
};

/// The age of a record: the coordinator's hybrid logical clock, then its id.
///
/// Totally ordered, and no two writes ever have the same version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// When, by the coordinator's clock.
    pub timestamp: Timestamp,
    /// By which coordinator.
    pub node: NodeId,
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.timestamp, self.node)
    }
}

/// A version with a value, or with none: a tombstone, the trace of a delete.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Record {
    /// The record's age.
    pub version: Version,
    /// The value, absent in a tombstone.
    #[serde(with = "value_or_none")]
    pub value: Option<Value>,
}

impl Record {
    /// What it is at a time: a value whose deadline has passed is a tombstone of the same version.
    pub fn at(self, now: Timestamp) -> Self {
        if self.is_gone(now) { Self { value: None, ..self } } else { self }
    }

    /// Whether it has no value at a time.
    pub fn is_gone(&self, now: Timestamp) -> bool {
        let deadline = self.value.as_ref().map(Value::deadline);
        deadline.is_none_or(|deadline| deadline.is_some_and(|deadline| deadline.has_passed(now)))
    }

    /// The bytes of its value, and of the key that it is under.
    pub fn bytes(&self, key: &Key) -> usize {
        key.as_bytes().len() + self.value.as_ref().map_or(0, |value| value.as_bytes().len())
    }

    /// The winner of two records: commutative, associative and idempotent, so that replicas which
    /// received the same records in any order, any number of times, are equal. Of one version are a value and the
    /// tombstone that it became: the tombstone wins.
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

/// A record with its key, whose bytes are borrowed: from the store, or from a client's command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRef<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The record's age.
    pub version: Version,
    /// The value, absent in a tombstone.
    pub value: Option<&'a [u8]>,
    /// When the value ends. None: it stays, or there is none.
    pub deadline: Option<Deadline>,
}

impl<'a> RecordRef<'a> {
    /// Borrows a record that is under this key.
    #[inline]
    pub fn of(key: &'a [u8], record: &'a Record) -> Self {
        let value = record.value.as_ref();
        let (value, deadline) = (value.map(Value::as_bytes), value.and_then(Value::deadline));
        Self { key, version: record.version, value, deadline }
    }

    /// Whether this record replaces one of version `other`: last write wins.
    pub fn wins_over(&self, other: Version) -> bool {
        self.version > other
    }

    /// The bytes of the key and the value.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.map_or(0, <[u8]>::len)
    }

    /// Whether it is no tombstone.
    pub fn is_live(&self) -> bool {
        self.value.is_some()
    }

    /// Its value at a time: none once its deadline has passed.
    pub fn value_at(&self, now: Timestamp) -> Option<&'a [u8]> {
        self.value.filter(|_| !self.deadline.is_some_and(|deadline| deadline.has_passed(now)))
    }

    /// A copy of the key.
    pub fn key(&self) -> Key {
        Key::trusted(self.key)
    }

    /// A copy of the record.
    pub fn record(&self) -> Record {
        let value = self.value.map(|value| Value::trusted(value).until(self.deadline));
        Record { version: self.version, value }
    }
}

/// What is kept of a write for an owner that did not acknowledge it. It is as old as its version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Hint {
    /// Who keeps it is an owner too, and its store has this version, or a newer one.
    Held(Version),
    /// Who keeps it is no owner: it has the record here only.
    Kept(Record),
}

impl Hint {
    /// The version that the owner did not acknowledge.
    pub fn version(&self) -> Version {
        match self {
            Hint::Held(version) => *version,
            Hint::Kept(record) => record.version,
        }
    }

    /// Whether the record is in the hint only.
    pub fn is_kept(&self) -> bool {
        matches!(self, Hint::Kept(_))
    }
}

/// Keys of a slot, as one owner has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Listed {
    /// Each with its version, and whether it has a value.
    pub keys: Vec<(Key, Version, bool)>,
    /// The place of the first one that is left out. None: there are no more.
    pub next: Option<u32>,
    /// A key that is not among them may have been deleted by a tombstone up to this timestamp, which was collected.
    pub horizon: Timestamp,
}

/// The place of a key in an order that no ring changes: that of the keys' hashes.
pub fn place_of(key: &[u8]) -> u32 {
    (xxh3_64(key) >> 32) as u32
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Records of few, often equal versions. As in the store, a version names one write: the value
    /// is a function of the version, or gone.
    fn record() -> impl Strategy<Value = Record> {
        (0u64..4, 0u32..3, any::<bool>()).prop_map(|(time, node, is_gone)| Record {
            version: Version { timestamp: Timestamp(time), node: NodeId(node) },
            value: (!is_gone && time != 2).then(|| Value::trusted(&format!("{time}-{node}"))),
        })
    }

    fn until(ms: u64) -> Record {
        let version = Version { timestamp: Timestamp(7), node: NodeId(1) };
        let value = Value::trusted("v").until(Some(ms.try_into().unwrap()));
        Record { version, value: Some(value) }
    }

    #[test]
    fn a_value_is_there_until_the_end_of_its_last_millisecond() {
        let at = |micros| until(5).at(Timestamp::from_micros(micros));
        assert_eq!(at(5_999), until(5));
        assert_eq!(at(6_000), Record { value: None, ..until(5) });
    }

    #[test]
    fn what_stays_is_encoded_as_before_there_were_deadlines() {
        let encoded = |record: &Record| postcard::to_stdvec(record).unwrap();
        for value in [None, Some("v")] {
            let record = Record { value: value.map(Value::trusted), ..until(5) };
            assert_eq!(encoded(&record), postcard::to_stdvec(&(record.version, value)).unwrap());
        }
        for record in [until(1), until(300), until((1 << 56) - 1)] {
            assert_eq!(postcard::from_bytes(&encoded(&record)), Ok(record));
        }
        // Nothing but deadlines: zero is none.
        let none = [&encoded(&until(1))[..2], &[2, 0, 1, b'v']].concat();
        postcard::from_bytes::<Record>(&none).unwrap_err();
    }

    proptest! {
        #![proptest_config(crate::core::proptest_config::usual())]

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
