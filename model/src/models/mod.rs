//! The models, one file for each protocol or guarantee.

pub(crate) mod convergence;
pub(crate) mod expiry;
pub(crate) mod hints;
pub(crate) mod paxos;
pub mod put_get;
pub mod quorum;
pub mod register;
pub(crate) mod restart;
pub(crate) mod ring_change;
pub(crate) mod session;
pub(crate) mod tombstones;
