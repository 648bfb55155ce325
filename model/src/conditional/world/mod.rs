//! The states and actions of a conditional model.

mod coverage;
mod display;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

use kv::{
    core::{
        env::{Entry, ShardTimer},
        record::Record,
        ring::{NodeSet, Ring},
        time::{Micros, Timestamp},
        types::{Epoch, Key, NodeId},
    },
    node::durability::recovery::Recovered,
};
use rustc_hash::FxHashMap;
use sim::scenario::conditional::Op;
use stateright::{Model, Property};

use super::{
    history::{History, Outcome},
    node::{Effects, Event, Host, Node, Payload, number_in},
};
use crate::{
    coverage::Reached,
    world::{Hashed, KEY, broken::INVARIANT, transition::quietly},
};

pub const LINEARIZABLE: &str =
    "P19: conditional commands and plain requests are linearizable together";

/// A state that a model must reach, with its description.
pub type Goal = (&'static str, fn(&ConditionalModel, &World) -> bool);

/// A client's only operation.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub via: u32,
    pub op: Op,
    pub start: Start,
}

/// The earliest moment at which an operation starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Anytime,
    /// After the operation with this index has ended.
    After(usize),
    /// In the same step as the operation before it, at the same node.
    Pipelined,
    /// After all earlier operations have ended, and the last ring is decided.
    OnLastRing,
}

/// An event of a model's script. Each happens at any time after the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// A node's monotonic clock advances by this much, and the timer of its register machine fires.
    Tick(u32, Micros),
    /// A node's wall clock jumps ahead.
    Jump(u32, Micros),
    /// This much time passes for all nodes, while no plain write is in flight.
    Elapse(Micros),
    /// The same, once the replicas agree and the network is empty.
    Settle(Micros),
    Timer(u32, ShardTimer),
    Restart(u32),
}

/// A model of conditional commands on one key.
#[derive(Clone)]
pub struct ConditionalModel {
    /// The name by which `cargo model` selects it.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// The expected number of distinct states.
    pub states: usize,
    /// Each node's wall clock.
    pub(super) clocks: Vec<Timestamp>,
    /// The nodes that propose their own commands. The others submit them to the first replica.
    pub(super) proposers: Vec<u32>,
    /// Whether shards send their requests in batches.
    pub(super) batches: bool,
    /// The initial record, and the nodes that hold it.
    pub(super) initial: Option<(Record, Vec<u32>)>,
    pub(super) plans: Vec<Plan>,
    pub(super) script: Vec<Incident>,
    /// How many responses may be lost.
    pub(super) losses: u8,
    /// The rings that are decided, in order.
    pub(super) rings: Vec<Arc<Ring>>,
    pub(super) goals: Vec<Goal>,
    pub(super) reached: Reached,
}

/// A request in the network: its sender, its receiver and its content.
type Envelope = Hashed<(NodeId, NodeId, Payload)>;

/// A state of a model.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct World {
    pub(super) nodes: Vec<Hashed<Node>>,
    /// Sorted by fingerprint.
    network: Vec<Envelope>,
    pub(super) history: History,
    /// The number of the script's incidents that have happened.
    pub(super) incidents: usize,
    losses: u8,
    violation: Option<Arc<str>>,
    /// Whether the violation is a panic.
    has_panicked: bool,
}

/// A step of a model.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// A client starts its operation.
    Start(usize, Op, NodeId),
    /// A request arrives, and whether its response is lost.
    Deliver(Envelope, bool),
    /// A node learns the next ring. All nodes learn a final ring together.
    Adopt(NodeId),
    /// The next incident of the script happens.
    Script(Incident),
}

/// A node after an event, with its outputs.
type Transition = Rc<(Hashed<Node>, Vec<Envelope>, Vec<(usize, Outcome)>)>;

/// A history, and the value of a last read if there is one.
type Check = (History, Option<Option<i64>>);

thread_local! {
    /// The transitions by the fingerprints of the node and of the event. Most recur in many states.
    static TRANSITIONS: RefCell<FxHashMap<(u64, u64), Transition>> = RefCell::default();
    /// The violation that each check has found.
    static CHECKS: RefCell<FxHashMap<Check, Option<Arc<str>>>> = RefCell::default();
}

impl World {
    /// Returns why the history is not linearizable, or the message of a panic.
    pub fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }

    pub(super) fn node(&self, id: NodeId) -> &Hashed<Node> {
        &self.nodes[id.0 as usize - 1]
    }

    /// Runs an event, which is made only if its fingerprint is new for the node's state.
    fn transition(
        &self,
        id: NodeId,
        fingerprint: u64,
        event: impl FnOnce() -> Event,
    ) -> Transition {
        let node = self.node(id);
        let compute = || {
            let (next, Effects { sent, finished }) = node.after(&event());
            let sent = sent.into_iter().map(|(to, payload)| Hashed::new((id, to, payload)));
            Rc::new((Hashed::new(next), sent.collect(), finished))
        };
        TRANSITIONS.with_borrow_mut(|cache| {
            cache.entry((node.fingerprint(), fingerprint)).or_insert_with(compute).clone()
        })
    }

    fn handle(&mut self, id: NodeId, event: Event) {
        let event = Hashed::new(event);
        self.apply(&self.transition(id, event.fingerprint(), || Event::clone(&event)), false);
    }

    fn deliver(&mut self, envelope: &Envelope, loses_response: bool) {
        let (from, to, payload) = &**envelope;
        let transition =
            self.transition(*to, envelope.fingerprint(), || Event::Message(*from, payload.clone()));
        self.apply(&transition, loses_response);
    }

    /// Delivers the remaining requests of a shard's pull from one source.
    fn finish_pull(&mut self, from: NodeId, to: NodeId) {
        let is_next = |it: &Envelope| (it.0, it.1) == (from, to) && it.2.is_pull();
        while let Some(at) = self.network.iter().position(is_next) {
            let envelope = self.network.remove(at);
            self.deliver(&envelope, false);
        }
    }

    fn apply(&mut self, transition: &Transition, loses_response: bool) {
        let (node, sent, finished) = &**transition;
        self.nodes[node.host.id.0 as usize - 1] = node.clone();
        for (index, outcome) in finished.iter() {
            self.history.finish(*index, *outcome);
        }
        for envelope in sent {
            if envelope.2.is_response() {
                if !loses_response {
                    self.deliver(envelope, false);
                }
            } else if let Err(at) =
                self.network.binary_search_by_key(&envelope.fingerprint(), Hashed::fingerprint)
            {
                self.network.insert(at, envelope.clone());
            }
        }
    }

    /// Returns whether the receiver of a request has its ring. Until then it would drop the request, and the sender retry.
    fn is_deliverable(&self, envelope: &Envelope) -> bool {
        envelope.2.epoch() <= self.node(envelope.1).host.ring.epoch()
    }

    /// Returns whether a request changes neither its receiver nor, through the response, its sender. It never will,
    /// because ballots, versions and epochs only grow. A batch, though, may be taken again later.
    fn is_obsolete(&self, envelope: &Envelope) -> bool {
        let is_no_op = |envelope: &Envelope| {
            let (from, to, payload) = &**envelope;
            let after = self
                .transition(*to, envelope.fingerprint(), || Event::Message(*from, payload.clone()));
            (after.0.fingerprint() == self.node(*to).fingerprint() && after.2.is_empty())
                .then_some(after)
        };
        let ends_there =
            |response: &Envelope| is_no_op(response).is_some_and(|after| after.1.is_empty());
        !envelope.2.is_submit()
            && self.is_deliverable(envelope)
            && is_no_op(envelope).is_some_and(|after| after.1.iter().all(ends_there))
    }

    pub(super) fn newest_ring(&self) -> &Arc<Ring> {
        self.nodes
            .iter()
            .map(|node| &node.host.ring)
            .max_by_key(|ring| ring.epoch())
            .expect("a node")
    }

    /// Returns the values that a read from a majority, of both replica sets, can find.
    fn readable(&self) -> BTreeSet<Option<i64>> {
        let ring = self.newest_ring();
        let owners = ring.owners(ring.slot_of(KEY));
        let records: Vec<_> =
            owners.all().iter().map(|id| self.node(*id).shard.record(KEY)).collect();
        let positions = |subset: u32| (0..records.len()).filter(move |at| subset & (1 << at) != 0);
        let is_majority = |subset: u32, of: NodeSet| {
            2 * positions(subset).filter(|at| of.contains(*at)).count() > of.len()
        };
        let quorums = (0..1 << records.len())
            .filter(|it| is_majority(*it, owners.old()) && is_majority(*it, owners.new_set()));
        let newest =
            |subset| positions(subset).filter_map(|at| records[at].clone()).reduce(Record::merge);
        quorums.map(|subset| newest(subset)?.value.as_ref().map(number_in)).collect()
    }
}

impl ConditionalModel {
    /// Appends the firing of a shard's timer to the script.
    pub fn with_timer(mut self, node: NodeId, timer: ShardTimer) -> Self {
        self.script.push(Incident::Timer(node.0, timer));
        self
    }

    /// Returns the write that explains the initial record.
    fn initial_write(&self) -> Option<Op> {
        let value = self.initial.as_ref()?.0.value.as_ref()?;
        Some(if value.deadline().is_some() { Op::SetExpiring } else { Op::Set }(number_in(value)))
    }

    fn check(&self, world: &World) -> Option<Arc<str>> {
        let initial = self.initial_write();
        // What a plain read finds near the expiry time depends on its own clock.
        let reads = match initial {
            Some(Op::SetExpiring(_)) => vec![None],
            _ => world.readable().into_iter().map(Some).collect(),
        };
        reads.into_iter().find_map(|last| {
            let check = || world.history.check(initial, last).err().map(Arc::from);
            CHECKS.with_borrow_mut(|cache| {
                cache.entry((world.history.clone(), last)).or_insert_with(check).clone()
            })
        })
    }

    /// Returns the ring after a node's, if it is decided. A joint ring ends once its pullers have synced.
    fn next_ring(&self, world: &World, node: &Node) -> Option<&Arc<Ring>> {
        let current = &node.host.ring;
        let next = self.rings.iter().find(|ring| ring.epoch() > current.epoch())?;
        let has_synced =
            |id: &NodeId| world.node(*id).host.synced.iter().all(|epoch| *epoch >= current.epoch());
        (!current.is_joint() || current.reporters().iter().all(has_synced)).then_some(next)
    }

    fn is_possible(&self, world: &World, incident: Incident) -> bool {
        let is_writing = |(index, plan): (usize, &Plan)| {
            matches!(plan.op, Op::Set(_) | Op::Unlink)
                && world.history.outcome(index) == Some(Outcome::InFlight)
        };
        let is_quiet = || !self.plans.iter().enumerate().any(is_writing);
        let agrees =
            |node: &Hashed<Node>| node.shard.record(KEY) == world.nodes[0].shard.record(KEY);
        match incident {
            Incident::Elapse(_) => is_quiet(),
            Incident::Settle(_) => {
                is_quiet() && world.network.is_empty() && world.nodes.iter().all(agrees)
            }
            Incident::Tick(..)
            | Incident::Jump(..)
            | Incident::Timer(..)
            | Incident::Restart(_) => true,
        }
    }

    fn step(&self, world: &World, action: &Action) -> Option<World> {
        let mut next = world.clone();
        match *action {
            Action::Start(index, op, node) => {
                let later = self.plans[index + 1..].iter();
                let pipelined = later.take_while(|plan| plan.start == Start::Pipelined);
                let ops = [op].into_iter().chain(pipelined.map(|plan| plan.op));
                let ops: Vec<_> = (index..).zip(ops).collect();
                for (index, op) in ops.iter() {
                    next.history.start(*index, *op);
                }
                next.handle(node, Event::Clients(ops));
            }
            Action::Deliver(ref envelope, loses_response) => {
                next.network.retain(|other| other.fingerprint() != envelope.fingerprint());
                next.losses -= u8::from(loses_response);
                next.deliver(envelope, loses_response);
                if envelope.2.is_pull() {
                    next.finish_pull(envelope.0, envelope.1);
                }
            }
            Action::Adopt(node) => {
                let ring = self.next_ring(world, world.node(node))?;
                let is_learner = |id: &NodeId| *id == node || !ring.is_joint();
                for id in world.nodes.iter().map(|node| node.host.id).filter(is_learner) {
                    next.handle(id, Event::Ring(ring.clone()));
                }
            }
            Action::Script(incident) => self.run(&mut next, incident),
        }
        let mut network = std::mem::take(&mut next.network);
        network.retain(|envelope| !next.is_obsolete(envelope));
        next.network = network;
        next.violation = self.check(&next);
        Some(next)
    }

    fn run(&self, world: &mut World, incident: Incident) {
        world.incidents += 1;
        match incident {
            Incident::Tick(node, time) => world.handle(NodeId(node), Event::Tick(time)),
            Incident::Jump(node, time) => world.handle(NodeId(node), Event::Elapse(time)),
            Incident::Elapse(time) | Incident::Settle(time) => {
                for node in 1..=self.clocks.len() as u32 {
                    world.handle(NodeId(node), Event::Elapse(time));
                }
            }
            Incident::Timer(node, timer) => world.handle(NodeId(node), Event::Timer(timer)),
            Incident::Restart(node) => {
                world.handle(NodeId(node), Event::Restart);
                for index in (0..self.plans.len()).filter(|index| self.plans[*index].via == node) {
                    if world.history.outcome(index) == Some(Outcome::InFlight) {
                        world.history.finish(index, Outcome::Unknown);
                    }
                }
            }
        }
    }
}

impl Model for ConditionalModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let node = |(id, now): (u32, &Timestamp)| {
            let held = self.initial.iter().filter(|(_, holders)| holders.contains(&id));
            let entries = held.flat_map(|(record, _)| {
                let floor = Entry::ClockFloor(record.version.timestamp.successor());
                [floor, Entry::Record(Key::trusted(KEY), record.clone())]
            });
            let records = Recovered::replay(entries);
            let host = Host {
                id: NodeId(id),
                ring: self.rings[0].clone(),
                now: *now,
                uptime: Micros(0),
                proposes: self.proposers.contains(&id),
                batches: self.batches,
                journal: self.script.contains(&Incident::Restart(id)).then(|| records.clone()),
                ops: BTreeMap::new(),
                horizon: Timestamp(0),
                record: None,
                synced: [Epoch(0); 2],
            };
            Hashed::new(Node::start(host, records).0)
        };
        vec![World {
            nodes: (1..).zip(&self.clocks).map(node).collect(),
            network: Vec::new(),
            history: History(vec![None; self.plans.len()]),
            incidents: 0,
            losses: self.losses,
            violation: None,
            has_panicked: false,
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.violation.is_some() {
            return;
        }
        let has_ended =
            |index| world.history.outcome(index).is_some_and(|it| it != Outcome::InFlight);
        for (index, plan) in self.plans.iter().enumerate() {
            let may_start = match plan.start {
                Start::Anytime => true,
                Start::After(other) => has_ended(other),
                Start::Pipelined => false,
                Start::OnLastRing => {
                    (0..index).all(has_ended) && self.rings.last() == Some(world.newest_ring())
                }
            };
            if may_start && world.history.outcome(index).is_none() {
                actions.push(Action::Start(index, plan.op, NodeId(plan.via)));
            }
        }
        for envelope in world.network.iter().filter(|envelope| world.is_deliverable(envelope)) {
            actions.push(Action::Deliver(envelope.clone(), false));
            if world.losses > 0 && !envelope.2.is_submit() {
                actions.push(Action::Deliver(envelope.clone(), true));
            }
        }
        let behind = world.nodes.iter().filter(|node| self.next_ring(world, node).is_some());
        actions.extend(behind.map(|node| Action::Adopt(node.host.id)));
        let incident = self.script.get(world.incidents).filter(|it| self.is_possible(world, **it));
        actions.extend(incident.map(|incident| Action::Script(*incident)));
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let step = || self.step(world, &action).inspect(|next| self.cover(world, &action, next));
        quietly(step).unwrap_or_else(|panic| {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
            let violation = Some(message.unwrap_or("a step panicked").into());
            Some(World { violation, has_panicked: true, ..world.clone() })
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let safety = Property::always(LINEARIZABLE, |_, world: &World| {
            world.has_panicked || world.violation.is_none()
        });
        let invariant = Property::always(INVARIANT, |_, world: &World| !world.has_panicked);
        let goals =
            self.goals.iter().map(|(name, is_reached)| Property::sometimes(name, *is_reached));
        [safety, invariant].into_iter().chain(goals).collect()
    }
}
