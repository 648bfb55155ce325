//! Synchronization primitives, which loom explores.

pub(crate) mod atomic;
#[cfg(loom)]
pub mod lock_sites;
pub mod locks;
pub(crate) mod ordered;
pub mod queue;
