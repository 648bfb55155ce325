//! The state from which a traced run explains its listed stalls.

use std::collections::BTreeMap;

use crate::linux::abi::Id;

#[derive(Default)]
pub(crate) struct Explanation {
    /// For each stalled thread, the others that have run meanwhile, with the place that each has reached.
    pub(crate) overtakers: BTreeMap<Id, BTreeMap<Id, String>>,
    /// Whether the run has no stall, so that only its switches can explain it.
    pub(crate) has_switches: bool,
    /// The latest thread that has run its own code.
    pub(crate) last_runner: Option<Id>,
}
