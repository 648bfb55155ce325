//! Input dispatch for the topology, and the fetching and adoption of newer rings.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    config::TopologyInput,
    state::{RequestedRing, Role, Topology},
};
use crate::core::{
    env::{Counter, Entry, TopologyEnv, TopologyTimer},
    message::{Message, Paxos, TopologyBody},
    ring::{Acceptor, Change, Joiner, Placement, Ring},
    types::{Epoch, NodeId},
};

/// The number of further epochs for which a requested change stays pending. After that it may have been made and
/// cancelled, and its requester is either gone or will retry.
pub(super) const PENDING_EPOCHS: u64 = 1;

impl Topology {
    /// Starts the state machine.
    pub fn start(&mut self, env: &mut impl TopologyEnv) {
        // A ring that this member accepted before a restart may be chosen, with no one left to announce it. The timer
        // makes this member propose it again.
        if self.acceptor.accepted.is_some() {
            self.back_off(env);
        }

        if !self.is_member() {
            self.report(env);
        }
    }

    /// Handles one input.
    pub fn handle(&mut self, input: TopologyInput, env: &mut impl TopologyEnv) {
        match input {
            TopologyInput::Seen(from, epoch) => self.on_newer_epoch(from, epoch, env),
            TopologyInput::Message(from, message) => self.message(from, message, env),
            TopologyInput::Timer(timer) => self.timer(timer, env),
            TopologyInput::Synced(shard, epoch) => self.shard_synced(shard, epoch, env),
            TopologyInput::Change(change) => self.request_change(change),
            TopologyInput::Withdraw(change) => self.withdraw(&change),
            TopologyInput::Gone(members) => {
                self.gone = members;
                if !self.evictions().is_empty() {
                    env.note(Counter::EvictionDue);
                }
            }
            TopologyInput::Install(ring) => self.adopt(ring, env),
            TopologyInput::Paused(era) => self.paused(era, env),
        }

        // Any input may have made a change due.
        self.propose(env);
    }

    /// Replaces the set of joiners that the failure detector considers dead.
    pub(crate) fn set_dead_joiners(
        &mut self,
        joiners: BTreeSet<NodeId>,
        env: &mut impl TopologyEnv,
    ) {
        self.dead_joiners = joiners;
        self.propose(env);
    }

    /// Proposes new peer addresses. The request lapses with the next ring.
    pub(crate) fn set_addresses(
        &mut self,
        moved: BTreeMap<NodeId, String>,
        env: &mut impl TopologyEnv,
    ) {
        self.moved = moved;
        self.propose(env);
    }

    /// Proposes to enable conditional writes. The request lapses with the next ring.
    pub(crate) fn upgrade(&mut self, env: &mut impl TopologyEnv) {
        let upgraded = self.ring.upgraded();
        self.requested =
            upgraded.map(|ring| RequestedRing { ring: Arc::new(ring), is_forced: false });
        self.propose(env);
    }

    /// Proposes a ring, if it may follow this node's. The request lapses with the next ring.
    pub(crate) fn request_ring(
        &mut self,
        ring: Arc<Ring>,
        is_forced: bool,
        env: &mut impl TopologyEnv,
    ) {
        if !self.ring.is_joint() && self.ring.may_be_followed_by(&ring) {
            self.requested = Some(RequestedRing { ring, is_forced });
        }
        self.propose(env);
    }

    /// Proposes a join with a zone and a weight, for a process with this memory limit.
    pub(crate) fn request_join(
        &mut self,
        joiner: Joiner,
        placement: Placement,
        memory_limit: u64,
        env: &mut impl TopologyEnv,
    ) {
        self.joiner_placements.insert(joiner.instance, placement);
        self.memory.joiner_limits.insert(joiner.instance, memory_limit);
        self.request_change(Change::Join(joiner));

        let is_pending = |instance: &u64| {
            let mut changes = self.pending.keys();
            changes.any(|it| matches!(it, Change::Join(joiner) if joiner.instance == *instance))
        };
        self.joiner_placements.retain(|instance, _| is_pending(instance));
        self.memory.joiner_limits.retain(|instance, _| is_pending(instance));
        self.propose(env);
    }

    /// Proposes leaves or evictions together. Forced evictions are exempt from the capacity rule.
    pub(crate) fn request_removals(
        &mut self,
        changes: BTreeSet<Change>,
        is_forced: bool,
        env: &mut impl TopologyEnv,
    ) {
        for change in changes {
            if is_forced && let Change::Evict(node) = change {
                self.forced_evictions.insert(node);
            }
            self.request_change(change);
        }
        self.propose(env);
    }

    fn timer(&mut self, timer: TopologyTimer, env: &mut impl TopologyEnv) {
        match timer {
            TopologyTimer::Fetch => {
                fires!(fetch_every);
                self.fetch_armed = false;
                if let Some((_, from)) = self.newer_epoch {
                    // The peer did not respond, or lacks the ring. Lower the target, so that any peer with a newer
                    // epoch can take its place.
                    self.newer_epoch = Some((Epoch(self.ring.epoch().0 + 1), from));
                    self.fetch(from, env);
                }
            }
            TopologyTimer::Confirm => {
                self.confirm_armed = false;
                self.request_confirmations(env);
            }
            TopologyTimer::Propose => {
                fires!(propose_every);
                self.retry(env);
            }
            TopologyTimer::Report => {
                fires!(report_every);
                self.report_armed = false;
                self.report(env);
            }
        }
    }

    fn on_newer_epoch(&mut self, from: NodeId, epoch: Epoch, env: &mut impl TopologyEnv) {
        let known = self.newer_epoch.map_or(self.ring.epoch(), |(epoch, _)| epoch);
        if epoch < known || epoch == self.ring.epoch() {
            return;
        }

        // The most recent sender is the most likely to be alive.
        let is_first = self.newer_epoch.replace((epoch, from)).is_none();
        if is_first {
            self.fetch(from, env);
        }
    }

    fn fetch(&mut self, from: NodeId, env: &mut impl TopologyEnv) {
        self.send(from, TopologyBody::RingRequest, env);
        if !self.fetch_armed {
            self.fetch_armed = true;
            env.set_timer(TopologyTimer::Fetch, self.config.fetch_every);
        }
    }

    fn message(
        &mut self,
        from: NodeId,
        message: Message<TopologyBody>,
        env: &mut impl TopologyEnv,
    ) {
        let Message { epoch, body } = message;

        // A node that has left counts the members that have its ring, to learn when it may exit.
        if let Role::NonMember(out) = &mut self.role
            && epoch >= self.ring.epoch()
        {
            out.informed.insert(from);
        }

        match body {
            TopologyBody::RingRequest => {
                self.send(from, TopologyBody::Ring(self.ring.clone()), env);
            }
            TopologyBody::Ring(ring) => {
                if ring.epoch() > self.ring.epoch() {
                    env.note(Counter::RingLearned);
                }
                self.adopt(ring, env);
            }
            // The remaining messages count only at this node's epoch.
            TopologyBody::Paxos(paxos) => {
                let send_ring = !matches!(paxos, Paxos::Refused { .. });
                if self.same_epoch(from, epoch, send_ring, env) {
                    self.on_paxos(from, paxos, env);
                }
            }
            TopologyBody::IsNewest { era } => {
                if self.same_epoch(from, epoch, true, env) {
                    self.send(from, TopologyBody::Newest { era }, env);
                }
            }
            TopologyBody::Newest { era } => {
                if self.same_epoch(from, epoch, true, env) {
                    self.on_confirmation(from, era, env);
                }
            }
            TopologyBody::Synced => {
                if self.same_epoch(from, epoch, true, env)
                    && let Role::Joint(joint) = &mut self.role
                {
                    joint.synced.insert(from);
                }
            }
        }
    }

    /// Returns whether `epoch` is this node's. Sends the ring to a sender that is behind, if `send_ring` is set. A
    /// sender that is ahead triggers a fetch separately, through [`TopologyInput::Seen`].
    fn same_epoch(
        &self,
        from: NodeId,
        epoch: Epoch,
        send_ring: bool,
        env: &mut impl TopologyEnv,
    ) -> bool {
        if epoch < self.ring.epoch() && send_ring {
            self.send(from, TopologyBody::Ring(self.ring.clone()), env);
        }
        epoch == self.ring.epoch()
    }

    fn on_paxos(&mut self, from: NodeId, paxos: Paxos, env: &mut impl TopologyEnv) {
        match paxos {
            Paxos::Prepare { ballot } => self.on_prepare(from, ballot, env),
            Paxos::Promise { ballot, accepted } => self.promised(from, ballot, accepted, env),
            Paxos::Accept { ballot, ring } => self.on_accept(from, ballot, ring, env),
            Paxos::Accepted { ballot } => self.accepted(from, ballot, env),
            Paxos::Refused { ballot, promised } => self.on_refused(ballot, promised, env),
        }
    }

    /// Adopts a newer ring of this cluster: journals it, then publishes it to the shards.
    pub(super) fn adopt(&mut self, ring: Arc<Ring>, env: &mut impl TopologyEnv) {
        // Only an extended ring can have other limits than the cluster's first.
        let limits = |of: &Ring| Some(of.limits()).filter(|_| !ring.may_have_raised_limits());
        let identity = |of: &Ring| (of.cluster(), of.size(), of.replication(), limits(of));
        if identity(&ring) != identity(&self.ring) || ring.epoch() <= self.ring.epoch() {
            return;
        }

        if self.newer_epoch.is_some_and(|(epoch, _)| epoch <= ring.epoch()) {
            self.newer_epoch = None;
        }

        // These requests, and the progress of any change, belong to the previous ring.
        self.moved.clear();
        self.requested = None;
        self.ring = ring.clone();
        self.role = Role::for_ring(&ring, self.config.node);

        // A pending change survives only while it is recent, not yet made, and still allowed. Otherwise a change that
        // was cancelled could come back.
        let is_fresh = |requested_at: Epoch| ring.epoch().0 <= requested_at.0 + PENDING_EPOCHS;
        self.pending.retain(|change, requested_at| {
            is_fresh(*requested_at) && !ring.reflects(change) && ring.allows(change).is_ok()
        });
        self.forced_evictions.retain(|node| self.pending.contains_key(&Change::Evict(*node)));

        // The next ring is a new instance of Paxos, with no promises yet.
        self.acceptor = Acceptor::default();
        self.proposer.reset();
        if !self.is_member() {
            self.report(env);
        }

        // The ring is journaled before the shards get it, so that a restart cannot return to an epoch that they have
        // fenced.
        env.persist(Entry::Ring(ring.clone()));
        env.publish(ring);
        self.restart_confirmation(env);
    }
}
