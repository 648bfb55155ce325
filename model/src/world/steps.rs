//! Model steps: applying a node's reaction to the state, and checking the per-step properties.
//!
//! A *stimulus* is one input of a node, and its *reaction* is the node's next state with its effects. A step records
//! the property that it violates in the state's `broken`. To *prune* is to drop the messages that can never have an
//! effect, which merges the states that differ only in them. `at` is a node's index, and `number` is a request's
//! position in its client's plan.

use std::sync::Arc;

use kv::{
    core::{
        env::{Reply, Request, ShardTimer, TopologyTimer},
        message::{Body, KeyAnswer, Paxos, ShardBody, TopologyBody},
        quorum::Level,
        record::{Record, Version},
        shard::SILENT_ROUNDS,
        types::{NodeId, RequestId, Value},
    },
    node::Alarm,
};
use stateright::semantics::register::{RegisterOp, RegisterRet};

use super::{
    ClusterModel, Envelope, Hashed, KEY, ModelState, Outcome, broken,
    transition_cache::{Effect, HistoryEvent, Reaction, Stimulus},
};
use crate::actor::{State, index_of};

/// A request id holds the client's index and, in this many low bits, the request's position in the client's plan.
const NUMBER_BITS: u32 = 8;

/// Returns whether a message may affect its receiver, now or later, provided that the receiver does not crash.
fn may_matter(receiver: &State, body: &Body) -> bool {
    let State { shard, topology, .. } = receiver;
    let promised = topology.acceptor().promised;

    match body {
        Body::Topology(TopologyBody::Paxos(paxos)) => match paxos {
            // A response matters to the current ballot, or to a future one. A proposer's next ballot is above every
            // ballot that it has promised, including its own.
            Paxos::Promise { ballot, .. } | Paxos::Accepted { ballot } => {
                let is_current = topology.ballot() == Some(*ballot);
                let may_be_used_later = promised.is_none_or(|promised| promised < *ballot);
                is_current || may_be_used_later
            }
            // A lower ballot is rejected immediately, and the proposer continues as if it had no response.
            Paxos::Prepare { ballot } | Paxos::Accept { ballot, .. } => {
                promised.is_none_or(|promised| promised <= *ballot)
            }
            Paxos::Refused { .. } => true,
        },
        // Even a response that no operation awaits may advance the receiver's clock.
        Body::Shard(ShardBody::KeyAnswer(answer)) => match answer {
            KeyAnswer::Written { op, newer, .. } => {
                let advances_clock =
                    newer.is_some_and(|version| !shard.has_seen(version.timestamp));
                shard.may_await(*op) || advances_clock
            }
            KeyAnswer::Fenced { op } | KeyAnswer::TooLate { op } => shard.may_await(*op),
            KeyAnswer::Found { op, record, horizon } => {
                let timestamp = record.as_ref().map_or(*horizon, |found| found.version.timestamp);
                shard.may_await(*op) || !shard.has_seen(timestamp)
            }
        },
        _ => true,
    }
}

/// Returns whether a request writes this record's value. A value with a TTL may be returned as a tombstone.
fn is_source_of(request: &Request, record: &Record) -> bool {
    let Request::Put { value, .. } = request else { return false };
    let expires = value.as_ref().is_some_and(|value| value.deadline().is_some());
    *value == record.value || (expires && record.value.is_none())
}

/// Returns whether a request failed with an error that promises that nothing was applied.
fn is_definite_failure(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Answered { reply: Reply::Failed(failure), .. } if failure.is_definite())
}

/// Returns the result with which a reply completes its operation in the history.
fn register_result(reply: &Reply) -> Option<RegisterRet<Option<Value>>> {
    match reply {
        Reply::Written(_) => Some(RegisterRet::WriteOk),
        Reply::Found(found) => {
            let value = found.as_ref().and_then(|record| record.value.clone());
            Some(RegisterRet::ReadOk(value))
        }
        // A failed operation may have taken effect, or still may, so it stays open in the history.
        Reply::Listed(..) | Reply::Failed(_) => None,
    }
}

impl ClusterModel {
    /// Applies a stimulus to a node.
    pub(super) fn step(&self, world: &mut ModelState, node: NodeId, stimulus: &Stimulus<'_>) {
        let at = index_of(node);
        let before = world.nodes[at].clone();
        let reaction = self.reaction(at, &before, stimulus);
        let Some(after) = &reaction.after else {
            // The core panicked, so the node has no next state.
            world.broken = Some(broken::INVARIANT);
            return;
        };

        world.nodes[at] = after.clone();
        if reaction.has_regressed {
            world.broken = self.regression_violation(world, node, before.version());
        }

        self.apply_effects(world, at, &reaction.effects);
        if self.prunes {
            self.prune_dead_messages(world);
            self.prune_fenced_messages(world);
        }

        if reaction.changes_record && world.has_two_values_of_one_version() {
            world.broken = Some(broken::P9);
        }
    }

    /// Returns the property, if any, that a node violates by losing this version of the key. A replica on the node's
    /// own ring must never lose it. Any other node may drop it once every replica of the latest ring has it.
    fn regression_violation(
        &self,
        world: &ModelState,
        node: NodeId,
        before: Option<Version>,
    ) -> Option<&'static str> {
        let state = world.node(node);
        let ring = state.topology.ring();
        let is_owner = ring.owners(ring.slot_of(KEY)).position(node).is_some();
        if is_owner || state.record.is_some() {
            return Some(broken::P2);
        }

        let is_missing_on_replica = self.owned(world).any(|held| held < before);
        if is_missing_on_replica { Some(broken::DROPPED) } else { None }
    }

    /// Prunes responses that no operation awaits, and outdated proposals, since they can never have an effect. Messages
    /// to a node that may still crash are kept: the model must not assume that it remembers its promises and operation
    /// ids.
    fn prune_dead_messages(&self, world: &mut ModelState) {
        let mut network = std::mem::take(&mut world.network);
        network.retain(|envelope| {
            let receiver = world.node(envelope.to);
            self.may_crash(world, envelope.to) || may_matter(receiver, &envelope.message.body)
        });
        world.network = network;
    }

    /// Prunes messages from an epoch older than their receiver's, after checking that they have no effect. Epochs only
    /// grow, so they never will. Messages to a node that may still crash are kept: the model must not assume that it
    /// remembers its epoch.
    pub(super) fn prune_fenced_messages(&self, world: &mut ModelState) {
        let mut network = std::mem::take(&mut world.network);
        network.retain(|envelope| {
            let is_old = envelope.message.epoch < world.node(envelope.to).shard.epoch();
            !is_old
                || self.may_crash(world, envelope.to)
                || self.on_arrival(world, envelope).has_effect()
        });
        world.network = network;
    }

    /// Returns the receiver's reaction if a message arrived now.
    pub(super) fn on_arrival(
        &self,
        world: &ModelState,
        envelope: &Hashed<Envelope>,
    ) -> Arc<Reaction> {
        let at = index_of(envelope.to);
        self.reaction(at, &world.nodes[at], &Stimulus::Arrives(envelope))
    }

    /// Applies the messages, replies and timers of a node's step.
    pub(super) fn apply_effects(&self, world: &mut ModelState, at: usize, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Sends(envelope) => world.insert(envelope.clone()),
                Effect::Answers(request, reply) => {
                    self.on_reply(world, at, *request, reply.clone());
                }
                Effect::Arms(timer) => {
                    // `timers_mut` copies the timers that states share, so call it only for a real change.
                    if !world.timers[at].contains(timer) {
                        world.timers_mut(at).insert(*timer);
                    }
                }
            }
        }
    }

    /// Submits a client's next request, and notes the version against which its reply is checked.
    pub(super) fn submit(&self, world: &mut ModelState, client: usize) {
        let Some(mut planned) = self.next_request(world, client).cloned() else { return };
        let number = world.clients[client].outcomes.len();

        let required_version = match &mut planned.request {
            Request::Get { level, .. } | Request::Put { level, .. } if level.is_majority() => {
                world.newest_completed(self)
            }
            // Track the session's version as a connection does, with unlimited capacity.
            Request::Get { level: Level::Session, at_least, .. } => {
                let seen = world.clients[client].outcomes.iter().filter_map(Outcome::version).max();
                *at_least = seen;
                seen
            }
            Request::Get { .. } | Request::Put { .. } | Request::Restore { .. } => None,
        };
        world.clients_mut()[client].waiting = Some(required_version);

        if let Some((tester, _)) = &mut world.history {
            let op = match &planned.request {
                Request::Put { value, .. } => RegisterOp::Write(value.clone()),
                Request::Get { .. } => RegisterOp::Read,
                Request::Restore { .. } => unreachable!("no model restores a backup"),
            };
            let event = HistoryEvent::Invoked(op);
            // Only a return can make the history non-linearizable.
            let (extended, _is_consistent) =
                self.reactions.extend_history(tester, client, number, &event);
            *tester = extended;
        }

        let request = RequestId((client as u64) << NUMBER_BITS | number as u64);
        self.step(world, planned.node, &Stimulus::Request(request, &planned.request));
    }

    /// Completes a client's request, and checks its reply against the version that `submit` noted.
    fn on_reply(&self, world: &mut ModelState, at: usize, request: RequestId, reply: Reply) {
        let client = usize::try_from(request.0 >> NUMBER_BITS).expect("few clients");
        let number = usize::try_from(request.0 % (1 << NUMBER_BITS)).expect("few requests");

        // Ignore a reply to a request that its client abandoned when the node crashed.
        if world.clients[client].outcomes.len() != number {
            return;
        }
        let waiting = world.clients_mut()[client].waiting.take();
        let Some(required_version) = waiting else { return };

        let level = self.setup.plans[client][number].request.level();
        let violation = match &reply {
            Reply::Written(version) => {
                let is_superseded = required_version.is_some_and(|required| *version <= required);
                if is_superseded { Some(broken::P6) } else { None }
            }
            Reply::Found(record) => {
                self.read_violation(world, record.as_ref(), level, required_version)
            }
            Reply::Listed(..) | Reply::Failed(_) => None,
        };
        world.broken = violation.or(world.broken);

        if let Some((tester, is_linearizable)) = &mut world.history
            && let Some(result) = register_result(&reply)
        {
            let event = HistoryEvent::Returned(result);
            let (extended, is_consistent) =
                self.reactions.extend_history(tester, client, number, &event);
            *tester = extended;
            *is_linearizable &= is_consistent;
        }

        // A step installs at most one ring, and its replies come after that.
        let epoch = world.nodes[at].shard.epoch();
        world.clients_mut()[client].outcomes.push(Outcome::Answered { reply, epoch });
    }

    /// Returns the property, if any, that a read violates by finding this record.
    fn read_violation(
        &self,
        world: &ModelState,
        found: Option<&Record>,
        level: Level,
        required: Option<Version>,
    ) -> Option<&'static str> {
        if !self.was_written(world, found) {
            return Some(broken::P0);
        }

        // Without a required version, no result is stale.
        let required = required?;
        let is_stale = match found {
            Some(record) => record.version < required,
            // An empty result may stand for a purged tombstone.
            None => required.timestamp > world.collected(),
        };
        if !is_stale {
            return None;
        }
        Some(if level == Level::Session { broken::P7 } else { broken::P3_P4 })
    }

    /// Returns whether some request wrote the record that a read returned.
    pub(super) fn was_written(&self, world: &ModelState, found: Option<&Record>) -> bool {
        let Some(record) = found else { return true };

        for (client, plan) in world.clients.iter().zip(&self.setup.plans) {
            let completed = client.outcomes.len();
            let begun = if client.waiting.is_some() { completed + 1 } else { completed };

            for (number, planned) in plan.iter().take(begun).enumerate() {
                let was_rejected = client.outcomes.get(number).is_some_and(is_definite_failure);
                if is_source_of(&planned.request, record) && !was_rejected {
                    return true;
                }
            }
        }
        false
    }

    /// Crashes and restarts a node. The stimulus determines whether it loses its unsynced records.
    pub(super) fn crash(&self, world: &mut ModelState, node: NodeId, stimulus: &Stimulus<'_>) {
        let at = index_of(node);
        world.timers_mut(at).clear();

        // The node's clients never learn whether their requests took effect.
        for (client, plan) in world.clients_mut().iter_mut().zip(&self.setup.plans) {
            let is_coordinator =
                plan.get(client.outcomes.len()).is_some_and(|planned| planned.node == node);
            if is_coordinator && client.waiting.is_some() {
                client.waiting = None;
                client.outcomes.push(Outcome::Unknown);
            }
        }

        self.step(world, node, stimulus);
    }

    /// Fires a timer. One action stands for as many firings as the node needs before it acts.
    pub(super) fn fire(&self, world: &mut ModelState, node: NodeId, timer: Alarm) {
        match timer {
            // A replica counts as silent only after several rounds.
            Alarm::Shard(_, ShardTimer::Pull) => {
                for _ in 0..SILENT_ROUNDS {
                    self.fire_once(world, node, timer);
                }
            }
            // A proposer that has deferred to another proposes only at the second firing.
            Alarm::Topology(TopologyTimer::Propose) => {
                self.fire_once(world, node, timer);
                if world.node(node).topology.ballot().is_none() {
                    self.fire_once(world, node, timer);
                }
            }
            Alarm::Shard(..)
            | Alarm::Topology(_)
            | Alarm::Detector
            | Alarm::Registers
            | Alarm::Batches => self.fire_once(world, node, timer),
        }
    }

    fn fire_once(&self, world: &mut ModelState, node: NodeId, timer: Alarm) {
        world.timers_mut(index_of(node)).remove(&timer);
        self.step(world, node, &Stimulus::Fires(timer));
    }
}
