//! Resolution of replica responses for a key, allowing for tombstones that some replicas have purged.

use crate::core::{record::Version, time::Timestamp};

/// One replica's response for a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaResponse {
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
pub(crate) fn newest(responses: impl Iterator<Item = ReplicaResponse> + Clone) -> Option<usize> {
    let horizon =
        max_empty_horizon(responses.clone().filter(|response| response.is_old)).unwrap_or_default();
    let valid_version = |response: &ReplicaResponse| {
        response.version.filter(|version| response.is_old || version.timestamp > horizon)
    };

    let versions = responses
        .enumerate()
        .filter_map(|(index, response)| Some((valid_version(&response)?, index)));
    versions.max().map(|(_, index)| index)
}

/// Returns the highest GC horizon among the empty responses, if it could cover a tombstone for `value`.
///
/// A replica that returned nothing may have purged a tombstone. In that case every replica had the tombstone, including
/// the one that returned the value, which must have responded earlier. So a replica that still has the value when
/// queried from now on proves that there was no such tombstone.
pub(crate) fn suspect_horizon(
    responses: impl Iterator<Item = ReplicaResponse>,
    value: Version,
) -> Option<Timestamp> {
    max_empty_horizon(responses).filter(|horizon| value.timestamp <= *horizon)
}

/// Returns the highest GC horizon among the responses without a record.
fn max_empty_horizon(responses: impl Iterator<Item = ReplicaResponse>) -> Option<Timestamp> {
    responses.filter(|response| response.version.is_none()).map(|response| response.horizon).max()
}
