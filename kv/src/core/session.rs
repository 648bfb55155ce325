//! Session guarantees. Tracks the versions that a connection has written or read, so that a SESSION read never returns
//! an older one.
//!
//! Source: Terry et al., "Session Guarantees for Weakly Consistent Replicated Data" (1994): read your writes, and
//! monotonic reads.

use std::collections::BTreeMap;

use super::{
    env::Request,
    quorum::Level,
    record::Version,
    types::{Epoch, Key},
};

/// The newest version that a connection has seen of each key, for a bounded number of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SeenVersions {
    max_keys: usize,
    versions: BTreeMap<Key, Version>,
    /// The oldest epoch at which a key went untracked because the map was full.
    overflow_epoch: Option<Epoch>,
}

impl SeenVersions {
    /// Creates an empty session that tracks at most `max_keys` keys.
    pub fn new(max_keys: usize) -> Self {
        Self { max_keys, versions: BTreeMap::new(), overflow_epoch: None }
    }

    /// Records the version that a successful write or read returned. `epoch` is the coordinator's epoch when it
    /// received the request.
    pub fn saw(&mut self, key: &Key, version: Version, epoch: Epoch) {
        let has_capacity = self.versions.len() < self.max_keys;
        if let Some(newest) = self.versions.get_mut(key) {
            *newest = version.max(*newest);
        } else if has_capacity {
            self.versions.insert(key.clone(), version);
        } else {
            self.overflow_epoch = Some(self.overflow_epoch.map_or(epoch, |at| at.min(epoch)));
        }
        assert_bound!(MAX_TRACKED_KEYS, self.versions.len(), self.max_keys);
    }

    /// Builds a SESSION read. After an overflow, untracked keys are read at ALL: some replica then has the version that
    /// the connection saw, provided that the session [covers](Self::covers) the key.
    pub fn read(&self, key: Key) -> Request {
        let at_least = self.versions.get(&key).copied();
        let is_unknown = at_least.is_none() && self.has_overflowed();
        let level = if is_unknown { Level::All } else { Level::Session };
        Request::Get { key, level, at_least }
    }

    /// Returns whether a read of `key` is certain to be no older than the version that the connection saw. `epoch` is
    /// the coordinator's epoch after the reply. If the ring has changed, an untracked version may exist only on former
    /// replicas.
    pub fn covers(&self, key: &Key, epoch: Epoch) -> bool {
        self.versions.contains_key(key) || self.overflow_epoch.is_none_or(|at| at == epoch)
    }

    /// Returns whether any key went untracked because the map was full.
    pub fn has_overflowed(&self) -> bool {
        self.overflow_epoch.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{time::Timestamp, types::NodeId};

    fn version(time: u64) -> Version {
        Version { timestamp: Timestamp(time), node: NodeId(1) }
    }

    fn read(seen: &SeenVersions, key: &str) -> (Level, Option<Version>) {
        match seen.read(Key::trusted(key)) {
            Request::Get { level, at_least, .. } => (level, at_least),
            Request::Put { .. } | Request::Restore { .. } => unreachable!("expected a get"),
        }
    }

    #[test]
    fn session_tracks_newest_version_of_each_key() {
        let mut seen = SeenVersions::new(2);
        seen.saw(&Key::trusted("a"), version(2), Epoch(1));
        seen.saw(&Key::trusted("a"), version(1), Epoch(1));
        assert_eq!(read(&seen, "a"), (Level::Session, Some(version(2))));
        assert_eq!(read(&seen, "b"), (Level::Session, None));
    }

    #[test]
    fn overflowed_session_reads_only_untracked_keys_at_all() {
        let mut seen = SeenVersions::new(1);
        seen.saw(&Key::trusted("a"), version(1), Epoch(1));
        assert!(!seen.has_overflowed());
        seen.saw(&Key::trusted("b"), version(2), Epoch(1));
        assert!(seen.has_overflowed());
        seen.saw(&Key::trusted("a"), version(3), Epoch(1));
        assert_eq!(read(&seen, "a"), (Level::Session, Some(version(3))));
        assert_eq!(read(&seen, "b"), (Level::All, None));
        assert_eq!(read(&seen, "c"), (Level::All, None));
    }

    #[test]
    fn untracked_keys_are_covered_only_at_overflow_epoch() {
        let a = Key::trusted("a");
        let b = Key::trusted("b");
        let mut seen = SeenVersions::new(1);
        assert!(seen.covers(&b, Epoch(7)), "no overflow yet");
        seen.saw(&a, version(1), Epoch(1));
        seen.saw(&b, version(2), Epoch(3));
        assert!(seen.covers(&b, Epoch(3)));
        assert!(!seen.covers(&b, Epoch(4)));
        assert!(seen.covers(&a, Epoch(4)), "the key is tracked");
        seen.saw(&b, version(3), Epoch(2));
        assert!(!seen.covers(&b, Epoch(3)), "a key went untracked on an older ring");
    }
}
