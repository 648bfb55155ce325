//! Conditional commands: read-modify-write operations on one key, without a leader.
//!
//! Each slot has one CASPaxos register at its replicas. The register holds the results that may not be on a majority
//! yet, and the replies to each coordinator's last batch. A result is then stored as an ordinary record that sorts
//! directly after the record that it read, so plain requests never touch the register, and a plain write that a command
//! missed wins over its result.
//!
//! [`Registers`] reads and writes keys through the node's shards, as a client would.
//!
//! Sources: Rystsov, "CASPaxos: Replicated State Machines without logs" (2018); Burke et al., "Gryff: Unifying
//! Consensus and Shared Registers" (2020), for versions with a step.

mod acceptor;
mod backoff;
mod batch_time;
mod command;
mod contents;
mod coordinator;
mod direct;
mod env;
mod failover;
mod float;
mod latency;
mod message;
mod operation;
mod proposer;
mod proposers;
mod reclaim;
mod slot_map;
mod small_map;
mod state;
mod step;
#[cfg(test)]
mod tests;
mod transfer;
mod turns;

pub(crate) use self::{command::CommandRef, direct::DirectOutcome, latency::LatencyMessage};
pub use self::{
    command::{Command, Mode, NO_VERSION, Snapshot},
    contents::Contents,
    env::{RegisterConfig, RegisterEnv, RegisterInput},
    message::{Register, RegisterBody, RegisterMessage, Round},
    operation::{Condition, Operation, OperationError, Ttl, TtlCondition},
    state::Registers,
};
