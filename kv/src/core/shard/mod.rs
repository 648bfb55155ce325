//! Shard: the state machine for a fixed subset of a node's slots. It coordinates client requests, stores their records
//! as a replica, and runs repair.

mod clock_probe;
mod config;
mod coordinator;
mod lag;
mod lead;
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
    coordinator::fast_path::{LocalOutcome, LocalRequest},
    lag::Lag,
    state::{Shard, pulls::SILENT_ROUNDS},
};
