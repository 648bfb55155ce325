//! Helpers that know nothing of a run.

pub mod panics;
pub mod random;
pub mod text;
