//! Which hosts have which release.

use std::collections::BTreeSet;

/// The progress of an upgrade.
#[derive(Default)]
pub struct Hosts {
    /// The nodes that have the earlier release.
    pub old: BTreeSet<u32>,
    /// Those of them that have never had another, so that no peer can take them for upgraded.
    pub never_upgraded: BTreeSet<u32>,
    pub is_rolled_out: bool,
}
