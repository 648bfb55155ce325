//! Members, the limits of a ring, and the errors for exceeding them.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::zones::placement::Side;
use crate::core::types::{Epoch, Limits, NodeId, Slot};

/// The maximum number of members in a ring, including joining and leaving ones.
pub const MAX_MEMBERS: usize = 200;
/// The maximum number of tokens per member. The allocator never assigns this many.
pub(super) const MAX_TOKENS: usize = 64;
/// The same, in a ring that may have weights.
pub(super) const MAX_WEIGHTED_TOKENS: usize = 256;
/// The number of cancelled joins that a ring remembers, to reject joiners that keep retrying. The oldest is dropped
/// first.
pub(super) const MAX_CANCELLED_JOINS: usize = 64;
/// The highest valid epoch.
pub(super) const MAX_EPOCH: Epoch = Epoch(1 << 62);

/// The state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MemberState {
    /// In the new replica sets only, and pulling its slots.
    Joining,
    /// In both the old and the new replica sets.
    Active,
    /// In the old replica sets only, and handing over its slots.
    Leaving,
    /// In the old replica sets only. The member is permanently down, and no step waits for it.
    Evicted,
}

impl MemberState {
    /// Returns whether a member in this state is in the old replica sets.
    pub fn is_old(self) -> bool {
        self != Self::Joining
    }

    /// Returns whether a member in this state is in the new replica sets.
    pub fn is_new(self) -> bool {
        matches!(self, Self::Joining | Self::Active)
    }

    pub(super) fn is_on(self, side: Side) -> bool {
        match side {
            Side::Old => self.is_old(),
            Side::New => self.is_new(),
        }
    }
}

/// A member of a ring.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The peer address.
    pub address: String,
    /// The client address, or empty if the member has not announced one yet.
    pub client: String,
    /// The instance id, which distinguishes this process from any other that joined from the same address.
    pub instance: u64,
    /// The membership state.
    pub state: MemberState,
    /// The member's tokens (virtual nodes), in ascending order.
    pub tokens: Vec<Slot>,
}

/// The id of a cluster. It is derived at bootstrap and never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The reason that a ring is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RingError {
    /// The old or the new set of members is empty.
    #[error("a ring needs at least one member that is not joining and one that is not leaving")]
    NoMembers,
    /// There are more members than [`MAX_MEMBERS`], or than slots.
    #[error("too many members ({given}): a ring of {size} slots allows at most {limit}")]
    TooManyMembers {
        /// The number of members.
        given: usize,
        /// The maximum number of members.
        limit: usize,
        /// The number of slots.
        size: u16,
    },
    /// The replication factor is not between 1 and [`MAX_MEMBERS`].
    #[error("replication factor {replication} is not between 1 and {MAX_MEMBERS}")]
    Replication {
        /// The replication factor.
        replication: usize,
        /// The number of members.
        members: usize,
    },
    /// A member has no tokens, a duplicate token or a token out of range.
    #[error("the tokens of member {0} are missing, out of range or duplicated")]
    Tokens(NodeId),
    /// A member has too many tokens.
    #[error(
        "member {0} has more than {MAX_TOKENS} tokens, or {MAX_WEIGHTED_TOKENS} in a ring with weights"
    )]
    TooManyTokens(NodeId),
    /// The epoch is higher than any real cluster reaches.
    #[error("epoch {} exceeds the maximum of {}", .0.0, MAX_EPOCH.0)]
    Epoch(Epoch),
    /// The list of cancelled joins is too long.
    #[error("the ring lists more than {MAX_CANCELLED_JOINS} cancelled joins")]
    GivenUp,
    /// A member has an id that the ring has not yet assigned, or can never assign.
    #[error("the member id {0} is out of range, or the ring has not yet assigned it")]
    Id(NodeId),
    /// There are fewer free slots than joining members.
    #[error("cannot add {joining} members: only {free} of {size} slots are free for tokens")]
    Full {
        /// The number of slots.
        size: u16,
        /// The number of slots without a token.
        free: usize,
        /// The number of joining members.
        joining: usize,
    },
    /// Two members have the same address.
    #[error("duplicate member address {0:?}")]
    Address(String),
    /// The key or value limit exceeds the hard limit.
    #[error("the key and value limits may be at most {} and {}, not {} and {}", Limits::MAX.key, Limits::MAX.value, .0.key, .0.value)]
    Limits(Limits),
}
