//! Runs unmodified Linux programs under the simulation harness.

pub mod operations;
pub mod protocol;
mod text;
