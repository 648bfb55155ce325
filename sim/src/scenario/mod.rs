//! Scenarios of the store: the cluster, the client operations and the ring changes.
//!
//! [`Tuning`] holds the settings beyond a node's configuration, and a [`Drill`] is a final fault on full servers.

pub(crate) mod capacity;
pub(crate) mod clock_error;
mod cluster;
#[doc(hidden)]
pub mod conditional;
pub(crate) mod edge_cases;
pub mod file;
pub(crate) mod healthy;
pub(crate) mod knobs;
pub(crate) mod reconfiguration;
pub(crate) mod runbook;
mod tuning;

use harness::low_level::scenario::{self, ScheduledAdminOperation};
use kv::core::quorum::Level;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

#[cfg_attr(not(madsim), expect(unused_imports, reason = "full servers need madsim"))]
pub(crate) use self::tuning::{FullMemory, Ignored, MovedAddress, Upgrade};
pub use self::{
    cluster::{Cluster, Drill, World},
    tuning::{Scheduling, ServerSpec, Storage, Tuning},
};

/// The complete input of a run, as generators draw it and files store it.
pub type Scenario = scenario::Scenario<Cluster, Action, ChangeKind>;
/// A scenario, with the gray failures and aimed faults that the node simulation can add to it.
pub type Plan = harness::low_level::plan::Plan<Cluster, Action, ChangeKind>;
/// A scheduled client operation.
pub type Operation = scenario::Operation<Action>;
/// A scheduled ring change.
pub type ChangeAsked = ScheduledAdminOperation<ChangeKind>;

/// A ring change in a scenario. Members are identified by id; joiners get the next free ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::EnumDiscriminants)]
#[strum_discriminants(name(ChangeName), derive(VariantArray), doc = "The kinds of changes.")]
pub enum ChangeKind {
    /// A new process joins.
    Join,
    /// A member leaves.
    Leave(u32),
    /// A member fails permanently and is evicted.
    Kill(u32),
    /// A member loses its disk and rejoins as a new member at the same address.
    Replace(u32),
    /// The next joiner fails permanently while it pulls its slots, and is evicted.
    KillJoiner,
    /// A live member is evicted.
    Accuse(u32),
    /// The change in progress is cancelled.
    Cancel,
    /// A member advertises a client address.
    Client(u32),
}

impl scenario::AdminOperation for ChangeKind {
    fn node(&self) -> Option<u32> {
        match self {
            Self::Leave(node)
            | Self::Kill(node)
            | Self::Replace(node)
            | Self::Accuse(node)
            | Self::Client(node) => Some(*node),
            Self::Join | Self::KillJoiner | Self::Cancel => None,
        }
    }
}

/// A client operation. The first field is the key, and the second string of a put is the value.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Stores a value. Values are unique per key, so that a read identifies its write.
    Put(String, String, Level),
    /// Stores a value with a TTL in milliseconds.
    PutFor(String, String, u64, Level),
    /// Deletes a key.
    Delete(String, Level),
    /// Reads a key.
    Get(String, Level),
    /// Scans the key's slot, starting at the key's position.
    List(String),
}

/// Joins an operation's name and level at compile time. Every operation is counted under this name, so it must not
/// allocate.
macro_rules! at_level {
    ($what:literal, $level:expr) => {
        match $level {
            Level::One => concat!($what, " one"),
            Level::Session => concat!($what, " session"),
            Level::Quorum => concat!($what, " quorum"),
            Level::All => concat!($what, " all"),
            Level::Linearizable => concat!($what, " linearizable"),
        }
    };
}

impl scenario::Action for Action {
    fn key(&self) -> &str {
        self.key()
    }

    fn name(&self) -> &'static str {
        match self {
            _ if self.is_conditional() => "conditional",
            Action::Put(..) | Action::PutFor(..) => at_level!("put", self.level()),
            Action::Delete(..) => at_level!("delete", self.level()),
            Action::Get(..) => at_level!("get", self.level()),
            Action::List(_) => at_level!("list", self.level()),
        }
    }

    /// Returns the value that identifies a put. Other actions have none.
    fn unique(&self) -> Option<&str> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(value),
            Action::Delete(..) | Action::Get(..) | Action::List(_) => None,
        }
    }
}

impl Action {
    /// Returns the key.
    pub fn key(&self) -> &str {
        match self {
            Action::Put(key, ..)
            | Action::PutFor(key, ..)
            | Action::Delete(key, _)
            | Action::Get(key, _)
            | Action::List(key) => key,
        }
    }

    /// Returns whether the action is on a key of conditional commands.
    pub(crate) fn is_conditional(&self) -> bool {
        conditional::is_conditional_key(self.key())
    }

    /// Returns the key mutably.
    pub fn key_mut(&mut self) -> &mut String {
        match self {
            Action::Put(key, ..)
            | Action::PutFor(key, ..)
            | Action::Delete(key, _)
            | Action::Get(key, _)
            | Action::List(key) => key,
        }
    }

    /// Returns the consistency level.
    pub fn level(&self) -> Level {
        match self {
            Action::Put(_, _, level)
            | Action::PutFor(.., level)
            | Action::Delete(_, level)
            | Action::Get(_, level) => *level,
            Action::List(_) => Level::Quorum,
        }
    }

    /// Sets the consistency level. Scans always use QUORUM.
    pub fn set_level(&mut self, to: Level) {
        match self {
            Action::Put(_, _, level)
            | Action::PutFor(.., level)
            | Action::Delete(_, level)
            | Action::Get(_, level) => *level = to,
            Action::List(_) => {}
        }
    }

    /// Returns whether the action is a write.
    pub fn is_write(&self) -> bool {
        match self {
            Action::Put(..) | Action::PutFor(..) | Action::Delete(..) => true,
            Action::Get(..) | Action::List(_) => false,
        }
    }

    /// Returns the value written: `Some(None)` for a delete, and `None` for a read or scan.
    pub fn written(&self) -> Option<Option<&str>> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(Some(value)),
            Action::Delete(..) => Some(None),
            Action::Get(..) | Action::List(_) => None,
        }
    }

    /// Returns the written value mutably.
    pub fn value_mut(&mut self) -> Option<&mut String> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(value),
            Action::Delete(..) | Action::Get(..) | Action::List(_) => None,
        }
    }
}
