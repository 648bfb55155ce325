//! The cluster model: nodes, messages in flight, clients, and the remaining fault budget.
//!
//! stateright's own `ActorModel` is not used. It ignores deliveries that have no effect, so the network never drains,
//! and it cannot bound the number of lost messages or crashes. The nodes are still stateright actors.

mod actions;
mod coverage;
mod envelope;
mod setup;
pub(crate) mod steps;
pub mod transition;
mod transition_cache;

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

pub(crate) use self::setup::final_ring;
use self::transition_cache::{ReactionCache, Stimulus, Tester};
pub use self::{
    envelope::{Envelope, Hashed},
    setup::{
        Budget, KEY, PlannedRequest, Setup, delete, get, is_handover_message, put, put_until,
        ring_of,
    },
    transition_cache::NodeState,
};
use crate::{
    actor::{Node, index_of, node_at},
    coverage::Reached,
};

/// The outcome of a request, as its client sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The client got a reply.
    Answered {
        /// The reply.
        reply: Reply,
        /// The coordinator's epoch when it replied.
        epoch: Epoch,
    },
    /// The coordinator crashed.
    Unknown,
}

/// A client, which submits its requests one at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Client {
    /// The outcomes of its completed requests.
    pub outcomes: Vec<Outcome>,
    /// `None` unless a request is in flight. The inner value is the version that a read must at least return, or that
    /// a
    /// write must exceed, if its level guarantees one.
    pub waiting: Option<Option<Version>>,
}

/// A state of the model. It shares all unchanged parts with its predecessor.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct ModelState {
    /// The nodes.
    pub nodes: Vec<Hashed<NodeState>>,
    /// The armed timers of each node.
    pub timers: Arc<Vec<BTreeSet<Alarm>>>,
    /// The messages in flight, ordered by hash.
    pub network: Vec<Hashed<Envelope>>,
    /// The clients.
    pub clients: Arc<Vec<Client>>,
    /// The remaining fault budget.
    pub budget: Budget,
    /// The number of final anti-entropy passes that have been started.
    pub rounds: usize,
    /// stateright's linearizability tester, and whether the history is linearizable so far.
    pub history: Option<(Hashed<Tester>, bool)>,
    /// The number of the setup's rings that have been decided.
    pub decided: usize,
    /// For each of the setup's changes, whether it has been requested.
    pub changes: Vec<bool>,
    /// The property that a step violated, if any.
    pub broken: Option<&'static str>,
}

/// A transition of the model.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// The client with this index submits its next request.
    Ask(usize),
    /// A message arrives.
    Deliver(Hashed<Envelope>),
    /// A message is lost.
    Lose(Hashed<Envelope>),
    /// A message arrives, and a duplicate stays in flight.
    Double(Hashed<Envelope>),
    /// A timer fires.
    Fire(NodeId, Alarm),
    /// A node crashes and restarts from its journal.
    Crash(NodeId),
    /// A node crashes and restarts without its unsynced records.
    LosePower(NodeId),
    /// The setup's next ring is decided.
    Decide,
    /// A node learns of the setup's ring with this index.
    Learn(NodeId, usize),
    /// An operator requests the setup's change with this index.
    Change(usize),
}

/// A model: a setup and its properties.
pub struct ClusterModel {
    /// The model's parameters.
    pub setup: Setup,
    rings: Vec<Arc<Ring>>,
    /// The initial records of each node, by its index. Indices, called `at`, count from 0, and node ids from 1.
    held: Vec<Arc<[(Key, Record)]>>,
    properties: Vec<Property<ClusterModel>>,
    /// Whether messages that can never have an effect are pruned.
    prunes: bool,
    /// At index `i`, the nodes that must report before the ring after `rings[i]` is decided.
    reporters: Vec<BTreeSet<NodeId>>,
    reactions: ReactionCache,
    /// The kinds of action that have had an effect so far.
    reached: Reached,
}

/// The names of the safety properties that a step can violate.
pub mod broken {
    /// The core's own assertions.
    pub const INVARIANT: &str = "the core's invariants hold";
    /// P0, read validity.
    pub(crate) const P0: &str = "P0: a read finds what was written, or nothing";
    /// P1, convergence.
    pub(crate) const P1: &str = "P1: quiet owners are equal, and not older than an ok write";
    /// P2, monotonic replicas.
    pub(crate) const P2: &str = "P2: a replica's version never goes back";
    /// P3 and P4, quorum visibility and monotonic reads.
    pub(crate) const P3_P4: &str =
        "P3, P4: quorum reads see quorum writes and reads that ended before";
    /// P6, write order, strengthened: a write also supersedes what earlier reads returned.
    pub(crate) const P6: &str = "P6: quorum writes beat quorum writes and reads that ended before";
    /// P7, session guarantees.
    pub(crate) const P7: &str =
        "P7: a session reads what it wrote or read before, or newer, or fails";
    /// A node drops a record only after every replica has it.
    pub(crate) const DROPPED: &str = "nobody drops what an owner of the newest ring lacks";
    /// P11, no resurrection.
    pub(crate) const P11: &str = "P11: once a tombstone is collected no owner has what it hid";
    /// P9, unique versions.
    pub(crate) const P9: &str = "P9: a version names one write";
}

/// Returns the nodes that must report before `next` follows `last`: none, unless it completes a change.
fn reporters_between(last: &Ring, next: &Ring) -> BTreeSet<NodeId> {
    let completes_change = final_ring(last).is_some_and(|ring| ring == *next);
    if completes_change { last.reporters() } else { BTreeSet::new() }
}

/// Returns whether two records have the same version but come from different writes.
fn is_version_reused(one: &Record, other: &Record) -> bool {
    if one.version != other.version || one == other {
        return false;
    }

    // A value with a TTL may have expired on only one of the nodes, so compare them once both have expired.
    let end_of_time = Timestamp(u64::MAX);
    one.clone().at(end_of_time) != other.clone().at(end_of_time)
}

impl ClusterModel {
    /// Creates a model with only the properties that are checked at every step.
    pub fn new(setup: Setup) -> Self {
        let rings = if setup.rings.is_empty() {
            vec![Arc::new(ring_of(setup.clocks.len(), RING_SIZE))]
        } else {
            setup.rings.clone()
        };
        let nodes = (0..setup.clocks.len()).map(node_at);
        let held = nodes.map(|node| setup.initial_records(&rings[0], node)).collect();
        let reporters =
            rings.windows(2).map(|pair| reporters_between(&pair[0], &pair[1])).collect();

        let properties = Self::step_properties();
        let reactions = ReactionCache::new();
        let reached = Reached::default();
        Self { setup, rings, held, properties, prunes: true, reporters, reactions, reached }
    }

    /// Lists every property that a step can violate. The violation of an unlisted one would silently end a path.
    fn step_properties() -> Vec<Property<Self>> {
        // A property's condition is a function pointer, which cannot capture a name, so this cannot be a
        // loop.
        let always = Property::<Self>::always;
        vec![
            always(broken::INVARIANT, |_, world| world.broken != Some(broken::INVARIANT)),
            always(broken::P0, |_, world| world.broken != Some(broken::P0)),
            always(broken::P2, |_, world| world.broken != Some(broken::P2)),
            always(broken::P3_P4, |_, world| world.broken != Some(broken::P3_P4)),
            always(broken::P6, |_, world| world.broken != Some(broken::P6)),
            always(broken::P7, |_, world| world.broken != Some(broken::P7)),
            always(broken::P9, |_, world| world.broken != Some(broken::P9)),
            always(broken::DROPPED, |_, world| world.broken != Some(broken::DROPPED)),
        ]
    }

    /// Disables pruning, so that every message stays in flight until it is delivered or lost, as in the simulation.
    pub fn without_pruning(self) -> Self {
        Self { prunes: false, ..self }
    }

    /// Returns the model's rings, in order.
    pub(crate) fn rings(&self) -> &[Arc<Ring>] {
        &self.rings
    }

    /// Adds a property that must hold in every state.
    pub fn always(mut self, name: &'static str, holds: fn(&Self, &ModelState) -> bool) -> Self {
        self.properties.push(Property::always(name, holds));
        self
    }

    /// Adds a property that must hold in some reachable state.
    pub fn sometimes(mut self, name: &'static str, holds: fn(&Self, &ModelState) -> bool) -> Self {
        self.properties.push(Property::sometimes(name, holds));
        self
    }

    /// Adds P11: no node holds a value that a purged tombstone deleted.
    pub(crate) fn forbids_resurrection(self) -> Self {
        self.always(broken::P11, |_, world| {
            let collected = world.collected();
            !world.held().flatten().any(|record| record.version.timestamp < collected)
        })
    }

    /// Adds P1, which is checked in quiescent states.
    pub(crate) fn converges(self) -> Self {
        self.always(broken::P1, Self::has_converged).sometimes("all is quiet", Self::is_quiescent)
    }

    /// Returns the key's version on each old and new replica of the latest decided ring.
    pub(crate) fn owned(&self, world: &ModelState) -> impl Iterator<Item = Option<Version>> {
        let ring = &self.rings[world.decided - 1];
        let owners = ring.owners(ring.slot_of(KEY)).all().iter();
        owners.map(|owner| world.node(*owner).version())
    }

    /// Checks P1: once quiescent, all nodes hold the same record, which is at least as new as any that a client saw.
    fn has_converged(&self, world: &ModelState) -> bool {
        if !self.is_quiescent(world) {
            return true;
        }

        let held: Vec<_> = world.held().collect();
        let version = held[0].as_ref().map(|record| record.version);
        let outcomes = world.clients.iter().flat_map(|client| &client.outcomes);
        let newest = outcomes.filter_map(Outcome::version).max();
        held.iter().all(|record| *record == held[0]) && version >= newest
    }

    /// Returns the actor of the node with this index.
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

    /// Returns the request that a client can submit next.
    fn next_request(&self, world: &ModelState, client: usize) -> Option<&PlannedRequest> {
        let Client { outcomes, waiting } = &world.clients[client];
        if waiting.is_some() {
            return None;
        }

        let planned = self.setup.plans[client].get(outcomes.len())?;
        if self.setup.dead.contains(&planned.node) { None } else { Some(planned) }
    }

    /// Returns whether all clients have completed their plans.
    pub(crate) fn is_served(&self, world: &ModelState) -> bool {
        let mut clients = world.clients.iter().zip(&self.setup.plans);
        clients.all(|(client, plan)| client.outcomes.len() == plan.len())
    }

    /// Returns the number of final anti-entropy passes: one for each ordered pair of nodes.
    fn rounds(&self) -> usize {
        let nodes = self.setup.clocks.len();
        if self.setup.converges { nodes * (nodes - 1) } else { 0 }
    }

    /// Returns whether the network is empty, and all requests and final anti-entropy passes are done.
    pub(crate) fn is_quiescent(&self, world: &ModelState) -> bool {
        world.network.is_empty() && self.is_served(world) && world.rounds == self.rounds()
    }
}

impl ModelState {
    fn node(&self, id: NodeId) -> &Hashed<NodeState> {
        &self.nodes[index_of(id)]
    }

    /// Faults stop before the final anti-entropy passes.
    fn allows_faults(&self) -> bool {
        self.rounds == 0
    }

    fn timers_mut(&mut self, at: usize) -> &mut BTreeSet<Alarm> {
        &mut Arc::make_mut(&mut self.timers)[at]
    }

    fn clients_mut(&mut self) -> &mut [Client] {
        Arc::make_mut(&mut self.clients).as_mut_slice()
    }

    /// Adds a message to the network. The order by hash makes states equal that differ only in the order of sending.
    fn insert(&mut self, envelope: Hashed<Envelope>) {
        let at = self.network.partition_point(|other| other.fingerprint() < envelope.fingerprint());
        self.network.insert(at, envelope);
    }

    fn remove(&mut self, envelope: &Hashed<Envelope>) {
        let at = self.network.iter().position(|other| other == envelope);
        self.network.remove(at.expect("the message is in flight"));
    }

    fn has_two_values_of_one_version(&self) -> bool {
        let held = || self.nodes.iter().filter_map(|node| node.record.as_ref());
        held().any(|one| held().any(|other| is_version_reused(one, other)))
    }

    /// Returns the newest version that a completed request at QUORUM or above wrote or returned.
    fn newest_completed(&self, cluster: &ClusterModel) -> Option<Version> {
        let mut newest: Option<Version> = None;
        for (client, plan) in self.clients.iter().zip(&cluster.setup.plans) {
            for (outcome, planned) in client.outcomes.iter().zip(plan) {
                if planned.request.level().is_majority() {
                    newest = newest.max(outcome.version());
                }
            }
        }
        newest
    }

    /// Returns a client's replies, each with its coordinator's epoch.
    pub fn answers(&self, client: usize) -> impl Iterator<Item = (&Reply, Epoch)> {
        self.clients[client].outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Answered { reply, epoch } => Some((reply, *epoch)),
            Outcome::Unknown => None,
        })
    }

    /// Returns a client's replies.
    pub fn replies(&self, client: usize) -> impl Iterator<Item = &Reply> {
        self.answers(client).map(|(reply, _)| reply)
    }

    /// Returns whether any request ended in this failure.
    pub(crate) fn has_failure(&self, failure: Failure) -> bool {
        let mut all = (0..self.clients.len()).flat_map(|client| self.replies(client));
        all.any(|reply| *reply == Reply::Failed(failure))
    }

    /// Returns whether a reissued write is in flight.
    pub(crate) fn has_reissued(&self) -> bool {
        let is_reissue =
            |body: &Body| matches!(body, Body::KeyRequest(KeyRequest::Write { again: true, .. }));
        self.network.iter().any(|envelope| is_reissue(&envelope.message.body))
    }

    /// Returns the highest GC horizon of the key's slot on any node, or zero if nothing was purged.
    pub(crate) fn collected(&self) -> Timestamp {
        let slot = self.nodes[0].topology.ring().slot_of(KEY);
        self.nodes.iter().map(|node| node.shard.horizon(slot)).max().unwrap_or_default()
    }

    /// Returns whether any node has purged a tombstone.
    pub(crate) fn has_collected(&self) -> bool {
        self.collected().0 > 0
    }

    /// Returns each node's record of the key.
    pub fn held(&self) -> impl Iterator<Item = Option<Record>> {
        self.nodes.iter().map(|node| node.record.clone())
    }
}

impl Outcome {
    /// Returns the version that a successful request wrote or returned.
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
        let is_linearizable = true;
        let empty_history = || (Hashed::new(Tester::new(Register(None))), is_linearizable);
        let mut world = ModelState {
            nodes: Vec::new(),
            timers: Arc::new(vec![BTreeSet::new(); self.setup.clocks.len()]),
            network: Vec::new(),
            clients: Arc::new(vec![Client::default(); self.setup.plans.len()]),
            budget: self.setup.budget,
            rounds: 0,
            history: self.setup.is_register.then(empty_history),
            decided: 1, // The nodes start with the first ring.
            changes: vec![false; self.setup.changes.len()],
            broken: None,
        };

        for at in 0..self.setup.clocks.len() {
            let mut out = Out::new();
            let no_journal = None;
            let state = self.node(at).on_start(Id::from(at), &no_journal, &mut out);
            world.nodes.push(Hashed::new(NodeState::new(state)));
            let (effects, _is_silent) = self.effects(at, out);
            self.apply_effects(&mut world, at, &effects);
        }
        vec![world]
    }

    fn actions(&self, world: &ModelState, actions: &mut Vec<Action>) {
        // A path ends at its first violation.
        if world.broken.is_some() {
            return;
        }

        let is_ready = |client: &usize| self.next_request(world, *client).is_some();
        actions.extend((0..world.clients.len()).filter(is_ready).map(Action::Ask));
        self.message_actions(world, actions);
        self.crash_actions(world, actions);
        self.timer_actions(world, actions);
        self.ring_actions(world, actions);
    }

    fn next_state(&self, world: &ModelState, action: Action) -> Option<ModelState> {
        let mut next = world.clone();
        self.spend(&mut next, &action);

        match action {
            Action::Ask(client) => self.submit(&mut next, client),
            Action::Fire(node, timer) => self.fire(&mut next, node, timer),
            Action::Crash(node) => self.crash(&mut next, node, &Stimulus::Crashes),
            Action::LosePower(node) => self.crash(&mut next, node, &Stimulus::LosesPower),
            Action::Lose(ref envelope) => next.remove(envelope),
            Action::Deliver(ref envelope) => {
                next.remove(envelope);
                self.step(&mut next, envelope.to, &Stimulus::Arrives(envelope));
            }
            Action::Double(ref envelope) => {
                // The message is not removed, and so stays in flight as its own duplicate.
                self.step(&mut next, envelope.to, &Stimulus::Arrives(envelope));
            }
            Action::Decide => next.decided += 1,
            Action::Learn(node, ring) => {
                self.step(&mut next, node, &Stimulus::Learns(ring));
            }
            Action::Change(index) => {
                next.changes[index] = true;
                let (node, _) = self.setup.changes[index];
                self.step(&mut next, node, &Stimulus::Changes(index));
            }
        }

        self.cover(world, &action, &next);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.properties.clone()
    }
}
