//! Scenarios of the store: the cluster, the client operations and the ring changes.
//!
//! [`Tuning`] holds the settings beyond a node's configuration, and a [`Drill`] is a final fault on full servers.

mod action;
mod admin_request;
pub(crate) mod capacity;
pub(crate) mod clock_error;
mod cluster;
pub mod conditional;
pub(crate) mod edge_cases;
pub mod file;
pub(crate) mod healthy;
pub(crate) mod knobs;
pub(crate) mod reconfiguration;
pub(crate) mod runbook;
mod stored_action;
mod tuning;

use serde::{Deserialize, Serialize};
use sim_engine::low_level::scenario::{self, ScheduledAdminOperation};
use strum::VariantArray;

#[cfg_attr(not(madsim), expect(unused_imports, reason = "full servers need madsim"))]
pub(crate) use self::tuning::{FullMemory, Ignored, MovedAddress, Upgrade};
pub use self::{
    action::Action,
    admin_request::AdminRequest,
    cluster::{Cluster, Drill, World},
    tuning::{Scheduling, ServerSpec, Storage, Tuning},
};

/// The complete input of a run, as generators draw it and files store it.
pub type Scenario = scenario::Scenario<Cluster, Action, ChangeKind>;
/// A scenario, with the gray failures and aimed faults that the node simulation can add to it.
pub type Plan = sim_engine::low_level::plan::Plan<Cluster, Action, ChangeKind>;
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
