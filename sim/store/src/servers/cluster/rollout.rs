//! Which hosts have which release, and which options.

use std::collections::{BTreeMap, BTreeSet};

use kv::server::Options;

/// The release that a host has installed.
#[derive(Clone, Copy)]
pub enum Release {
    Previous,
    Current,
}

/// The progress of an upgrade, and the operator's changes to single hosts.
#[derive(Default)]
pub struct Hosts {
    /// The nodes that have the previous release.
    pub old: BTreeSet<u32>,
    pub is_rolled_out: bool,
    /// The options that differ from the scenario's.
    pub options: BTreeMap<u32, Options>,
}
