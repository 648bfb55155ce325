//! Requests for ring changes that carry more than a [`Change`], and the inputs of the capacity rule.
//!
//! The *capacity rule* lets a change start only if every member that gains slots has the memory for them. An
//! `Overflow` describes why a change does not fit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    core::{
        ring::{
            Change, Joiner, Placement, Ring,
            capacity::{MemoryReport, MemoryUse, Overflow},
        },
        types::NodeId,
    },
    node::{io::ports::Ports, state::Node},
};

impl<P: Ports> Node<P> {
    /// Proposes to enable conditional writes. [`Node::ring`] shows whether it happens.
    pub fn enable_conditional_writes(&self) {
        self.step_topology(|topology, env| topology.upgrade(env));
    }

    /// Proposes the result of [`Ring::rebalanced`] or [`Ring::with_raised_limits`]. Does
    /// nothing if this node's ring has changed since. [`Node::ring`] shows whether it happens.
    pub fn propose(&self, ring: Arc<Ring>) {
        let is_forced = false;
        self.propose_ring(ring, is_forced);
    }

    /// Like [`Node::propose`]. A forced ring is exempt from the capacity rule.
    pub(crate) fn propose_ring(&self, ring: Arc<Ring>, is_forced: bool) {
        self.step_topology(|topology, env| topology.request_ring(ring, is_forced, env));
    }

    /// Proposes a join with a zone and a weight. A ring without zones ignores the zone.
    pub fn propose_join(&self, joiner: Joiner, placement: Placement) {
        let no_limit = 0;
        self.propose_limited_join(joiner, placement, no_limit);
    }

    /// Like [`Node::propose_join`], for a process with a memory limit in bytes. Zero means no limit.
    pub(crate) fn propose_limited_join(&self, joiner: Joiner, placement: Placement, limit: u64) {
        self.step_topology(|topology, env| topology.request_join(joiner, placement, limit, env));
    }

    /// Proposes leaves or evictions together. Forced evictions are exempt from the capacity rule.
    pub(crate) fn propose_removals(&self, changes: BTreeSet<Change>, is_forced: bool) {
        self.step_topology(|topology, env| topology.request_removals(changes, is_forced, env));
    }

    /// Proposes new peer addresses for members.
    pub(crate) fn set_addresses(&self, moved: BTreeMap<NodeId, String>) {
        self.step_topology(|topology, env| topology.set_addresses(moved, env));
    }

    /// Passes the members' reports to the capacity rule. Returns the requested changes that are dropped because of them.
    pub(crate) fn report_memory(
        &self,
        reports: BTreeMap<NodeId, MemoryReport>,
        down: BTreeSet<NodeId>,
    ) -> Vec<(Change, Overflow)> {
        let mut dropped = Vec::new();
        self.step_topology(|topology, env| dropped = topology.report_memory(reports, down, env));
        dropped
    }

    /// Returns what this node knows of the members' memory.
    pub(crate) fn memory_use(&self) -> MemoryUse {
        self.topology.lock().machine.memory().clone()
    }

    /// Returns the changes that this node would propose if the members had the memory.
    pub(crate) fn held_back_changes(&self) -> Vec<(Change, Overflow)> {
        self.topology.lock().machine.admission().held_back
    }
}
