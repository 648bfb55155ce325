//! The topology state machine. Holds a node's newest ring, learns newer ones from peers, publishes them to the shards,
//! and takes part in deciding the next one.

mod capacity;
mod config;
mod confirmation;
mod paxos;
mod pending_changes;
mod progress;
mod proposer;
mod state;
mod step;
#[cfg(test)]
mod tests;

pub use self::{
    config::{TopologyConfig, TopologyInput},
    state::Topology,
};
