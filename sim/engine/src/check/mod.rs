//! Checkers of histories, which need no simulator, and their violations.

pub mod known_failure;
pub mod linearizability;
pub mod monitor;
pub mod order;
pub mod spec;
pub mod violation;
