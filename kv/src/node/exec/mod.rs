//! Execution of inputs under the state machines' locks.

pub(super) mod after_pause;
#[cfg(loom)]
mod audit;
mod batching;
pub(super) mod bundler;
mod compaction;
pub(super) mod conditional;
pub(super) mod dispatch;
pub(super) mod env;
pub(super) mod export;
pub(super) mod fast_path;
pub(super) mod health;
pub(super) mod ring_changes;
mod route;
pub(super) mod step;
