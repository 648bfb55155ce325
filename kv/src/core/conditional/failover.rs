//! Proposer failover: a coordinator passes over a replica that falls silent, but not one that is merely slow.
//!
//! A rival would take a slow proposer's ballot, and then be as slow. So a proposer sends progress reports.

use std::collections::BTreeSet;

use super::{
    contents::BATCH_LIFETIME,
    env::RegisterEnv,
    message::RegisterBody,
    state::{Registers, elapsed},
};
use crate::core::{
    time::Micros,
    types::{NodeId, Slot},
};

/// A batch goes to another replica after this much silence, or a quarter of the request timeout if that is longer.
const FAILOVER_AFTER: Micros = Micros::from_millis(250);

impl Registers {
    /// Returns the replica that should propose. All nodes prefer the same one, so that proposers rarely duel.
    pub(super) fn proposer_of(&self, slot: Slot, env: &impl RegisterEnv) -> NodeId {
        let rank = |owner: &NodeId| {
            let skipped_at = self.failover.skipped_at.get(owner);
            let recently = skipped_at.filter(|at| elapsed(**at, env) < BATCH_LIFETIME);
            (self.silent.contains(owner), recently.copied())
        };
        self.ring.owners(slot).all().iter().copied().min_by_key(rank).expect("a slot has a replica")
    }

    /// Returns whether a proposer has been silent for too long since its turn began.
    pub(super) fn is_turn_over(
        &self,
        (proposer, since): (NodeId, Micros),
        env: &impl RegisterEnv,
    ) -> bool {
        let heard_at = self.failover.heard_at.get(&proposer).map_or(since, |at| since.max(*at));
        elapsed(heard_at, env) >= FAILOVER_AFTER.max(Micros(self.config.request_timeout.0 / 4))
    }

    /// Notifies the coordinators whose batches are in progress here, and forgets old observations.
    pub(super) fn report_progress(&mut self, env: &mut impl RegisterEnv) {
        let is_recent = |_: &NodeId, at: &mut Micros| elapsed(*at, env) < BATCH_LIFETIME;
        self.failover.heard_at.retain(is_recent);
        self.failover.skipped_at.retain(is_recent);
        if elapsed(self.failover.reported_at, env).0 >= FAILOVER_AFTER.0 / 4 {
            self.failover.reported_at = env.uptime();
            let batches = self.proposers.values().flat_map(|proposer| proposer.batches());
            for node in BTreeSet::from_iter(batches.map(|(coordinator, _)| coordinator.node)) {
                self.send(node, RegisterBody::InProgress, env);
            }
        }
    }
}
