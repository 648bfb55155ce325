//! The state machine of a fixed subset of slots in one process: it coordinates clients' requests,
//! holds replicas, and repairs them.

mod clock_probe;
mod config;
mod coordinator;
mod lag;
mod rebalance;
mod repair;
mod replica;
mod state;
mod step;

#[cfg(test)]
mod tests;

pub(crate) use self::state::anti_entropy::may_share;
pub use self::{
    config::{Bounds, Input, ShardConfig},
    coordinator::fast_path::{Done, Local},
    lag::Behind,
    state::{Shard, pulls::SILENT_ROUNDS},
};
