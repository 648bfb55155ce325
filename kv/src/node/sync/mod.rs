//! Synchronization primitives, which loom explores.

pub(crate) mod atomic;
pub(crate) mod limit_bounds;
#[cfg(loom)]
pub mod lock_sites;
pub mod locks;
pub(crate) mod ordered;
pub mod queue;
