//! Orrery's model checker. It explores every order of events in a small cluster that runs the production state
//! machines.
//!
//! `actor` lets stateright run a [`kv::core::shard::Shard`] with its [`kv::core::topology::Topology`], so no protocol
//! logic is duplicated. [`world`] defines the possible actions, and [`models`] defines the models.

mod actor;
pub mod conditional;
mod coverage;
pub mod models;
pub mod path;
pub mod replay;
pub mod report;
pub mod shortest;
pub mod summary;
pub mod trace;
mod watchdog;
pub mod witness;
pub mod world;

use kv::core::quorum::Level;

/// Returns all models, starting with those on a single ring, whose paths the simulator can replay.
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
        models::tombstones::repair(),
        models::expiry::over(),
        models::expiry::late(),
        models::expiry::repair(),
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
        models::ring_change::zones(),
    ]
}
