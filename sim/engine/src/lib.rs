//! The engine of the simulation harness. Users reach it through the crate `harness`, which re-exports its documented parts.
//!
//! Four nouns explain it:
//!
//! - A *system* ([`interface`]) is the code under test: its nodes, messages, timers and journals.
//! - A *plan* ([`input`]) is the entire input of a run: a cluster, a network, requests and faults.
//! - The *world* ([`world`]) has the one event queue, and steps a node for each event.
//! - A *run* ([`run`]) takes a world through a plan, and ends in a verdict. [`explore`] makes many, and [`story`] explains one.
//!
//! The engine is generic over the system, and knows nothing of `Node` or `Sim`. So a crate that implements its own system needs
//! only this one, and starts at [`low_level`].

#![allow(missing_docs, reason = "many items are public only for the crate `harness`")]

pub mod check;
pub mod disk;
pub mod events;
pub mod explore;
pub mod input;
pub mod interface;
pub mod low_level;
pub mod platform;
pub mod record;
pub mod register;
pub mod run;
pub mod specs;
pub mod story;
pub mod util;
pub mod workload;
pub mod world;

pub use self::{
    check::{linearizability, spec::Spec, violation::Violation},
    input::fault::FaultName,
    record::history::Outcome,
    util::random::Random,
};
