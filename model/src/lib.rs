//! Orrery's model checker: every order of events of a small cluster, around the very state machines
//! that serve.
//!
//! [`actor`] lets stateright run a [`kv::core::shard::Shard`] with its [`kv::core::topology::Topology`]; no protocol
//! logic is written twice. [`world`] says what may happen, and each model has a file of its own.

#[macro_use]
mod aliases;

pub mod actor;
pub mod models;
pub mod path;
pub mod replay;
pub mod report;
pub mod shortest;
pub mod trace;
pub mod world;

use kv::core::quorum::Level;

/// All models: first those on one ring, whose paths the simulation can take too.
pub fn all() -> Vec<world::ClusterModel> {
    vec![
        models::put_get::model(Level::Quorum),
        models::session::model(),
        models::restart::model(),
        models::quorum::again(),
        models::quorum::model(),
        models::convergence::model(),
        models::hints::model(),
        models::register::model(),
        models::register::lossy(),
        models::tombstones::model(),
        models::expiry::over(),
        models::expiry::late(),
        models::paxos::joint(),
        models::paxos::model(),
        models::ring_change::shrunk(),
        models::ring_change::dead(),
        models::ring_change::later(),
        models::ring_change::crash(),
        models::ring_change::cancelled(),
        models::ring_change::left(),
        models::ring_change::replaced(),
        models::ring_change::stale(),
        models::ring_change::register(),
        models::ring_change::again(),
        models::ring_change::both(),
        models::ring_change::paged(),
        models::ring_change::deleted(),
    ]
}

released_names!(crate);
