//! The topology's use of the capacity rule. Every ring that this member proposes passes it at the time of the
//! proposal, regardless of the origin and age of the request.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::state::Topology;
use crate::core::{
    env::TopologyEnv,
    ring::{
        Change, Ring,
        admission::Admission,
        capacity::{Forecast, MemoryReport, MemoryUse, Overflow},
    },
    types::NodeId,
};

impl Topology {
    /// Returns what this node knows of the members' memory.
    pub(crate) fn memory(&self) -> &MemoryUse {
        &self.memory
    }

    /// Replaces the members' reports, and the set of those that are down. Returns the leaves and evictions that an
    /// operator has requested and that turn out not to fit. They are dropped, so that none starts by surprise long
    /// afterwards.
    pub(crate) fn report_memory(
        &mut self,
        reports: BTreeMap<NodeId, MemoryReport>,
        down: BTreeSet<NodeId>,
        env: &mut impl TopologyEnv,
    ) -> Vec<(Change, Overflow)> {
        let memory = &mut self.memory;
        memory.limits.extend(reports.iter().map(|(id, report)| (*id, report.limit)));
        memory.limits.retain(|id, _| self.ring.has(*id));
        memory.default_limit = reports.get(&self.config.node).map_or(0, |own| own.limit);
        memory.reports = reports;
        memory.down = down;

        let is_removal = |change: &Change| matches!(change, Change::Leave(_) | Change::Evict(_));
        let mut dropped = Vec::new();
        if self.pending.keys().any(is_removal) {
            for (change, overflow) in self.admission().held_back {
                let is_final = is_removal(&change) && !overflow.is_provisional;
                if is_final && self.pending.remove(&change).is_some() {
                    dropped.push((change, overflow));
                }
            }
        }

        self.propose(env);
        dropped
    }

    /// Divides the changes that this member wants into those that may start now and those that do not fit.
    pub(crate) fn admission(&self) -> Admission {
        let changes = self.wanted_changes();
        self.ring.admit(changes, &self.forced_evictions, &self.joiner_placements, &self.memory)
    }

    /// Returns the ring that an operator has requested, unless it does not fit now.
    pub(super) fn admitted_ring(&self) -> Option<&Arc<Ring>> {
        let requested = self.requested.as_ref()?;
        let fits = || Forecast::new(&self.ring, &self.memory).check(&requested.ring).is_ok();
        (requested.is_forced || !requested.ring.is_joint() || fits()).then_some(&requested.ring)
    }
}
