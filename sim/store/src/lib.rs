//! Orrery's deterministic simulation: the store as a system of the [`harness`].
//!
//! A [`scenario::Scenario`] determines an entire run: the cluster, the clients' operations, the faults and the network.
//! [`generate`] derives one from a seed, [`runner`] runs it on `kv`'s own nodes, and `invariants` and [`properties`]
//! check it.
//!
//! `cargo sim` builds with `--cfg madsim`, which replaces the process's clocks and random numbers. Without that flag the
//! node simulation ignores knobs and probes, and the full-server simulation ([`servers`]) is unavailable.

pub mod adapter;
pub mod checklist;
pub mod commands;
pub mod coverage;
mod exemptions;
pub mod generate;
mod invariants;
pub mod judge;
pub mod operator;
pub mod properties;
mod reference;
pub mod runner;
pub mod scenario;
#[cfg_attr(not(madsim), path = "servers/unavailable.rs")]
pub mod servers;
mod story;
pub mod system;
pub mod text;
pub mod watchdog;

/// Runs and models make many small allocations. A fuzzer supplies its own allocator.
#[cfg(not(fuzzing))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
