//! The denial log: the latest failed logins and denied commands, for ACL LOG, and their totals, for INFO.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use crate::node::sync::ordered::OrderedMutex;

/// Maximum number of entries, as in Redis.
const MAX_DENIALS: usize = 128;
/// A denial that repeats within this time increments its entry.
const GROUPING_WINDOW: Duration = Duration::from_secs(60);

/// The check that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Reason {
    Auth,
    Command,
    Key,
}

/// Where the denied command was issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Origin {
    TopLevel,
    Multi,
    Lua,
}

/// An entry of the log.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The number of equal denials that the entry stands for.
    pub count: usize,
    pub reason: Reason,
    pub origin: Origin,
    /// The command or the key.
    pub object: String,
    pub user: String,
    /// The time and the CLIENT LIST line of the latest denial.
    pub at: Instant,
    pub client: String,
}

/// The denials of a process.
#[derive(Default)]
pub struct DenialLog(OrderedMutex<Denials>);

#[derive(Default)]
struct Denials {
    /// Newest first.
    entries: VecDeque<Entry>,
    /// The number of denials ever recorded, indexed by [`Reason`].
    totals: [u64; 3],
}

impl DenialLog {
    /// Records a denial at the top level.
    pub fn record(&self, reason: Reason, object: String, user: String, client: String) {
        self.record_from(Origin::TopLevel, reason, object, user, client);
    }

    /// Records a denial. The arguments are the fields of its [`Entry`].
    pub fn record_from(
        &self,
        origin: Origin,
        reason: Reason,
        object: String,
        user: String,
        client: String,
    ) {
        let Denials { entries, totals } = &mut *self.0.lock();
        totals[reason as usize] += 1;

        // A repeated denial replaces its earlier entry, and so moves to the front.
        let at = Instant::now();
        let is_same = |entry: &Entry| {
            entry.reason == reason
                && entry.object == object
                && entry.user == user
                && entry.origin == origin
                && at - entry.at < GROUPING_WINDOW
        };
        let earlier = match entries.iter().position(is_same) {
            Some(index) => entries.remove(index),
            None => None,
        };
        let count = 1 + earlier.map_or(0, |entry| entry.count);

        // A full log drops its oldest entry for the new one.
        entries.truncate(knob!(MAX_DENIALS) - 1);
        entries.push_front(Entry { count, reason, origin, object, user, at, client });
        assert_bound!(MAX_DENIALS, entries.len(), knob!(MAX_DENIALS));
    }

    /// Returns at most `count` entries, newest first.
    pub fn latest(&self, count: usize) -> Vec<Entry> {
        self.0.lock().entries.iter().take(count).cloned().collect()
    }

    /// Removes the entries, and keeps the totals.
    pub fn clear(&self) {
        self.0.lock().entries.clear();
    }

    /// Returns the number of denials for a reason since the process started.
    pub fn total(&self, reason: Reason) -> u64 {
        self.0.lock().totals[reason as usize]
    }
}
