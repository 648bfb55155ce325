//! Utilities that do not depend on the simulation.

pub mod panics;
pub mod random;
pub mod text;
pub(crate) mod variants;
