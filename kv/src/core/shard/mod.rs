//! The state machine of a fixed subset of slots in one process: it coordinates clients' requests,
//! holds replicas, and repairs them.

mod behind;
mod clocks;
mod collect;
mod config;
mod digests;
mod expire;
mod get;
mod give;
mod gives;
mod graves;
mod heard;
mod hint;
mod hints;
mod list;
mod lists;
mod local;
mod passes;
mod pull;
mod pulls;
mod put;
mod replica;
mod requests;
mod sparse;
mod state;
mod steps;
mod sync;

#[cfg(test)]
mod tests;

pub(crate) use self::passes::may_share;
pub use self::{
    behind::Behind,
    config::{Bounds, Input, ShardConfig},
    local::{Done, Local},
    pulls::SILENT_ROUNDS,
    state::Shard,
};
