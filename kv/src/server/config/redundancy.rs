//! The replication factor that seems to tolerate a failure, and does not.

use crate::core::quorum::Level;

/// The warning for [`needs_both_replicas`].
pub(crate) const NEEDS_BOTH_REPLICAS: &str = "R = 2 with quorums survives no failure: a majority of two replicas is both, so \
     one member that is down makes its keys unavailable; form the cluster with --replication 3, or accept stale reads with \
     --default-read one and --default-write one";

/// Returns whether keys have two replicas, and reads or writes at these default levels wait for both.
pub(crate) fn needs_both_replicas(replication: usize, levels: [Level; 2]) -> bool {
    replication == 2 && levels.iter().any(|level| level.count_of(replication) == replication)
}
