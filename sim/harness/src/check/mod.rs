//! Checks: step invariants, history properties, and their violations.

pub mod linearizability;
pub mod order;
pub mod property;
pub mod spec;
pub mod violation;
pub mod watch;
