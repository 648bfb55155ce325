//! The states and actions of a conditional model.
//!
//! A bare `u32` is a node's id, from 1. An operation is identified by its index in the model's plans. A *plain*
//! request is one that is not conditional. A *joint* ring has old and new replicas, and the *final* ring ends the
//! change.

mod coverage;
mod display;
mod network;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kv::{
    core::{
        env::{Entry, ShardTimer},
        quorum::Level,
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
    actor::index_of,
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
    /// The id of the coordinator.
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
    /// This timer of a node's shard fires.
    Timer(u32, ShardTimer),
    /// A node crashes and restarts from its journal.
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
    /// The level of plain requests.
    pub(super) level: Level,
    /// The initial record, and the nodes that hold it.
    pub(super) initial: Option<(Record, Vec<u32>)>,
    pub(super) plans: Vec<Plan>,
    pub(super) script: Vec<Incident>,
    /// How many responses may be lost.
    pub(super) losses: u8,
    /// The rings that are decided, in order.
    pub(super) rings: Vec<Arc<Ring>>,
    pub(super) goals: Vec<Goal>,
    /// The kinds of action that have had an effect so far.
    pub(super) reached: Reached,
}

/// A message in flight.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct Envelope {
    from: NodeId,
    to: NodeId,
    payload: Payload,
}

/// A state of a model.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct World {
    pub(super) nodes: Vec<Hashed<Node>>,
    /// The requests in flight, sorted by fingerprint.
    network: Vec<Hashed<Envelope>>,
    pub(super) history: History,
    /// The number of the script's incidents that have happened.
    pub(super) incidents: usize,
    /// How many more responses may be lost.
    losses: u8,
    /// Why the history is not linearizable, or the message of a panic. Such a state has no successors.
    violation: Option<Arc<str>>,
    /// Whether the violation is a panic.
    has_panicked: bool,
}

/// The values of `loses_response` in a delivery.
const LOSE_RESPONSE: bool = true;
const KEEP_RESPONSE: bool = false;

/// A step of a model.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// The client with this index starts its operation, with this node as the coordinator.
    Start(usize, Op, NodeId),
    /// A request arrives. The flag is `LOSE_RESPONSE` or `KEEP_RESPONSE`.
    Deliver(Hashed<Envelope>, bool),
    /// A node learns the next ring. All nodes learn a final ring together.
    Adopt(NodeId),
    /// The next incident of the script happens.
    Script(Incident),
}

/// The inputs of a linearizability check, and the key of its cache. Several models may share that cache.
#[derive(PartialEq, Eq, Hash)]
struct Check {
    /// The write that explains the model's initial record.
    initial: Option<Op>,
    history: History,
    /// `None` if no read follows the history. Otherwise the value that this read finds, if any.
    last: Option<Option<i64>>,
}

thread_local! {
    /// The violation that each check has found.
    static CHECKS: RefCell<FxHashMap<Check, Option<Arc<str>>>> = RefCell::default();
}

impl World {
    /// Returns why the history is not linearizable, or the message of a panic.
    pub fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }

    pub(super) fn node(&self, id: NodeId) -> &Hashed<Node> {
        &self.nodes[index_of(id)]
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

        // A subset of the replicas has one bit for each position in `records`.
        let mut values = BTreeSet::new();
        for subset in 0..(1_u32 << records.len()) {
            let positions = (0..records.len()).filter(|at| subset & (1 << at) != 0);
            let is_quorum = is_majority(positions.clone(), owners.old())
                && is_majority(positions.clone(), owners.new_set());
            if !is_quorum {
                continue;
            }

            let newest = positions.filter_map(|at| records[at].clone()).reduce(Record::merge);
            let value = newest.and_then(|record| record.value);
            values.insert(value.as_ref().map(number_in));
        }
        values
    }

    /// Returns whether all nodes have the same record of the key.
    fn has_converged(&self) -> bool {
        let first = self.nodes[0].shard.record(KEY);
        self.nodes.iter().all(|node| node.shard.record(KEY) == first)
    }
}

/// Returns whether these positions in a replica list include a majority of `replicas`.
fn is_majority(positions: impl Iterator<Item = usize>, replicas: NodeSet) -> bool {
    let included = positions.filter(|at| replicas.contains(*at)).count();
    2 * included > replicas.len()
}

impl Check {
    /// Returns why the history is not linearizable, from the cache if possible.
    fn violation(self) -> Option<Arc<str>> {
        CHECKS.with_borrow_mut(|cache| {
            if let Some(known) = cache.get(&self) {
                return known.clone();
            }

            let violation = self.history.check(self.initial, self.last).err().map(Arc::<str>::from);
            cache.insert(self, violation.clone());
            violation
        })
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
        let (record, _) = self.initial.as_ref()?;
        let value = record.value.as_ref()?;
        let number = number_in(value);
        Some(if value.deadline().is_some() { Op::SetExpiring(number) } else { Op::Set(number) })
    }

    /// Returns why the history is not linearizable, if one more read from some majority shows that.
    fn check(&self, world: &World) -> Option<Arc<str>> {
        let initial = self.initial_write();
        let check_with = |last| Check { initial, history: world.history.clone(), last }.violation();

        // The result of a plain read near the expiry time depends on its own clock, so no read is added.
        if matches!(initial, Some(Op::SetExpiring(_))) {
            return check_with(None);
        }
        world.readable().into_iter().find_map(|found| check_with(Some(found)))
    }

    /// Returns the ring after a node's, if it is decided. A joint ring ends once its pullers have synced.
    fn next_ring(&self, world: &World, node: &Node) -> Option<&Arc<Ring>> {
        let current = &node.host.ring;
        let next = self.rings.iter().find(|ring| ring.epoch() > current.epoch())?;

        let has_synced = |id: &NodeId| {
            let host = &world.node(*id).host;
            host.shard_synced >= current.epoch() && host.registers_synced >= current.epoch()
        };
        let is_decided = !current.is_joint() || current.reporters().iter().all(has_synced);
        is_decided.then_some(next)
    }

    /// Returns whether a plain write is in flight.
    fn is_writing(&self, world: &World) -> bool {
        self.plans.iter().enumerate().any(|(index, plan)| {
            let is_plain_write = matches!(plan.op, Op::Set(_) | Op::Unlink);
            is_plain_write && world.history.outcome(index) == Some(Outcome::InFlight)
        })
    }

    /// Returns whether the precondition of an incident holds.
    fn is_possible(&self, world: &World, incident: Incident) -> bool {
        match incident {
            Incident::Elapse(_) => !self.is_writing(world),
            Incident::Settle(_) => {
                !self.is_writing(world) && world.network.is_empty() && world.has_converged()
            }
            Incident::Tick(..)
            | Incident::Jump(..)
            | Incident::Timer(..)
            | Incident::Restart(_) => true,
        }
    }

    /// Returns the checked state after an action, or `None` if the action adopts a ring that is not decided.
    fn step(&self, world: &World, action: &Action) -> Option<World> {
        let mut next = world.clone();
        match *action {
            Action::Start(index, op, node) => self.start(&mut next, index, op, node),
            Action::Deliver(ref envelope, loses_response) => {
                next.network.retain(|other| other.fingerprint() != envelope.fingerprint());
                if loses_response {
                    next.losses -= 1;
                }

                next.deliver(envelope, loses_response);
                // To keep the model small, a whole pull from one source is one step.
                if envelope.payload.is_pull() {
                    next.finish_pull(envelope.from, envelope.to);
                }
            }
            Action::Adopt(node) => {
                let ring = self.next_ring(world, world.node(node))?;
                if ring.is_joint() {
                    next.handle(node, Event::Ring(ring.clone()));
                } else {
                    // All nodes learn a final ring together.
                    for learner in &world.nodes {
                        next.handle(learner.host.id, Event::Ring(ring.clone()));
                    }
                }
            }
            Action::Script(incident) => self.run_incident(&mut next, incident),
        }

        next.prune_obsolete_requests();
        next.violation = self.check(&next);
        Some(next)
    }

    /// Starts an operation, together with those that are pipelined behind it.
    fn start(&self, world: &mut World, first: usize, first_op: Op, node: NodeId) {
        let mut ops = vec![(first, first_op)];
        for (index, plan) in self.plans.iter().enumerate().skip(first + 1) {
            if plan.start != Start::Pipelined {
                break;
            }
            ops.push((index, plan.op));
        }

        for (index, op) in &ops {
            world.history.start(*index, *op);
        }
        world.handle(node, Event::Clients(ops));
    }

    fn run_incident(&self, world: &mut World, incident: Incident) {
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

                // The node's clients never learn whether their operations took effect.
                for (index, plan) in self.plans.iter().enumerate() {
                    if plan.via == node && world.history.outcome(index) == Some(Outcome::InFlight) {
                        world.history.finish(index, Outcome::Unknown);
                    }
                }
            }
        }
    }

    /// Starts a node, with the initial record in its journal if it is one of the holders.
    fn initial_node(&self, id: u32, now: Timestamp) -> Hashed<Node> {
        let mut entries = Vec::new();
        if let Some((record, holders)) = &self.initial
            && holders.contains(&id)
        {
            // The clock's high-water mark must lie above every timestamp that the node has observed.
            entries.push(Entry::ClockFloor(record.version.timestamp.successor()));
            entries.push(Entry::Record(Key::trusted(KEY), record.clone()));
        }
        let records = Recovered::replay(entries);
        let will_restart = self.script.contains(&Incident::Restart(id));

        let host = Host {
            id: NodeId(id),
            ring: self.rings[0].clone(),
            now,
            uptime: Micros(0),
            proposes: self.proposers.contains(&id),
            batches: self.batches,
            level: self.level,
            journal: if will_restart { Some(records.clone()) } else { None },
            ops: BTreeMap::new(),
            horizon: Timestamp(0),
            record: None,
            shard_synced: Epoch(0),
            registers_synced: Epoch(0),
        };
        let (node, _) = Node::start(host, records);
        Hashed::new(node)
    }
}

impl Model for ConditionalModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World {
            nodes: (1..).zip(&self.clocks).map(|(id, now)| self.initial_node(id, *now)).collect(),
            network: Vec::new(),
            history: History { operations: vec![None; self.plans.len()] },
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
                // It starts as part of the action of the operation before it.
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
            actions.push(Action::Deliver(envelope.clone(), KEEP_RESPONSE));
            if world.losses > 0 && !envelope.payload.is_submit() {
                actions.push(Action::Deliver(envelope.clone(), LOSE_RESPONSE));
            }
        }

        let behind = world.nodes.iter().filter(|node| self.next_ring(world, node).is_some());
        actions.extend(behind.map(|node| Action::Adopt(node.host.id)));

        if let Some(&incident) = self.script.get(world.incidents)
            && self.is_possible(world, incident)
        {
            actions.push(Action::Script(incident));
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let stepped = quietly(|| {
            let next = self.step(world, &action)?;
            self.cover(world, &action, &next);
            Some(next)
        });

        // A panic becomes a state of its own, so that the checker reports the path to it.
        stepped.unwrap_or_else(|panic| {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
            let violation = Some(message.unwrap_or("a step panicked").into());
            Some(World { violation, has_panicked: true, ..world.clone() })
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // A panic also sets `violation`, but is reported only under `INVARIANT`.
        let safety = Property::always(LINEARIZABLE, |_, world: &World| {
            world.has_panicked || world.violation.is_none()
        });
        let invariant = Property::always(INVARIANT, |_, world: &World| !world.has_panicked);
        let goals =
            self.goals.iter().map(|(name, is_reached)| Property::sometimes(name, *is_reached));
        [safety, invariant].into_iter().chain(goals).collect()
    }
}
