//! The models, one file for each protocol or guarantee.

pub mod convergence;
pub mod expiry;
pub mod hints;
pub mod paxos;
pub mod put_get;
pub mod quorum;
pub mod register;
pub mod restart;
pub mod ring_change;
pub mod session;
pub mod tombstones;
