//! Messages between topologies.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::core::{ring::Ring, types::Ballot};

/// A message between topologies.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum TopologyBody {
    /// A Paxos message about the next ring.
    Paxos(Paxos),
    /// The sender has completed its data transfers for the joint ring.
    Synced,
    /// Requests the receiver's ring, which may be newer than the sender's.
    RingRequest,
    /// The sender's ring.
    Ring(Arc<Ring>),
    /// The sender was paused, and requests confirmation that its ring is current.
    IsNewest {
        /// The requester's era (pause generation).
        era: u64,
    },
    /// Confirms that the sender knows no newer ring.
    Newest {
        /// The requester's era, echoed.
        era: u64,
    },
}

/// The messages of single-decree Paxos, by which the members agree on the next ring.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Paxos {
    /// Phase 1a: requests a promise to accept no proposal below this ballot.
    Prepare {
        /// The proposer's ballot.
        ballot: Ballot,
    },
    /// Phase 1b: the acceptor's promise.
    Promise {
        /// The promised ballot.
        ballot: Ballot,
        /// The proposal that the acceptor last accepted, if any.
        accepted: Option<(Ballot, Arc<Ring>)>,
    },
    /// Phase 2a: requests that this ring be accepted as the next one.
    Accept {
        /// The proposer's ballot.
        ballot: Ballot,
        /// The proposed ring.
        ring: Arc<Ring>,
    },
    /// Phase 2b: the acceptor has accepted the proposal.
    Accepted {
        /// The accepted ballot.
        ballot: Ballot,
    },
    /// The acceptor has promised a higher ballot.
    Refused {
        /// The rejected ballot.
        ballot: Ballot,
        /// The ballot that the acceptor has promised.
        promised: Ballot,
    },
}

impl TopologyBody {
    /// Returns a short name for logs and tables.
    pub fn name(&self) -> &'static str {
        match self {
            TopologyBody::Paxos(paxos) => paxos.into(),
            body => body.into(),
        }
    }

    /// Returns whether the message can carry a ring.
    pub fn has_ring(&self) -> bool {
        match self {
            TopologyBody::Ring(_)
            | TopologyBody::Paxos(Paxos::Promise { .. } | Paxos::Accept { .. }) => true,
            TopologyBody::Paxos(
                Paxos::Prepare { .. } | Paxos::Accepted { .. } | Paxos::Refused { .. },
            )
            | TopologyBody::Synced
            | TopologyBody::RingRequest
            | TopologyBody::IsNewest { .. }
            | TopologyBody::Newest { .. } => false,
        }
    }
}

impl Paxos {
    /// Returns the ballot that the message concerns.
    pub fn ballot(&self) -> Ballot {
        match self {
            Paxos::Prepare { ballot }
            | Paxos::Promise { ballot, .. }
            | Paxos::Accept { ballot, .. }
            | Paxos::Accepted { ballot }
            | Paxos::Refused { ballot, .. } => *ballot,
        }
    }
}

impl From<Paxos> for TopologyBody {
    fn from(paxos: Paxos) -> Self {
        TopologyBody::Paxos(paxos)
    }
}

/// Formats a one-line summary.
impl fmt::Display for TopologyBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        match self {
            TopologyBody::Paxos(paxos) => paxos.fmt_details(f),
            TopologyBody::RingRequest | TopologyBody::Synced => Ok(()),
            TopologyBody::IsNewest { era } | TopologyBody::Newest { era } => {
                write!(f, " era {era}")
            }
            TopologyBody::Ring(ring) => write!(f, " {}", ring.epoch()),
        }
    }
}

impl Paxos {
    fn fmt_details(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, " {}", self.ballot())?;
        match self {
            Paxos::Prepare { .. } | Paxos::Accepted { .. } => Ok(()),
            Paxos::Promise { accepted: Some((accepted, _)), .. } => {
                write!(f, ", accepted {accepted}")
            }
            Paxos::Promise { accepted: None, .. } => Ok(()),
            Paxos::Accept { ring, .. } => write!(f, " {}", ring.epoch()),
            Paxos::Refused { promised, .. } => write!(f, ", promised {promised}"),
        }
    }
}
