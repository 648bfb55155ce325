//! Orrery's deterministic simulation: the store as a system of the [`harness`].
//!
//! A [`scenario::Scenario`] decides everything of a run: the cluster, the clients' operations, the faults
//! and the network. [`swarm`] makes one from a seed, [`run`] runs it, [`check`] says which properties were
//! violated. The nodes are those of `kv`, unchanged; only their world is simulated.
//!
//! Built with `--cfg madsim` only: use `cargo sim`.

#[cfg(not(madsim))]
compile_error!(
    "the simulation is built with `--cfg madsim`: use `cargo sim` or `cargo verify` (a RUSTFLAGS \
     variable in the environment overrides what they pass)"
);

#[macro_use]
mod aliases;

pub mod adapter;
pub mod commands;
pub mod coverage;
pub mod generate;
pub mod invariants;
pub mod judge;
pub mod operator;
pub mod properties;
pub mod runner;
pub mod scenario;
pub mod servers;
mod story;
pub mod system;
pub mod text;

/// Runs and models are made of small pieces of memory. (A fuzzer brings an allocator of its own.)
#[cfg(not(fuzzing))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

released_names!(crate);
