//! Single-decree Paxos for the next ring. Each epoch is a separate instance, whose acceptors are the members of the
//! preceding ring.
//!
//! Source: Lamport, "Paxos Made Simple" (2001). An acceptor journals its promises and acceptances before it responds.
//! An acceptor that learns of no outcome proposes the accepted ring again.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    proposer::{Phase, Proposer},
    state::Topology,
};
use crate::core::{
    env::{Counter, Entry, TopologyEnv, TopologyTimer},
    message::{Paxos, TopologyBody},
    ring::{Acceptor, Change, Ring},
    time::Micros,
    types::{Ballot, NodeId},
};

impl Topology {
    /// Returns whether there is anything to propose: a change that is due, or a locally accepted proposal that must be
    /// driven to a decision.
    fn has_proposal(&self) -> bool {
        self.is_member() && (self.acceptor.accepted.is_some() || self.is_due())
    }

    fn is_due(&self) -> bool {
        let (changes, is_synced) = self.changes_to_propose();
        (!changes.is_empty() || is_synced)
            && self.ring.is_due_with(&changes, &self.joiner_placements, is_synced)
            || self.ring.with_peer_addresses(&self.moved).is_some()
            || self.admitted_ring().is_some()
    }

    /// Returns this member's own choice for the next ring. It is proposed only if no promise reports an accepted one.
    fn proposed_ring(&self) -> Option<Ring> {
        if let Some(requested) = self.admitted_ring() {
            return Some(Ring::clone(requested));
        }

        // Addresses come first: a joiner replaces the member at its address.
        if let Some(members) = self.ring.with_peer_addresses(&self.moved) {
            return self.ring.next(members).ok();
        }

        let (changes, is_synced) = self.changes_to_propose();
        if changes.is_empty() && !is_synced {
            None
        } else {
            self.ring.proposal(&changes, &self.joiner_placements, is_synced)
        }
    }

    /// Returns the changes to propose, and whether the change in progress can complete.
    fn changes_to_propose(&self) -> (BTreeSet<Change>, bool) {
        (self.admission().admitted, self.is_synced())
    }

    /// Starts a proposal if a change is due, unless one is in progress or the proposer must wait for its turn.
    pub(super) fn propose(&mut self, env: &mut impl TopologyEnv) {
        // A timer of this epoch means that the proposer is waiting for its turn, and `retry` decides when that comes.
        let Proposer { phase, timer_armed, timer_is_stale, backs_off, .. } = &self.proposer;
        let is_idle = *phase == Phase::Idle && !backs_off && (!timer_armed || *timer_is_stale);
        if is_idle && self.is_member() && self.is_due() {
            self.prepare(env);
        }
    }

    /// Handles the proposer's timer by retrying with a higher ballot. A proposer that has seen a rival's ballot since
    /// the timer was armed skips a turn, so that dueling proposers do not livelock.
    pub(super) fn retry(&mut self, env: &mut impl TopologyEnv) {
        self.proposer.timer_armed = false;
        self.proposer.timer_is_stale = false;
        let skips_turn = std::mem::take(&mut self.proposer.backs_off);

        if !self.has_proposal() {
            self.proposer.phase = Phase::Idle;
        } else if skips_turn {
            self.arm_proposer(env);
        } else {
            self.prepare(env);
        }
    }

    /// Starts phase 1: requests the members' promises for a new ballot.
    fn prepare(&mut self, env: &mut impl TopologyEnv) {
        // The ballot exceeds every round that this member has seen, and its node id makes it unique. The member's own
        // promise is journaled, so the round keeps rising after a restart.
        let promised = self.acceptor.promised.map_or(0, |ballot| ballot.round);
        let round = self.proposer.round.max(promised).saturating_add(1);
        let ballot = Ballot { round, node: self.config.node };
        env.note(Counter::Proposed);
        self.proposer.round = round;
        self.proposer.phase = Phase::Preparing { ballot, promised: BTreeSet::new(), best: None };

        // A timer that is already armed would fire too early for this proposal.
        self.proposer.backs_off = self.proposer.timer_armed;
        self.arm_proposer(env);

        // The proposer is an acceptor too, and gives its own promise without a message.
        self.broadcast(|| Paxos::Prepare { ballot }, env);
        self.promise(ballot, env);
        let accepted = self.acceptor.accepted.clone();
        self.promised(self.config.node, ballot, accepted, env);
    }

    /// Arms the retry timer with exponential backoff, and jitter that differs between members.
    fn arm_proposer(&mut self, env: &mut impl TopologyEnv) {
        if self.proposer.timer_armed {
            return;
        }
        self.proposer.timer_armed = true;
        self.proposer.attempts = self.proposer.attempts.saturating_add(1);

        let base = self.config.propose_every.0;
        let max_jitter = base << self.proposer.attempts.min(6);
        let id = u64::from(self.config.node.0);
        let word = (id << 32 | u64::from(self.proposer.attempts)) ^ self.ring.epoch().0 << 48;
        let jitter = xxhash_rust::xxh3::xxh3_64_with_seed(&word.to_le_bytes(), self.config.seed);
        env.set_timer(TopologyTimer::Propose, Micros(base + jitter % max_jitter.max(1)));
    }

    /// Promises to accept no proposal below `ballot`. Returns false if a higher ballot has been promised.
    fn promise(&mut self, ballot: Ballot, env: &mut impl TopologyEnv) -> bool {
        if self.acceptor.promised.is_some_and(|promised| promised > ballot) {
            return false;
        }

        // A repeated `Prepare` needs no second journal entry.
        if self.acceptor.promised != Some(ballot) {
            self.acceptor.promised = Some(ballot);
            self.persist_acceptor(env);
        }
        true
    }

    fn persist_acceptor(&self, env: &mut impl TopologyEnv) {
        env.persist(Entry::Acceptor(self.ring.epoch(), self.acceptor.clone()));
    }

    /// Handles a `Prepare` as an acceptor.
    pub(super) fn on_prepare(&mut self, from: NodeId, ballot: Ballot, env: &mut impl TopologyEnv) {
        if !self.is_member() {
            return;
        }

        // The promise reports the ring that this acceptor has accepted, because that ring may be chosen. The acceptor
        // also yields to the proposer, rather than preempt it with a ballot of its own.
        let body = if self.promise(ballot, env) {
            self.back_off(env);
            Paxos::Promise { ballot, accepted: self.acceptor.accepted.clone() }
        } else {
            self.refusal(ballot, env)
        };
        self.send(from, body, env);
    }

    /// Abandons the current attempt, and yields to other proposers for a while.
    pub(super) fn back_off(&mut self, env: &mut impl TopologyEnv) {
        self.proposer.phase = Phase::Idle;
        self.proposer.backs_off = true;
        self.arm_proposer(env);
    }

    fn refusal(&self, ballot: Ballot, env: &mut impl TopologyEnv) -> Paxos {
        env.note(Counter::BallotRefused);
        Paxos::Refused { ballot, promised: self.acceptor.promised.unwrap_or(ballot) }
    }

    /// Handles a `Promise` as the proposer. With a majority of them, it starts phase 2.
    pub(super) fn promised(
        &mut self,
        from: NodeId,
        response_ballot: Ballot,
        accepted: Option<(Ballot, Arc<Ring>)>,
        env: &mut impl TopologyEnv,
    ) {
        let Phase::Preparing { ballot, promised, best } = &mut self.proposer.phase else { return };
        // A promise for an earlier ballot does not bind the acceptor for this one.
        if *ballot != response_ballot {
            return;
        }

        // Of the accepted proposals, only the one with the highest ballot matters. If any was chosen, this majority
        // includes one of its acceptors, and every later ballot has proposed the same ring.
        promised.insert(from);
        if accepted.as_ref().map(|(ballot, _)| *ballot) > best.as_ref().map(|(ballot, _)| *ballot) {
            *best = accepted;
        }
        if !self.ring.is_majority(promised) {
            return;
        }

        // An accepted proposal may already be chosen, so it must be proposed in place of any other.
        let best = best.take().map(|(_, ring)| ring);
        if best.is_some() {
            env.note(Counter::ProposalTakenOver);
        }
        let Some(ring) = best.or_else(|| self.proposed_ring().map(Arc::new)) else {
            self.proposer.phase = Phase::Idle;
            return;
        };

        // Phase 2: request the members' acceptance, and give this member's own.
        let accepted = BTreeSet::new();
        self.proposer.phase =
            Phase::Accepting { ballot: response_ballot, ring: ring.clone(), accepted };
        self.broadcast(|| Paxos::Accept { ballot: response_ballot, ring: ring.clone() }, env);
        if self.accept(response_ballot, ring, env) {
            self.accepted(self.config.node, response_ballot, env);
        }
    }

    /// Accepts a proposal. Returns false if a higher ballot has been promised.
    fn accept(&mut self, ballot: Ballot, ring: Arc<Ring>, env: &mut impl TopologyEnv) -> bool {
        if self.acceptor.promised.is_some_and(|promised| promised > ballot) {
            return false;
        }

        // An acceptance is also a promise. Otherwise a delayed proposal with a lower ballot could replace this one.
        self.acceptor = Acceptor { promised: Some(ballot), accepted: Some((ballot, ring)) };
        self.persist_acceptor(env);
        true
    }

    /// Handles an `Accept` as an acceptor.
    pub(super) fn on_accept(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        ring: Arc<Ring>,
        env: &mut impl TopologyEnv,
    ) {
        // Acceptors check the transition themselves, so no ring is chosen that breaks the overlap of quorums.
        if !self.is_member() || !self.ring.may_be_followed_by(&ring) {
            return;
        }

        let body = if self.accept(ballot, ring, env) {
            // Arm the timer, so that this acceptor drives the decision if the proposer dies.
            self.back_off(env);
            Paxos::Accepted { ballot }
        } else {
            self.refusal(ballot, env)
        };
        self.send(from, body, env);
    }

    /// Handles an `Accepted` as the proposer.
    pub(super) fn accepted(
        &mut self,
        from: NodeId,
        response_ballot: Ballot,
        env: &mut impl TopologyEnv,
    ) {
        let Phase::Accepting { ballot, ring, accepted } = &mut self.proposer.phase else { return };
        if *ballot != response_ballot {
            return;
        }

        // The ring is chosen once a majority has accepted it under one ballot.
        accepted.insert(from);
        if self.ring.is_majority(accepted) {
            let ring = ring.clone();
            self.decided(ring, env);
        }
    }

    /// Adopts the decided ring, and sends it to all old and new members.
    fn decided(&mut self, ring: Arc<Ring>, env: &mut impl TopologyEnv) {
        env.note(Counter::RingDecided);

        // A member that misses this message fetches the ring when it sees the new epoch.
        let mut all: BTreeSet<NodeId> = self.ring.members().keys().copied().collect();
        all.extend(ring.members().keys());
        all.remove(&self.config.node);
        self.adopt(ring.clone(), env);
        for node in all {
            self.send(node, TopologyBody::Ring(ring.clone()), env);
        }
    }

    /// Handles a `Refused`: an acceptor has promised a higher ballot, so this proposer backs off.
    pub(super) fn on_refused(
        &mut self,
        response_ballot: Ballot,
        promised: Ballot,
        env: &mut impl TopologyEnv,
    ) {
        self.proposer.round = self.proposer.round.max(promised.round);
        if self.proposer.ballot() == Some(response_ballot) {
            self.back_off(env);
        }
    }

    fn broadcast(&self, body: impl Fn() -> Paxos, env: &mut impl TopologyEnv) {
        for member in self.ring.members().keys().filter(|id| **id != self.config.node) {
            self.send(*member, body(), env);
        }
    }
}
