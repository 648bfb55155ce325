//! The state that peer connections share.

pub mod duplicates;
pub mod lineage;
pub mod links;
mod moves;
pub mod pending_joins;
