//! Which hosts have which release, and which options.

use std::collections::{BTreeMap, BTreeSet};

use kv::server::Options;

/// The progress of an upgrade, and the operator's changes to single hosts.
#[derive(Default)]
pub struct Hosts {
    /// The nodes that have the earlier release.
    pub old: BTreeSet<u32>,
    /// Those of them that have never had another, so that no peer can take them for upgraded.
    pub never_upgraded: BTreeSet<u32>,
    pub is_rolled_out: bool,
    /// The options that differ from the scenario's.
    pub options: BTreeMap<u32, Options>,
}
