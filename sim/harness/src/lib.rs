//! Deterministic simulation testing and model checking for distributed systems.
//!
//! Implement [`Node`] for your protocol: a state machine that takes one [`Input`] at a time, and acts only through its
//! [`Io`]. [`Sim`] then runs clusters of it under seeded faults, and checks linearizability against a sequential [`Spec`],
//! liveness, determinism and your invariants. It shrinks a failure, saves it as a regression, and draws it as an HTML
//! page. With the cargo feature `model`, `Model` explores every state of a small cluster of the same node.
//!
//! # Example
//!
//! A majority-replicated register with a bug, which `cargo run -p harness --example register` finds. In a test, call
//! [`Sim::check`] instead of [`Sim::main`].
//!
//! ```no_run
#![doc = include_str!("../examples/register.rs")]
//! ```
//!
//! # The lower level
//!
//! [`Sim`] is an adapter over the following traits. Implement them yourself for membership changes, stateful clients,
//! other consistency models, or a real write-ahead log on a [`disk`] with torn writes and bit rot. `examples/lock.rs`
//! does, and runs with [`search`](search::search).
//!
//! - [`system::System`]: the nodes, messages, timers, journal entries and client requests.
//! - [`watch::Watch`]: invariants, checked after every step.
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

#[macro_use]
mod aliases;

mod check;
pub mod disk;
mod explore;
pub mod fault;
pub mod journal;
pub mod node;
pub mod operator;
mod record;
pub mod register;
pub mod run;
pub mod scenario;
pub mod specs;
pub mod story;
pub mod system;
mod util;
pub mod world;

pub use self::check::{linearizability, order, property, spec, violation, watch};
pub use self::explore::{breed, hunt, novelty, report, search, shard, shrink, swarm, sweep};
#[cfg(feature = "model")]
pub use self::node::Model;
pub use self::record::{annotation, history, log, tally, trace};
pub use self::util::{panics, random, text};
pub use self::{
    check::spec::Spec,
    node::{Failure, Input, Io, Node, NodeId, RequestId, Sim},
};

/// The imports needed to test a register.
pub mod prelude {
    pub use crate::{
        explore::search::search,
        register::{self, Action, Protocol, Register},
        system::Io,
    };
}
