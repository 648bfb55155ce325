//! The requests that the operator sends to a node.

use std::fmt;

use kv::core::ring::{Change, Joiner, Placement};

use super::reconfiguration::ReconfigurationKind;

/// An operator's request for a ring change.
#[derive(Clone, Hash)]
pub enum AdminRequest {
    /// A change of one member, or a cancellation.
    Change(Change),
    /// A join with a zone or a weight.
    PlacedJoin(Joiner, Placement),
    /// A change of zones, weights or limits.
    Reconfigure(ReconfigurationKind),
}

/// Aimed faults group steps by the first two names in this text, so it has no wrapper around a change.
impl fmt::Debug for AdminRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Change(change) => change.fmt(f),
            Self::PlacedJoin(joiner, placement) => {
                write!(f, "PlacedJoin({joiner:?}, {placement:?})")
            }
            Self::Reconfigure(kind) => kind.fmt(f),
        }
    }
}
