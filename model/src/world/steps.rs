//! What a node does when something happens to it, and what comes of it.

use std::sync::Arc;

use kv::{
    core::{
        env::{Reply, Request, ShardTimer, TopologyTimer},
        message::{Body, KeyAnswer, Paxos, ShardBody, TopologyBody},
        quorum::Level,
        record::{Record, Version},
        shard::SILENT_ROUNDS,
        types::{NodeId, RequestId},
    },
    node::Alarm,
};
use stateright::semantics::register::{RegisterOp, RegisterRet};

use super::{
    ClusterModel, Envelope, Hashed, KEY, ModelState, NodeState, Outcome, broken,
    reactions::{Effect, Happening, Reaction, Told},
};
use crate::actor::State;

/// Whether a message may change its receiver, now or later, while that one does not crash.
fn may_matter(receiver: &State, body: &Body) -> bool {
    let State { shard, topology, .. } = receiver;
    let promised = topology.acceptor().promised;
    match body {
        Body::Topology(TopologyBody::Paxos(paxos)) => match paxos {
            // The next ballot of a proposer is above all that it promised, to itself too.
            Paxos::Promise { ballot, .. } | Paxos::Accepted { ballot } => {
                topology.ballot() == Some(*ballot) || promised.is_none_or(|p| p < *ballot)
            }
            // Refused at once: who asked goes on as if it had heard nothing.
            Paxos::Prepare { ballot } | Paxos::Accept { ballot, .. } => {
                promised.is_none_or(|p| p <= *ballot)
            }
            Paxos::Refused { .. } => true,
        },
        Body::Shard(ShardBody::KeyAnswer(answer)) => match answer {
            KeyAnswer::Written { op, newer, .. } => {
                let has_seen = |version: &Version| shard.has_seen(version.timestamp);
                shard.may_await(*op) || !newer.as_ref().is_none_or(has_seen)
            }
            KeyAnswer::Fenced { op } | KeyAnswer::TooLate { op } => shard.may_await(*op),
            KeyAnswer::Found { op, record, horizon } => {
                let seen = record.as_ref().map_or(*horizon, |record| record.version.timestamp);
                shard.may_await(*op) || !shard.has_seen(seen)
            }
        },
        Body::KeyRequest(_) | Body::Shard(_) | Body::Topology(_) | Body::Gossip(_) => true,
    }
}

impl ClusterModel {
    /// Something happens to a node.
    pub(super) fn step(&self, world: &mut ModelState, node: NodeId, happens: &Happening<'_>) {
        let at = node.0 as usize - 1;
        let before = world.nodes[at].clone();
        let reaction = self.reaction(at, &before, happens);
        let Some(after) = &reaction.after else {
            world.broken = Some(broken::INVARIANT);
            return;
        };
        world.nodes[at] = after.clone();
        if reaction.goes_back {
            world.broken = self.is_broken_by_going_back(world, node, before.version());
        }
        self.take(world, at, &reaction.effects);
        if self.forgets {
            self.forget_dead_messages(world);
            self.forget_fenced_messages(world);
        }
        if world.has_two_values_of_one_version() {
            world.broken = Some(broken::P9);
        }
    }

    /// What it breaks that a node no longer has this version of the key. No owner may lose it, on its own
    /// ring: and who is none may forget it once each owner of the newest ring has it.
    fn is_broken_by_going_back(
        &self,
        world: &ModelState,
        node: NodeId,
        before: Option<Version>,
    ) -> Option<&'static str> {
        let NodeState { record, .. } = &*world.nodes[node.0 as usize - 1];
        let ring = world.nodes[node.0 as usize - 1].topology.ring();
        let is_owner = ring.owners(ring.slot_of(KEY)).position(node).is_some();
        if is_owner || record.is_some() {
            return Some(broken::P2);
        }
        self.owned(world).any(|held| held < before).then_some(broken::DROPPED)
    }

    /// Drops answers that nobody awaits, and proposals that come too late: their arrival changes nothing,
    /// now or later. That a node which may crash remembers afterwards what it promised, or under which
    /// names it asked, is not to be taken for granted.
    fn forget_dead_messages(&self, world: &mut ModelState) {
        let mut network = std::mem::take(&mut world.network);
        network.retain(|envelope| {
            let receiver = &world.nodes[envelope.to.0 as usize - 1];
            self.may_crash(world, envelope.to) || may_matter(receiver, &envelope.message.body)
        });
        world.network = network;
    }

    /// Drops messages of older epochs than that of their receiver, once it is seen that they do nothing:
    /// epochs only grow, so they never will. That a crash makes none forget its epoch is not taken for
    /// granted.
    pub(super) fn forget_fenced_messages(&self, world: &mut ModelState) {
        let mut network = std::mem::take(&mut world.network);
        network.retain(|envelope| {
            let node = &world.nodes[envelope.to.0 as usize - 1];
            let is_old = envelope.message.epoch < node.shard.epoch();
            !is_old || self.may_crash(world, envelope.to) || {
                let reaction = self.on_arrival(world, envelope);
                !reaction.is_silent || !reaction.is_same
            }
        });
        world.network = network;
    }

    /// What a node would do if a message arrived now.
    pub(super) fn on_arrival(
        &self,
        world: &ModelState,
        envelope: &Hashed<Envelope>,
    ) -> Arc<Reaction> {
        let at = envelope.to.0 as usize - 1;
        self.reaction(at, &world.nodes[at], &Happening::Arrives(envelope))
    }

    pub(super) fn take(&self, world: &mut ModelState, at: usize, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Sends(envelope) => world.insert(envelope.clone()),
                Effect::Answers(request, reply) => {
                    self.answered(world, at, *request, reply.clone());
                }
                Effect::Arms(timer) => {
                    if !world.timers[at].contains(timer) {
                        world.timers_mut(at).insert(*timer);
                    }
                }
            }
        }
    }

    pub(super) fn ask(&self, world: &mut ModelState, client: usize) {
        let Some(mut ask) = self.next_ask(world, client).cloned() else { return };
        let number = world.clients[client].outcomes.len();
        let needs = match &mut ask.request {
            Request::Get { level, .. } | Request::Put { level, .. } if level.is_majority() => {
                world.newest_ended(self)
            }
            // As a connection does, with room for all keys.
            Request::Get { level: Level::Session, at_least, .. } => {
                let seen = world.clients[client].outcomes.iter().filter_map(Outcome::version).max();
                *at_least = seen;
                seen
            }
            Request::Get { .. } | Request::Put { .. } | Request::Restore { .. } => None,
        };
        world.clients_mut()[client].waiting = Some(needs);
        if let Some((tester, _)) = &mut world.history {
            let op = match &ask.request {
                Request::Put { value, .. } => RegisterOp::Write(value.clone()),
                Request::Get { .. } => RegisterOp::Read,
                Request::Restore { .. } => unreachable!("no model restores a backup"),
            };
            (*tester, _) = self.reactions.tell(tester, (client, number), &Told::Invoked(op));
        }
        let request = RequestId((client as u64) << 8 | number as u64);
        self.step(world, ask.node, &Happening::Asked(request, &ask.request));
    }

    fn answered(&self, world: &mut ModelState, at: usize, request: RequestId, reply: Reply) {
        let client = usize::try_from(request.0 >> 8).expect("few clients");
        let number = usize::try_from(request.0 & 0xff).expect("few requests");
        // A node that crashed cannot answer: its client has gone on.
        let is_awaited = world.clients[client].outcomes.len() == number;
        let Some(needs) = world.clients_mut()[client].waiting.take_if(|_| is_awaited) else {
            return;
        };
        if let Reply::Written(version) = &reply
            && Some(*version) <= needs
        {
            world.broken = Some(broken::P6);
        }
        if let Reply::Found(record) = &reply {
            // Whoever finds nothing may be told of a tombstone that was collected.
            let is_collected =
                record.is_none() && needs.is_some_and(|needs| needs.timestamp <= world.collected());
            if !is_collected && record.as_ref().map(|record| record.version) < needs {
                let level = self.setup.plans[client][number].request.level();
                let is_session = level == Level::Session;
                world.broken = Some(if is_session { broken::P7 } else { broken::P3_P4 });
            }
            if !self.was_written(world, record.as_ref()) {
                world.broken = Some(broken::P0);
            }
        }
        if let Some((tester, agrees)) = &mut world.history {
            let answer = match &reply {
                Reply::Written(_) => Some(RegisterRet::WriteOk),
                Reply::Found(found) => Some(RegisterRet::ReadOk(
                    found.as_ref().and_then(|record| record.value.clone()),
                )),
                // It may have happened, or may happen still: it stays open.
                Reply::Listed(..) | Reply::Failed(_) => None,
            };
            if let Some(answer) = answer {
                let (told, is_consistent) =
                    self.reactions.tell(tester, (client, number), &Told::Returned(answer));
                (*tester, *agrees) = (told, *agrees && is_consistent);
            }
        }
        // A step takes a node to one ring at most, and answers come after that.
        let epoch = world.nodes[at].shard.epoch();
        world.clients_mut()[client].outcomes.push(Outcome::Answered { reply, epoch });
    }

    /// Whether a request wrote what was found.
    pub(super) fn was_written(&self, world: &ModelState, found: Option<&Record>) -> bool {
        let Some(record) = found else { return true };
        world.clients.iter().zip(&self.setup.plans).any(|(client, plan)| {
            let begun = client.outcomes.len() + usize::from(client.waiting.is_some());
            plan.iter().take(begun).enumerate().any(|(number, ask)| {
                let failed = |outcome: &Outcome| match outcome {
                    Outcome::Answered { reply: Reply::Failed(failure), .. } => {
                        failure.is_definite()
                    }
                    Outcome::Answered { .. } | Outcome::Unknown => false,
                };
                // A value that has a deadline may be over.
                let is_it = matches!(&ask.request, Request::Put { value, .. } if *value == record.value
                    || record.value.is_none()
                        && value.as_ref().is_some_and(|value| value.deadline().is_some()));
                is_it && !client.outcomes.get(number).is_some_and(failed)
            })
        })
    }

    pub(super) fn crash(&self, world: &mut ModelState, node: NodeId, happens: &Happening<'_>) {
        let at = node.0 as usize - 1;
        world.timers_mut(at).clear();
        for (client, plan) in world.clients_mut().iter_mut().zip(&self.setup.plans) {
            let asked = plan.get(client.outcomes.len()).is_some_and(|ask| ask.node == node);
            if asked && client.waiting.take().is_some() {
                client.outcomes.push(Outcome::Unknown);
            }
        }
        self.step(world, node, happens);
    }

    pub(super) fn fire(&self, world: &mut ModelState, node: NodeId, timer: Alarm) {
        // One firing stands for as many as it takes until an owner counts as silent, or until a proposer
        // that heard another takes its turn.
        let times = match timer {
            Alarm::Shard(_, ShardTimer::Pull) => SILENT_ROUNDS,
            Alarm::Topology(TopologyTimer::Propose) => 2,
            Alarm::Shard(..) | Alarm::Topology(_) | Alarm::Detector => 1,
        };
        for turn in 0..times {
            let proposes = world.nodes[node.0 as usize - 1].topology.ballot().is_some();
            if turn > 0 && timer == Alarm::Topology(TopologyTimer::Propose) && proposes {
                break;
            }
            world.timers_mut(node.0 as usize - 1).remove(&timer);
            self.step(world, node, &Happening::Fires(timer));
        }
    }
}
