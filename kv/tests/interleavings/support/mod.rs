//! The fixtures and checkers of the loom tests.

pub mod cluster;
#[macro_use]
pub mod linearizability;
pub mod log;
pub mod node;
pub mod ports;
pub mod search;
