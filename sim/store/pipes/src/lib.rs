//! Simulated byte streams for servers that run under madsim.
//!
//! The implementation is `kv::simnet`, because the server itself uses it under `--cfg madsim` and `kv` depends on
//! nothing in `sim/`. Without that flag this crate is empty.

#[cfg(madsim)]
pub use kv::simnet::*;
