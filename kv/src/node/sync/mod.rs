//! Synchronization primitives, which loom explores.

pub mod locks;
pub mod queue;
