//! Building blocks for monitors, which check a protocol's rules in the step that breaks them.
//!
//! A broken rule often harms a client only after a second rare event, so a monitor needs far fewer seeds than a check of
//! the history. Keep these types outside the nodes, where a crash does not erase them.
//!
//! ```
//! use harness::low_level::monitor::{Agreement, Journaled, Monotonic};
//!
//! // A node's term never goes back, not even across a restart.
//! let mut terms = Monotonic::default();
//! assert_eq!(terms.observe("n1", 5), Ok(()));
//! assert_eq!(terms.observe("n1", 4), Err(&5));
//!
//! // A term has one leader.
//! let mut leaders = Agreement::default();
//! assert_eq!(leaders.observe(5, "n1"), Ok(()));
//! assert_eq!(leaders.observe(5, "n2"), Err(&"n1"));
//!
//! // A vote is durable before it is sent. This one is the journal's seventh entry.
//! let mut votes = Journaled::default();
//! votes.append("term 5", 7, Some("n1"));
//! assert!(!votes.durable(&"term 5", 6).any(|vote| *vote == Some("n1")));
//! assert!(votes.durable(&"term 5", 7).any(|vote| *vote == Some("n1")));
//! ```

use std::collections::{BTreeMap, btree_map::Entry};

use derive_where::derive_where;

/// Checks that the value of each key never decreases.
#[derive(Clone, Debug)]
#[derive_where(Default)]
pub struct Monotonic<K, V>(BTreeMap<K, V>);

impl<K: Ord, V: Ord> Monotonic<K, V> {
    /// Records a key's current value.
    ///
    /// # Errors
    ///
    /// Returns the earlier value, if it is higher.
    pub fn observe(&mut self, key: K, value: V) -> Result<(), &V> {
        match self.0.entry(key) {
            Entry::Occupied(earlier) if *earlier.get() > value => return Err(earlier.into_mut()),
            entry => entry.insert_entry(value),
        };
        Ok(())
    }
}

/// Checks that each key has one value, whoever reports it and whenever.
#[derive(Clone, Debug)]
#[derive_where(Default)]
pub struct Agreement<K, V>(BTreeMap<K, V>);

impl<K: Ord, V: PartialEq> Agreement<K, V> {
    /// Records a key's value.
    ///
    /// # Errors
    ///
    /// Returns the first value, if it differs.
    pub fn observe(&mut self, key: K, value: V) -> Result<(), &V> {
        match self.0.entry(key) {
            Entry::Occupied(first) if *first.get() != value => return Err(first.into_mut()),
            entry => entry.or_insert(value),
        };
        Ok(())
    }

    /// Returns a key's value, if one was observed.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.get(key)
    }
}

/// The values that a node has journaled for each key, to check that it reports only durable ones. Each key starts with the
/// default value, at position 0, so the position of an entry is its index plus one.
/// After a crash, rebuild it from the entries that survived.
#[derive(Clone, Debug)]
#[derive_where(Default; V)]
pub struct Journaled<K, V> {
    initial: [(u64, V); 1],
    histories: BTreeMap<K, Vec<(u64, V)>>,
}

impl<K: Ord, V: Clone + PartialEq> Journaled<K, V> {
    /// Records that the entry at a position sets a key's value. Positions must not decrease. An entry that repeats the
    /// latest value, as compaction writes it, changes nothing.
    pub fn append(&mut self, key: K, position: u64, value: V) {
        if *self.latest(&key) != value {
            self.histories
                .entry(key)
                .or_insert_with(|| self.initial.to_vec())
                .push((position, value));
        }
    }

    /// Returns a key's latest value, durable or not.
    pub fn latest(&self, key: &K) -> &V {
        self.at(key, u64::MAX)
    }

    /// Returns a key's value as of a position.
    pub fn at(&self, key: &K, position: u64) -> &V {
        let (_, value) = &self.since(key, position)[0];
        value
    }

    /// Iterates over a key's values up to and including a durable position, the newest first.
    pub fn durable(&self, key: &K, upto: u64) -> impl Iterator<Item = &V> + use<'_, K, V> {
        self.durable_since(key, 0, upto)
    }

    /// Like [`Journaled::durable`], without the values that were already replaced at the position `from`. The answer to a
    /// request that arrived then must report one of these.
    pub fn durable_since(
        &self,
        key: &K,
        from: u64,
        upto: u64,
    ) -> impl Iterator<Item = &V> + use<'_, K, V> {
        self.since(key, from)
            .iter()
            .rev()
            .filter(move |(at, _)| *at <= upto)
            .map(|(_, value)| value)
    }

    /// Iterates over the keys that have had a value other than the default.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.histories.keys()
    }

    /// Returns a key's history from the value that it had at `position` on. The initial value makes it non-empty.
    fn since(&self, key: &K, position: u64) -> &[(u64, V)] {
        let history = self.histories.get(key).map_or(&self.initial[..], Vec::as_slice);
        &history[history.partition_point(|(at, _)| *at <= position) - 1..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_may_report_only_values_between_its_request_and_the_fsync() {
        let mut journaled = Journaled::default();
        for (position, value) in [(2, 10), (4, 20), (5, 20), (6, 30)] {
            journaled.append((), position, value);
        }

        let allowed =
            |from, upto| Vec::from_iter(journaled.durable_since(&(), from, upto).copied());
        assert_eq!(allowed(1, 4), [20, 10, 0]);
        assert_eq!(allowed(5, 4), [20]);
        assert_eq!(allowed(6, 5), [0; 0]);
    }
}
