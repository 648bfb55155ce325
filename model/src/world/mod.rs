//! The world of a model: nodes, the messages between them, clients, and what may still go wrong.
//!
//! stateright's own `ActorModel` is not used: it forgets deliveries without an effect, so that a
//! network never falls silent, and it does not bound how many messages are lost or how often nodes
//! crash. The actors are stateright's all the same.

mod actions;
mod envelope;
pub mod react;
mod reactions;
mod setup;
pub mod steps;

use std::{collections::BTreeSet, sync::Arc};

use kv::{
    core::{
        env::{Failure, Reply},
        message::{Body, KeyRequest},
        record::{Record, Version},
        ring::{RING_SIZE, Ring},
        time::Timestamp,
        types::{Epoch, Key, NodeId},
    },
    node::Alarm,
};
use stateright::{
    Model, Property,
    actor::{Actor as _, Id, Out},
    semantics::register::Register,
};

use self::reactions::{Happening, Reactions, Tester};
pub use self::{
    envelope::{Envelope, Hashed},
    reactions::NodeState,
    setup::{Ask, Budget, KEY, Setup, delete, get, hands_over, put, put_until, ring_of},
};
use crate::actor::{Node, node_of};

/// How a request ended for its client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// It was answered.
    Answered {
        /// What it was answered.
        reply: Reply,
        /// On which ring its node did so.
        epoch: Epoch,
    },
    /// Its node crashed.
    Unknown,
}

/// A client: asks one request after the other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Client {
    /// How the requests ended.
    pub outcomes: Vec<Outcome>,
    /// One is under way. The version that it must find, if it is a read that promises any, or beat, if it is a
    /// write that promises that.
    pub waiting: Option<Option<Version>>,
}

/// A state. It shares with the one before it what the step between them left alone.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct ModelState {
    /// The nodes.
    pub nodes: Vec<Hashed<NodeState>>,
    /// Their timers that are armed.
    pub timers: Arc<Vec<BTreeSet<Alarm>>>,
    /// Messages on their way, in the order of their hashes.
    pub network: Vec<Hashed<Envelope>>,
    /// The clients.
    pub clients: Arc<Vec<Client>>,
    /// What may still go wrong.
    pub budget: Budget,
    /// How many comparisons of digests were made at the end.
    pub rounds: usize,
    /// What stateright's tester was told, and whether it agrees.
    pub history: Option<(Hashed<Tester>, bool)>,
    /// How many rings of the setup's list are decided.
    pub decided: usize,
    /// Which changes of the setup's list were asked for.
    pub changes: Vec<bool>,
    /// A promise that a step broke.
    pub broken: Option<&'static str>,
}

/// What happens next.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// A client asks its next request.
    Ask(usize),
    /// A message arrives.
    Deliver(Hashed<Envelope>),
    /// A message is lost.
    Lose(Hashed<Envelope>),
    /// A message arrives, and will arrive once more.
    Double(Hashed<Envelope>),
    /// A timer fires.
    Fire(NodeId, Alarm),
    /// A node crashes, and starts again from its journal.
    Crash(NodeId),
    /// The same, and its disk did not have all of it yet.
    LosePower(NodeId),
    /// The next ring of the setup's list is decided.
    Decide,
    /// A node learns of this ring of the setup's list.
    Learn(NodeId, usize),
    /// Somebody asks for this change of the setup's list.
    Change(usize),
}

/// A model: its setup, and what must hold.
pub struct ClusterModel {
    /// What decides it.
    pub setup: Setup,
    rings: Vec<Arc<Ring>>,
    held: Vec<Arc<[(Key, Record)]>>,
    properties: Vec<Property<ClusterModel>>,
    /// Whether messages that do nothing, now or later, are dropped.
    forgets: bool,
    /// For each ring that ends a change: who must have reported before it is decided.
    reporters: Vec<BTreeSet<NodeId>>,
    reactions: Reactions,
}

/// Why a step broke a promise.
pub mod broken {
    /// The core's own checks.
    pub const INVARIANT: &str = "the core's invariants hold";
    /// P0.
    pub const P0: &str = "P0: a read finds what was written, or nothing";
    /// P1.
    pub const P1: &str = "P1: quiet owners are equal, and not older than an ok write";
    /// P2.
    pub const P2: &str = "P2: a replica's version never goes back";
    /// P3 and P4.
    pub const P3_P4: &str = "P3, P4: quorum reads see quorum writes and reads that ended before";
    /// P6, and more: writes beat what reads found, too.
    pub const P6: &str = "P6: quorum writes beat quorum writes and reads that ended before";
    /// P7.
    pub const P7: &str = "P7: a session reads what it wrote or read before, or newer, or fails";
    /// What a node that gives up a slot must have made sure of.
    pub const DROPPED: &str = "nobody drops what an owner of the newest ring lacks";
    /// P11.
    pub const P11: &str = "P11: once a tombstone is collected no owner has what it hid";
    /// P9.
    pub const P9: &str = "P9: a version names one write";
}

impl ClusterModel {
    /// A model in which only the promises that every step keeps are looked at.
    pub fn new(setup: Setup) -> Self {
        let rings = match setup.rings.is_empty() {
            true => vec![Arc::new(ring_of(setup.clocks.len(), RING_SIZE))],
            false => setup.rings.clone(),
        };
        let always = |name, holds| Property::always(name, holds);
        // All that a step can break: what is left out here would end paths and not be told.
        let properties = vec![
            always(broken::INVARIANT, |_, world: &ModelState| {
                world.broken != Some(broken::INVARIANT)
            }),
            always(broken::P0, |_, world| world.broken != Some(broken::P0)),
            always(broken::P2, |_, world| world.broken != Some(broken::P2)),
            always(broken::P3_P4, |_, world| world.broken != Some(broken::P3_P4)),
            always(broken::P6, |_, world| world.broken != Some(broken::P6)),
            always(broken::P7, |_, world| world.broken != Some(broken::P7)),
            always(broken::P9, |_, world| world.broken != Some(broken::P9)),
            always(broken::DROPPED, |_, world| world.broken != Some(broken::DROPPED)),
        ];
        let nodes = (0..setup.clocks.len()).map(|at| node_of(Id::from(at)));
        let held = nodes.map(|node| setup.held(&rings[0], node)).collect();
        let ends = |[last, next]: &[Arc<Ring>; 2]| {
            last.after(&BTreeSet::new(), true).is_some_and(|ring| ring == **next)
        };
        let reporters = rings
            .array_windows()
            .map(|two| if ends(two) { two[0].reporters() } else { BTreeSet::new() });
        let reporters = reporters.collect();
        let reactions = Reactions::new();
        Self { setup, rings, held, properties, forgets: true, reporters, reactions }
    }

    /// The same, but every message stays on its way until it arrives or is lost: as in the simulation.
    pub fn without_forgetting(self) -> Self {
        Self { forgets: false, ..self }
    }

    /// The rings of the model, in their order.
    pub fn rings(&self) -> &[Arc<Ring>] {
        &self.rings
    }

    /// Something else that must hold.
    pub fn always(mut self, name: &'static str, holds: fn(&Self, &ModelState) -> bool) -> Self {
        self.properties.push(Property::always(name, holds));
        self
    }

    /// Something that must be possible.
    pub fn sometimes(mut self, name: &'static str, holds: fn(&Self, &ModelState) -> bool) -> Self {
        self.properties.push(Property::sometimes(name, holds));
        self
    }

    /// P11: nobody holds what a tombstone hid that was collected.
    pub fn buries(self) -> Self {
        self.always(broken::P11, |_, world| {
            let collected = world.collected();
            !world.held().flatten().any(|record| record.version.timestamp < collected)
        })
    }

    /// P1, which is looked at when nothing is left to happen.
    pub fn converges(self) -> Self {
        self.always(broken::P1, Self::is_equal).sometimes("all is quiet", Self::is_quiescent)
    }

    /// The versions that the owners of the newest ring have, old and new.
    pub fn owned(&self, world: &ModelState) -> impl Iterator<Item = Option<Version>> {
        let ring = &self.rings[world.decided - 1];
        let owners = ring.owners(ring.slot_of(KEY)).all().iter();
        owners.map(|owner| world.nodes[owner.0 as usize - 1].version())
    }

    fn is_equal(&self, world: &ModelState) -> bool {
        if !self.is_quiescent(world) {
            return true;
        }
        let held: Vec<_> = world.held().collect();
        let version = held[0].as_ref().map(|record| record.version);
        let outcomes = world.clients.iter().flat_map(|client| &client.outcomes);
        let newest = outcomes.filter_map(Outcome::version).max();
        held.iter().all(|record| *record == held[0]) && version >= newest
    }

    fn node(&self, at: usize) -> Node {
        Node {
            ring: self.rings[0].clone(),
            now: Timestamp::from_micros(self.setup.clocks[at]),
            keeps_journal: self.setup.budget.crashes > 0,
            collects: self.setup.budget.collects > 0,
            max_hints: self.setup.max_hints,
            held: self.held[at].clone(),
        }
    }

    /// What a client asks next.
    fn next_ask(&self, world: &ModelState, client: usize) -> Option<&Ask> {
        let Client { outcomes, waiting } = &world.clients[client];
        let is_next = |ask: &&Ask| !self.setup.dead.contains(&ask.node);
        match waiting {
            Some(_) => None,
            None => self.setup.plans[client].get(outcomes.len()).filter(is_next),
        }
    }

    /// Whether all clients are through with their plans.
    pub fn is_served(&self, world: &ModelState) -> bool {
        let mut all = world.clients.iter().zip(&self.setup.plans);
        all.all(|(client, plan)| client.outcomes.len() == plan.len())
    }

    /// The comparisons of digests at the end: each node with each other.
    fn rounds(&self) -> usize {
        let nodes = self.setup.clocks.len();
        if self.setup.converges { nodes * (nodes - 1) } else { 0 }
    }

    /// Whether nothing is left to happen.
    pub fn is_quiescent(&self, world: &ModelState) -> bool {
        world.network.is_empty() && self.is_served(world) && world.rounds == self.rounds()
    }
}

impl ModelState {
    fn timers_mut(&mut self, at: usize) -> &mut BTreeSet<Alarm> {
        &mut Arc::make_mut(&mut self.timers)[at]
    }

    fn clients_mut(&mut self) -> &mut [Client] {
        Arc::make_mut(&mut self.clients).as_mut_slice()
    }

    fn insert(&mut self, envelope: Hashed<Envelope>) {
        let at = self.network.partition_point(|other| other.fingerprint() < envelope.fingerprint());
        self.network.insert(at, envelope);
    }

    fn remove(&mut self, envelope: &Hashed<Envelope>) {
        let at = self.network.iter().position(|other| other == envelope);
        self.network.remove(at.expect("only messages on their way arrive"));
    }

    fn has_two_values_of_one_version(&self) -> bool {
        let held = || self.nodes.iter().filter_map(|node| node.record.as_ref());
        // A value that has a deadline may be over for one of them.
        let in_the_end = |record: &Record| record.clone().at(Timestamp(u64::MAX));
        let differ =
            |one: &Record, other: &Record| one != other && in_the_end(one) != in_the_end(other);
        held().any(|one| held().any(|other| one.version == other.version && differ(one, other)))
    }

    /// The newest version that a request at QUORUM or above ended with.
    fn newest_ended(&self, cluster: &ClusterModel) -> Option<Version> {
        let all = self.clients.iter().zip(&cluster.setup.plans);
        let ended = all.flat_map(|(client, plan)| client.outcomes.iter().zip(plan));
        let majority = ended.filter(|(_, ask)| ask.request.level().is_majority());
        majority.filter_map(|(outcome, _)| outcome.version()).max()
    }

    /// What a client was answered, and on which rings.
    pub fn answers(&self, client: usize) -> impl Iterator<Item = (&Reply, Epoch)> {
        self.clients[client].outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Answered { reply, epoch } => Some((reply, *epoch)),
            Outcome::Unknown => None,
        })
    }

    /// What a client was answered.
    pub fn replies(&self, client: usize) -> impl Iterator<Item = &Reply> {
        self.answers(client).map(|(reply, _)| reply)
    }

    /// Whether a client's request ended in this failure.
    pub fn has_failure(&self, failure: Failure) -> bool {
        let mut all = (0..self.clients.len()).flat_map(|client| self.replies(client));
        all.any(|reply| *reply == Reply::Failed(failure))
    }

    /// Whether a write that was issued again is on its way.
    pub fn has_reissued(&self) -> bool {
        let is_it =
            |body: &Body| matches!(body, Body::KeyRequest(KeyRequest::Write { again: true, .. }));
        self.network.iter().any(|envelope| is_it(&envelope.message.body))
    }

    /// The last tombstones that were collected anywhere are of this time, or there were none.
    pub fn collected(&self) -> Timestamp {
        let slot = self.nodes[0].topology.ring().slot_of(KEY);
        self.nodes.iter().map(|node| node.shard.horizon(slot)).max().unwrap_or_default()
    }

    /// Whether a tombstone was collected anywhere.
    pub fn has_collected(&self) -> bool {
        self.collected().0 > 0
    }

    /// What each owner holds.
    pub fn held(&self) -> impl Iterator<Item = Option<Record>> {
        self.nodes.iter().map(|node| node.record.clone())
    }
}

impl Outcome {
    /// The version that an ok request is about.
    pub fn version(&self) -> Option<Version> {
        let Outcome::Answered { reply, .. } = self else { return None };
        match reply {
            Reply::Written(version) => Some(*version),
            Reply::Found(record) => record.as_ref().map(|record| record.version),
            Reply::Listed(..) | Reply::Failed(_) => None,
        }
    }
}

impl Model for ClusterModel {
    type State = ModelState;
    type Action = Action;

    fn init_states(&self) -> Vec<ModelState> {
        let mut world = ModelState {
            nodes: Vec::new(),
            timers: Arc::new(vec![BTreeSet::new(); self.setup.clocks.len()]),
            network: Vec::new(),
            clients: Arc::new(vec![Client::default(); self.setup.plans.len()]),
            budget: self.setup.budget,
            rounds: 0,
            history: self
                .setup
                .is_register
                .then(|| (Hashed::new(Tester::new(Register(None))), true)),
            decided: 1,
            changes: vec![false; self.setup.changes.len()],
            broken: None,
        };
        for at in 0..self.setup.clocks.len() {
            let mut out = Out::new();
            let state = self.node(at).on_start(Id::from(at), &None, &mut out);
            world.nodes.push(Hashed::new(NodeState::new(state)));
            let (effects, _) = self.effects(at, out);
            self.take(&mut world, at, &effects);
        }
        vec![world]
    }

    fn actions(&self, world: &ModelState, actions: &mut Vec<Action>) {
        if world.broken.is_some() {
            return;
        }
        // Faults end before the owners compare their digests for the last time.
        let is_faulty = world.rounds == 0;
        let clients = 0..world.clients.len();
        actions.extend(clients.filter(|c| self.next_ask(world, *c).is_some()).map(Action::Ask));
        for (at, envelope) in world.network.iter().enumerate() {
            if at > 0 && world.network[at - 1] == *envelope || !self.can_arrive(world, envelope) {
                continue;
            }
            actions.push(Action::Deliver(envelope.clone()));
            if is_faulty && world.budget.losses > 0 {
                actions.push(Action::Lose(envelope.clone()));
            }
            if is_faulty && world.budget.doubles > 0 {
                actions.push(Action::Double(envelope.clone()));
            }
        }
        if is_faulty {
            let nodes = (0..world.nodes.len()).map(|at| node_of(Id::from(at)));
            for node in nodes.filter(|node| self.may_crash(world, *node)) {
                actions.push(Action::Crash(node));
                if world.nodes[node.0 as usize - 1].safe.is_some() {
                    actions.push(Action::LosePower(node));
                }
            }
        }
        self.timer_actions(world, actions);
        self.ring_actions(world, actions);
    }

    fn next_state(&self, world: &ModelState, action: Action) -> Option<ModelState> {
        let mut next = world.clone();
        self.spend(&mut next, &action);
        match action {
            Action::Ask(client) => self.ask(&mut next, client),
            Action::Fire(node, timer) => self.fire(&mut next, node, timer),
            Action::Crash(node) => self.crash(&mut next, node, &Happening::Crashes),
            Action::LosePower(node) => self.crash(&mut next, node, &Happening::LosesPower),
            Action::Lose(envelope) => next.remove(&envelope),
            Action::Deliver(envelope) => {
                next.remove(&envelope);
                self.step(&mut next, envelope.to, &Happening::Arrives(&envelope));
            }
            Action::Double(envelope) => {
                self.step(&mut next, envelope.to, &Happening::Arrives(&envelope));
            }
            Action::Decide => next.decided += 1,
            Action::Learn(node, ring) => {
                self.step(&mut next, node, &Happening::Learns(ring));
            }
            Action::Change(at) => {
                next.changes[at] = true;
                self.step(&mut next, self.setup.changes[at].0, &Happening::Changes(at));
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.properties.clone()
    }
}
