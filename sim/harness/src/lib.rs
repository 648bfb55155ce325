//! Deterministic simulation testing and model checking for distributed systems.
//!
//! Implement [`Node`] for your protocol: a state machine that takes one [`Input`] at a time, and acts only through its
//! [`Io`]. [`Sim`] then runs clusters of it under seeded faults, and checks linearizability against a sequential [`Spec`],
//! liveness, determinism and your invariants. It shrinks a failure, saves it as a regression, and draws it as an HTML
//! page. With the cargo feature `model`, `Model` explores every state of a small cluster of the same node. With `fuzz`,
//! `Sim::fuzz` lets a coverage-guided fuzzer choose the runs. With `async`, the module `service` tests async code on tokio.
//!
//! A whole system has several [`Role`]s, its own clients and administrative steps, and a [`workload`] with a check of its own.
//! [`Sim::cluster`] starts such a test. A node keeps its data in the files of [`fs`], and [`Sim::hooks`] makes std's clocks and
//! randomness follow the seed, so that libraries run as they are.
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
//! [`Sim`] is an adapter over the following traits. Implement them yourself for monitors that see every message and
//! journal entry, or a real write-ahead log on a [`disk`] with torn writes and bit rot. `examples/lock.rs`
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
mod events;
mod explore;
mod input;
mod interface;
#[cfg(feature = "model")]
mod model;
pub mod node;
mod record;
pub mod register;
pub mod run;
mod sim;
pub mod specs;
pub mod story;
mod util;
pub mod workload;
pub mod world;

#[cfg(feature = "fuzz")]
pub use self::explore::fuzz;
#[cfg(feature = "model")]
pub use self::model::Model;
#[cfg(feature = "async")]
pub use self::node::service::{self, net};
pub use self::{
    check::{linearizability, monitor, order, spec, spec::Spec, violation},
    events::{annotation, log, trace},
    explore::{aimed, breed, hunt, novelty, report, search, shard, shrink, swarm, sweep},
    input::{fault, plan, scenario},
    interface::{journal, system},
    node::{
        Failure, Input, Io, NoMessage, Node, NodeId, Nodes, RequestId, fs,
        link::{buggify, exit},
    },
    record::{history, tally},
    sim::{
        Sim,
        role::{Role, Roles},
    },
    util::{ambient::Hooks, panics, random, text},
};

/// The interface to the crate `hooks`. It may change in any release.
#[doc(hidden)]
pub mod ambient {
    pub use crate::util::ambient::{
        Escape, is_active, monotonic_clock, random_bytes, report, wall_clock,
    };
}

/// The interface to the crate `programs`. It may change in any release.
#[doc(hidden)]
pub mod guest {
    pub use crate::node::guest::*;
}

/// The report of a recorded history, for the crate `programs`. It may change in any release.
#[doc(hidden)]
pub mod recorded {
    pub use crate::story::timeline::history::{Described, html};
}

/// The simulated operator: sends administrative requests, starts more processes, and detects convergence.
pub mod operator {
    pub use crate::run::operator::{Idle, Operated, Operator};
}

/// Properties: checkers of a finished run.
pub mod property {
    pub use crate::run::property::{Judged, Property, judge};
}

/// Step invariants: checks that run after every step, and fail the run immediately.
pub mod watch {
    pub use crate::world::watch::{Scene, Watch, Watched};
}

/// The imports needed to test a register.
pub mod prelude {
    pub use crate::{
        explore::search::search,
        interface::system::Io,
        register::{self, Action, Protocol, Register},
    };
}
