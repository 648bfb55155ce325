//! Runs unmodified Linux programs under the simulation harness.

pub mod protocol;
