//! Fatal errors that a supervisor can act on.

use crate::core::{ring::ChangeError, types::NodeId};

/// A reason for [`serve`](crate::server::serve) to fail that calls for a specific action.
///
/// Recover it from the returned error with [`anyhow::Error::downcast_ref`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FatalError {
    /// The cluster cancelled this process's join. Starting it again retries the join.
    #[error("{}", ChangeError::GivenUp)]
    JoinCancelled,
    /// The data directory belongs to a member that has left. Do not restart it on this directory.
    #[error(
        "the journal belongs to {0}, which has left its cluster and handed over its records. To join as a new member, \
         use an empty directory (--data) and --join"
    )]
    LeftCluster(NodeId),
    /// The peers know another process under the id in the data directory, and the directory holds records.
    #[error(
        "peers know another process as {0}: this data directory belongs to an earlier cluster at the same addresses, or \
         {0} has since restarted without it. Its records were kept. Use the right directory (--data), or an empty one to \
         join as a new member"
    )]
    IdTaken(NodeId),
}
