//! Deterministic simulation testing for distributed systems: seeded fault injection, checkers, failure traces and
//! replay.
//!
//! One event queue drives an entire cluster on a single thread. A seed determines which messages are lost, duplicated
//! or reordered, which nodes crash or pause, how their clocks are skewed, and what clients request, so a failing run
//! can be replayed byte for byte. The harness runs your real code: each node is a state machine that takes one input at
//! a time, and acts only through its [`system::Io`].
//!
//! # Traits to implement
//!
//! - [`system::System`]: the system under test, with its nodes, messages, timers, journal entries and client requests.
//! - [`watch::Watch`]: invariants, checked after every step.
//! - [`operator::Operator`]: performs administrative operations, starts more nodes, and decides when the cluster has
//!   converged.
//! - [`property::Property`]: checkers of a finished run, which take plain values.
//! - [`story::narrator::Narrator`]: formats the system's values in a *story*, the readable trace of a run.
//! - [`journal::OwnJournal`]: optional; the system's real write-ahead log, run on a simulated disk.
//!
//! The harness provides the rest: [`fault`]s, the simulated [`world`] with its network, clocks and disks, a byte-level
//! [`disk`] with torn writes and bit rot, the phases of a [`run`], its [`history`] and event [`log`], [`scenario`]s and
//! their file format, scripted schedules, a [`sweep`] over many seeds, and the counters of a [`tally`], whose coverage
//! assertions fail a sweep that never exercised some event.
//!
//! # Example
//!
//! A majority-replicated register with a bug. `cargo run -p harness --example register` finds the bug:
//!
//! ```no_run
#![doc = include_str!("../examples/register.rs")]
//! ```
//!
//! `examples/lock.rs` implements [`system::System`] directly, with stateful clients, a journal and a custom property.
//!
//! # Phases
//!
//! A run first applies a load under faults. Then all faults heal: messages are delivered again, although links keep their base latency. The cluster must converge within the scenario's time limit, as judged by the operator, and then every node must serve requests. A violation is reported with the seed, a story, and the command that replays it.

mod check;
pub mod disk;
mod explore;
pub mod fault;
pub mod journal;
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
pub use self::record::{annotation, history, log, tally, trace};
pub use self::util::{panics, random, text};

/// The imports needed to test a register.
pub mod prelude {
    pub use crate::{
        explore::search::search,
        register::{self, Action, Protocol, Register},
        system::Io,
    };
}
