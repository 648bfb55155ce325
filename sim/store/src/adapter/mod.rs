//! The store's traits, implemented on the harness's simulated I/O.

pub mod disk;
pub(crate) mod exchange;
pub mod journal;
pub(crate) mod ports;
pub(crate) mod timer;
