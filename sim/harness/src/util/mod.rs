//! Utilities that do not depend on the simulation.

mod abort;
pub(crate) mod names;
pub mod panics;
pub mod random;
pub mod text;
pub(crate) mod variants;
