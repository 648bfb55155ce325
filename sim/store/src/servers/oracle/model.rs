//! The oracle's sequential map. A write whose outcome is unknown makes a key's state a set of possibilities.

use std::{collections::BTreeMap, ops::RangeInclusive};

/// A range of Unix times in milliseconds, as any node's clock may read them.
pub type Window = RangeInclusive<u64>;

/// A window in which every value is still live.
pub const BEFORE_ANY_EXPIRY: Window = 0..=0;

/// A value, and the bounds of its expiry time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub value: String,
    pub expiry: Option<Window>,
}

/// The state of a key: a value, or none.
pub type State = Option<Stored>;

/// The writes that determine what a read of one key may find.
#[derive(Debug, Default)]
struct History {
    /// The result of the last acknowledged write: `Some(None)` after a delete, and `None` before any write.
    acknowledged: Option<State>,
    indeterminate: Vec<IndeterminateWrite>,
}

/// A write that may take effect at any time.
#[derive(Debug)]
struct IndeterminateWrite {
    /// The number of the connection that sent it.
    connection: u32,
    state: State,
}

/// The possible states of the oracle's keys.
#[derive(Debug, Default)]
pub struct Model {
    /// The writes of each key.
    histories: BTreeMap<String, History>,
}

impl Model {
    /// Adds a key that has never been written.
    pub fn add(&mut self, key: &str) {
        self.histories.entry(key.into()).or_default();
    }

    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.histories.keys()
    }

    /// Applies an acknowledged write. It supersedes the earlier writes of its connection, whatever their outcome.
    pub fn write(&mut self, key: &str, state: State, connection: u32) {
        let history = self.histories.entry(key.into()).or_default();
        history.acknowledged = Some(state);
        history.indeterminate.retain(|write| write.connection != connection);
    }

    /// Applies a write whose outcome is unknown.
    pub fn maybe_write(&mut self, key: &str, state: State, connection: u32) {
        let history = self.histories.entry(key.into()).or_default();
        history.indeterminate.push(IndeterminateWrite { connection, state });
    }

    /// Returns whether a key has an acknowledged write.
    pub fn is_written(&self, key: &str) -> bool {
        self.histories.get(key).is_some_and(|history| history.acknowledged.is_some())
    }

    /// Returns whether a key has exactly one possible state, apart from expiry.
    pub fn is_certain(&self, key: &str) -> bool {
        self.histories.get(key).is_none_or(|history| history.indeterminate.is_empty())
    }

    /// Returns what a read within a window of time may find. An element is `None` if it may find no value.
    pub fn readable(&self, key: &str, now: &Window) -> Vec<Option<&Stored>> {
        let Some(history) = self.histories.get(key) else { return vec![None] };
        let indeterminate = history.indeterminate.iter().map(|write| write.state.as_ref());
        let acknowledged = history.acknowledged.as_ref().and_then(Option::as_ref);

        let mut readable = Vec::new();
        for state in indeterminate.chain([acknowledged]) {
            // If the windows overlap, the value may be live or expired.
            let expiry = state.and_then(|stored| stored.expiry.as_ref());
            let may_be_live = expiry.is_none_or(|at| now.start() <= at.end());
            let may_be_expired = expiry.is_some_and(|at| at.start() <= now.end());
            if may_be_live {
                readable.push(state);
            }
            if may_be_expired {
                readable.push(None);
            }
        }
        readable
    }

    /// Returns the bounds on how many of these keys have a value.
    pub fn count(&self, keys: &[String], now: &Window) -> RangeInclusive<i64> {
        let mut min = 0;
        let mut max = 0;
        for key in keys {
            let states = self.readable(key, now);
            if states.iter().all(Option::is_some) {
                min += 1;
            }
            if states.iter().any(Option::is_some) {
                max += 1;
            }
        }
        min..=max
    }

    /// Describes a key that a listing wrongly omits or includes. It must cover the keys that `is_covered` selects.
    pub fn misfit(
        &self,
        listed: &[&str],
        is_covered: impl Fn(&str) -> bool,
        now: &Window,
    ) -> Option<String> {
        for key in self.keys().filter(|key| is_covered(key)) {
            let exists = self.readable(key, now).iter().all(Option::is_some);
            if exists && !listed.contains(&key.as_str()) {
                return Some(format!("omitted {key:?}, which exists"));
            }
        }

        // A listing also has the keys of other clients, which the map cannot check.
        for &key in listed {
            // Expiry is ignored here, because a replica with an untrusted clock lists expired values.
            let is_absent = self.readable(key, &BEFORE_ANY_EXPIRY).iter().all(Option::is_none);
            if is_absent && self.histories.contains_key(key) {
                return Some(format!("listed {key:?}, which does not exist"));
            }
        }
        None
    }
}
