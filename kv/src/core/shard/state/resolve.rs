//! Resolution of replica responses for a key, allowing for tombstones that some replicas have purged.

use crate::core::{record::Version, time::Timestamp};

/// One replica's response for a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heard {
    /// Whether the replica is in the old replica set, which on a final ring is the only set.
    pub(crate) is_old: bool,
    /// The version that the replica holds.
    pub(crate) version: Option<Version>,
    /// The replica's GC horizon. If it has no record, it may have purged a tombstone up to this timestamp.
    pub(crate) horizon: Timestamp,
}

/// Returns the index of the newest response.
///
/// An incoming replica may hold a stale value whose tombstone the old replicas have purged, so its version is ignored
/// at or below their GC horizon. No quorum write is lost that way: one of the old replicas that responded has it too.
pub(crate) fn newest(all: impl Iterator<Item = Heard> + Clone) -> Option<usize> {
    let horizon = forgotten_upto(all.clone().filter(|heard| heard.is_old)).unwrap_or_default();
    let counts =
        |heard: &Heard| heard.version.filter(|version| heard.is_old || version.timestamp > horizon);
    let versions = all.enumerate().filter_map(|(place, heard)| Some((counts(&heard)?, place)));
    versions.max().map(|(_, place)| place)
}

/// Returns the highest GC horizon among the empty responses, if it could cover a tombstone for `value`.
///
/// A replica that returned nothing may have purged a tombstone. In that case every replica had the tombstone, including
/// the one that returned the value, which must have responded earlier. So a replica that still has the value when
/// queried from now on proves that there was no such tombstone.
pub(crate) fn doubt(all: impl Iterator<Item = Heard>, value: Version) -> Option<Timestamp> {
    forgotten_upto(all).filter(|horizon| value.timestamp <= *horizon)
}

/// Returns the highest GC horizon among the responses without a record.
fn forgotten_upto(all: impl Iterator<Item = Heard>) -> Option<Timestamp> {
    all.filter(|heard| heard.version.is_none()).map(|heard| heard.horizon).max()
}
