//! The choice of a proposer. A coordinator passes over a replica that falls silent, and all of them over one that is
//! [slow](super::latency).
//!
//! A coordinator that left a busy proposer on its own would start a duel. So a proposer sends progress reports.
//!
//! A replica does not propose for a slot if no other replica of that slot responds to it. It may
//! have lost only its inbound traffic, and would then take ballots that it cannot use.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    contents::BATCH_LIFETIME,
    env::RegisterEnv,
    latency::{LatencyMessage, LatencyMonitor},
    message::RegisterBody,
    state::{Assignment, Registers, elapsed},
};
use crate::core::{
    env::Counter,
    message::MessageTag,
    message::{Body, Message},
    time::Micros,
    types::{NodeId, Slot},
};

/// A batch goes to another replica after this much silence, but within a quarter to a half of the request timeout.
const FAILOVER_AFTER: Micros = Micros::from_millis(250);

impl Registers {
    /// Returns the replica that should propose. All nodes prefer the same one, so that proposers rarely duel.
    pub(super) fn proposer_of(&self, slot: Slot, env: &impl RegisterEnv) -> NodeId {
        // Unresponsive replicas go last. Before them come those that have failed a batch, least recently first, and
        // before those the slow ones. The order of the ring breaks ties.
        let rank = |owner: &NodeId| {
            let skipped_at = self.failover.skipped_at.get(owner);
            let recently = skipped_at.filter(|at| elapsed(**at, env) < self.observation_lifetime());
            (self.silent.contains(owner), recently.copied(), self.slow.contains(owner))
        };
        self.ring.owners(slot).all().iter().copied().min_by_key(rank).expect("a slot has a replica")
    }

    /// Returns whether no other replica of a slot answers this node. It could not finish a round, but if it can still
    /// send, its prepares would take the ballot from a proposer that can.
    pub(super) fn is_cut_off(&self, slot: Slot) -> bool {
        let owners = self.ring.owners(slot).all();
        let is_unreachable =
            |owner: &NodeId| *owner == self.config.node || self.latency.is_unresponsive(*owner);
        owners.len() > 1 && owners.iter().all(is_unreachable)
    }

    /// Returns the least silence before a failover. A short request timeout must leave time for the next replica, but progress
    /// reports come only with ticks.
    fn min_silence(&self) -> Micros {
        let config = &self.config;
        FAILOVER_AFTER.min(Micros((config.request_timeout.0 / 2).max(4 * config.tick_every.0)))
    }

    /// Returns how long a coordinator remembers a proposer's reports and failures: at least as long as it waits for a batch.
    fn observation_lifetime(&self) -> Micros {
        BATCH_LIFETIME.max(self.config.request_timeout)
    }

    /// Returns whether a proposer is known to be unresponsive, or has been silent for too long since it was assigned a batch.
    pub(super) fn must_fail_over(
        &self,
        slot: Slot,
        Assignment { proposer, since }: Assignment,
        env: &impl RegisterEnv,
    ) -> bool {
        if self.silent.contains(&proposer) && !self.silent.contains(&self.proposer_of(slot, env)) {
            return true;
        }

        let heard_at = self.failover.heard_at.get(&proposer).map_or(since, |at| since.max(*at));
        let timeout = self.min_silence().max(Micros(self.config.request_timeout.0 / 4));
        fires!(FAILOVER_AFTER, elapsed(heard_at, env) >= timeout)
    }

    /// Updates the slow members after a tick, and returns the probes that are due. `fsync` measures the disk.
    pub(crate) fn probe_latency(
        &mut self,
        fsync: impl FnOnce() -> Micros,
        env: &mut impl RegisterEnv,
    ) -> Vec<(NodeId, Message)> {
        let me = self.config.node;
        let now = env.uptime();
        let mut probes = Vec::new();

        if !self.is_tick_armed {
            // Without further ticks, no suspicion would end.
            self.latency = LatencyMonitor::default();
        } else if self.latency.is_due(now) {
            let peers: Vec<_> = self.ring.states().keys().filter(|id| *id != me).collect();
            let probe = self.latency.begin_round(&peers, fsync(), now);
            probes.extend(peers.into_iter().map(|peer| (peer, self.latency_message(probe))));
        }

        let slow = self.latency.slow_members(me, now);
        if slow != *self.slow {
            env.count_register_event(
                Counter::SlowMemberSuspected,
                slow.difference(&self.slow).count(),
            );
            self.slow = Arc::new(slow);
        }
        probes
    }

    /// Handles a peer's probe or report, which is valid at any epoch. Returns the reply to a probe.
    pub(crate) fn on_latency_message(
        &mut self,
        (from, message): (NodeId, LatencyMessage),
        fsync: Micros,
        now: Micros,
    ) -> Option<Message> {
        let reply = self.latency.on_message(from, message, fsync, now)?;
        Some(self.latency_message(reply))
    }

    fn latency_message(&self, message: LatencyMessage) -> Message {
        Message { epoch: self.ring.epoch(), body: Body::tagged(MessageTag::Latency, &message) }
    }

    /// Notifies the coordinators whose batches are in progress here, and drops old observations.
    pub(super) fn report_progress(&mut self, env: &mut impl RegisterEnv) {
        let lifetime = self.observation_lifetime();
        let is_recent = |_: &NodeId, at: &mut Micros| elapsed(*at, env) < lifetime;
        self.failover.heard_at.retain(is_recent);
        self.failover.skipped_at.retain(is_recent);

        // Reports are more frequent than the failover timeout requires, because some may be lost.
        if elapsed(self.failover.reported_at, env).0 >= self.min_silence().0 / 4 {
            self.failover.reported_at = env.uptime();
            let batches = self.proposers.busy.values().flat_map(|proposer| proposer.batches());
            for node in BTreeSet::from_iter(batches.map(|(coordinator, _)| coordinator.node)) {
                self.send(node, RegisterBody::InProgress, env);
            }
        }
    }
}
