//! The data directory and the journal writer.

pub(super) mod data_dir;
pub(super) mod first_limits;
pub(super) mod initial_placement;
pub(super) mod journal_writer;
pub(super) mod lineage;
pub(super) mod peer_instances;
pub(super) mod salvage;
