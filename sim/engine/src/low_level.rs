//! The engine below `Sim`. Most tests need none of it.
//!
//! Implement these traits yourself for monitors that see every message and journal entry, or for a real write-ahead log on a
//! [`disk`] with torn writes and corruption. `examples/lock.rs` does, and runs with [`search`](search::search).
//!
//! - [`system::System`]: the nodes, messages, timers, journal entries and client requests.
//! - [`invariant::Invariant`]: invariants, checked after every step.
//! - [`operator::Operator`]: performs administrative operations, starts more nodes, and decides when the cluster has
//!   converged.
//! - [`property::Property`]: checkers of a finished run, which take plain values.
//! - [`story::narrator::Narrator`]: formats the system's values in a *story*, the readable trace of a run.
//! - [`journal::OwnJournal`]: optional; the system's real write-ahead log.
//!
//! # Phases
//!
//! One event queue drives an entire cluster on a single thread, so a [`scenario`] determines a [`run`] byte for byte. A run
//! first applies a load under [`fault`]s. Then all faults heal: messages are delivered again, although links keep their
//! base latency. The cluster must converge within the scenario's time limit, and then serve the final requests.

#[cfg(feature = "fuzz")]
#[doc(inline)]
pub use crate::explore::fuzz;
#[doc(inline)]
pub use crate::{
    check::{monitor, order},
    disk,
    events::{annotation, log, trace},
    explore::{aimed, novelty, report, search, shard, shrink, swarm, sweep},
    input::{fault, plan, scenario},
    interface::{journal, system},
    record::{history, tally},
    register, run, story,
    util::{directory::ignore_pages, panics, sort, text},
    world,
};

/// The simulated operator: sends administrative requests, starts more processes, and detects convergence.
pub mod operator {
    pub use crate::run::operator::{HasOperator, Idle, Operator};
}

/// Properties: checkers of a finished run.
pub mod property {
    pub use crate::run::property::{HasProperties, Property, check_properties};
}

/// Step invariants: checks that run after every step, and fail the run immediately.
pub mod invariant {
    pub use crate::world::invariant::{HasInvariants, Invariant, StepContext};
}
