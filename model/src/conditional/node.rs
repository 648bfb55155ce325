//! A node of the conditional models: a register machine, and the shard through which it reads and writes.
//!
//! The *register machine* runs conditional commands, with Paxos for each slot. A *step* handles one event, and all
//! the inputs that the two machines then produce for each other. Each client has one operation, so a client's index
//! also identifies its operation, and serves as the request id.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use kv::{
    core::{
        conditional::{
            Register, RegisterBody, RegisterEnv, RegisterInput, RegisterMessage, Registers,
        },
        env::{
            Clients, Clock, Counter, Entry, Journal, Network, Progress, Reply, Request, ShardTimer,
            Timers, Trace,
        },
        message::{Body, Message, ShardBody, SlotsRequest},
        quorum::Level,
        record::Record,
        ring::Ring,
        shard::{Input, Shard},
        time::{ClockError, Micros, Timestamp},
        types::{Epoch, Key, NodeId, RequestId, Slot, Value},
    },
    node::{config::NodeConfig, durability::recovery::Recovered},
};

use sim::{
    properties::consistency::key_spec::Response,
    scenario::conditional::{Op, value_of},
};

use super::history::Outcome;
use crate::{actor, world::KEY};

/// How long a tombstone is kept before it may be purged.
pub const GC_GRACE: Micros = Micros::from_millis(60_000);
/// The number of nodes in the largest model.
const MAX_NODES: u32 = 4;

/// A message of either state machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Payload {
    Shard(Message),
    Register(RegisterMessage),
}

impl Payload {
    pub fn epoch(&self) -> Epoch {
        match self {
            Self::Shard(message) => message.epoch,
            Self::Register(message) => message.epoch,
        }
    }

    /// Returns whether this is a coordinator's request that a replica propose its commands.
    pub fn is_submit(&self) -> bool {
        matches!(self, Self::Register(RegisterMessage { body: RegisterBody::Submit(..), .. }))
    }

    /// Returns whether this is a request of a shard's pull.
    pub fn is_pull(&self) -> bool {
        matches!(
            self,
            Self::Shard(Message { body: Body::Shard(ShardBody::SlotsRequest { .. }), .. })
        )
    }

    /// Returns whether this answers a request. The model delivers such a message at once, or loses it.
    pub fn is_response(&self) -> bool {
        use RegisterBody::{Accept, Prepare, Pull, Submit};
        match self {
            Self::Shard(Message { body, .. }) => {
                matches!(body, Body::Shard(ShardBody::KeyAnswer(_) | ShardBody::SlotsAnswer { .. }))
                    || matches!(body, Body::BatchAck(_))
            }
            Self::Register(message) => {
                !matches!(message.body, Submit(..) | Prepare(..) | Accept(..) | Pull(_))
            }
        }
    }
}

/// An input of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// The operations of the clients with these indices arrive together.
    Clients(Vec<(usize, Op)>),
    /// A message arrives from this peer.
    Message(NodeId, Payload),
    /// The monotonic clock advances by this much, and the register machine's timer fires.
    Tick(Micros),
    /// The wall clock advances.
    Elapse(Micros),
    Timer(ShardTimer),
    /// The node learns of this ring.
    Ring(Arc<Ring>),
    /// The node crashes and restarts from its journal.
    Restart,
}

/// The outputs of a step that leave the node.
#[derive(Debug, Default)]
pub struct Effects {
    /// The messages, each with its receiver.
    pub sent: Vec<(NodeId, Payload)>,
    /// The operations that ended, each with its client's index.
    pub finished: Vec<(usize, Outcome)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    pub shard: Shard,
    pub registers: Registers,
    pub host: Host,
}

/// The state of a node outside its state machines.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Host {
    pub id: NodeId,
    pub ring: Arc<Ring>,
    pub now: Timestamp,
    pub uptime: Micros,
    /// Whether the node takes all other members for unresponsive, and so proposes its own commands.
    pub proposes: bool,
    /// Whether the shard sends its requests in batches.
    pub batches: bool,
    /// The level of its plain requests.
    pub level: Level,
    /// The journal, if the node will restart.
    pub journal: Option<Recovered>,
    /// The clients' operations in flight, by their index.
    pub ops: BTreeMap<usize, Op>,
    /// The shard's GC horizon.
    pub horizon: Timestamp,
    /// A copy of the shard's record, which makes the value part of the state's hash. The shard's own hash covers only
    /// the version, and results with different values may have the same version in different states.
    pub record: Option<Record>,
    /// The last epoch for which the shard has completed its transfers.
    pub shard_synced: Epoch,
    /// The same for the register machine.
    pub registers_synced: Epoch,
}

/// An input that one state machine has produced for one on the same node.
enum Local {
    Shard(Input),
    /// A peer's batch, or its acknowledgement of one.
    Batch(NodeId, Message),
    Registers(RegisterInput),
}

/// The environment of a step.
struct Step<'a> {
    host: &'a mut Host,
    /// The inputs that this step has yet to handle.
    local: VecDeque<Local>,
    effects: Effects,
}

impl Node {
    /// Starts a node from its journal.
    pub fn start(mut host: Host, mut records: Recovered) -> (Self, Effects) {
        let config = NodeConfig { gc_grace: GC_GRACE, ..actor::config() };
        let id = host.id;
        let incarnation = records.next_incarnation();
        let mut shard = records.shard(config.shard(id, actor::ONLY_SHARD), host.ring.clone());
        let mut registers = records.registers(config.registers(id, incarnation), host.ring.clone());

        // A node proposes its own commands if it takes all its peers for unresponsive.
        let mut silent = BTreeSet::new();
        if host.proposes {
            silent.extend((1..=MAX_NODES).map(NodeId).filter(|peer| *peer != id));
        }

        let mut step =
            Step { host: &mut host, local: VecDeque::new(), effects: Effects::default() };
        step.persist(Entry::Opened(incarnation));
        shard.start(&mut step);
        registers.start(&mut step);
        registers.handle(RegisterInput::Silent(Arc::new(silent)), &mut step);

        let effects = step.effects;
        (Self { shard, registers, host }, effects)
    }

    /// Returns the node after an event, and its outputs.
    pub fn after(&self, event: &Event) -> (Self, Effects) {
        let Self { mut shard, mut registers, mut host } = self.clone();
        let slot = host.ring.slot_of(KEY);

        let mut local = VecDeque::new();
        match event.clone() {
            Event::Clients(ops) => {
                for (client, op) in ops {
                    local.push_back(request(RequestId(client as u64), slot, op, host.level));
                    host.ops.insert(client, op);
                }
            }
            Event::Message(from, payload) => local.extend(route(from, slot, payload)),
            Event::Tick(time) => {
                host.uptime.0 += time.0;
                local.push_back(Local::Registers(RegisterInput::Tick));
            }
            Event::Elapse(time) => host.now = host.now.plus(time),
            Event::Timer(timer) => local.push_back(Local::Shard(Input::Timer(timer))),
            Event::Ring(ring) => {
                host.ring = ring.clone();
                local.push_back(Local::Shard(Input::Ring(ring.clone())));
                local.push_back(Local::Registers(RegisterInput::Ring(ring)));
            }
            Event::Restart => {
                let journal = host.journal.clone().expect("the node keeps a journal");
                host.ops.clear();
                return Self::start(host, journal);
            }
        }

        // The state machines feed each other until neither has an input left.
        let mut step = Step { host: &mut host, local, effects: Effects::default() };
        while let Some(input) = step.local.pop_front() {
            match input {
                Local::Shard(input) if step.host.batches => shard.handle_in_batch(input, &mut step),
                Local::Shard(input) => shard.handle(input, &mut step),
                Local::Batch(from, message) => shard.handle_batches(&[(from, message)], &mut step),
                Local::Registers(input) => registers.handle(input, &mut step),
            }

            // Consecutive inputs of the shard share their batches.
            if !matches!(step.local.front(), Some(Local::Shard(_))) {
                shard.send_batches(&mut step);
            }

            // Keep the host's copies of the shard's state current.
            step.host.horizon = shard.horizon(slot);
            step.host.record = shard.record(KEY);
        }

        let effects = step.effects;
        (Self { shard, registers, host }, effects)
    }
}

pub fn number_in(value: &Value) -> i64 {
    value.text().parse().expect("the models write only numbers")
}

/// Returns the input for a client's operation: a plain one goes to the shard, a conditional one to the register machine.
fn request(id: RequestId, slot: Slot, op: Op, level: Level) -> Local {
    let key = Key::trusted(KEY);
    let plain = |request| Local::Shard(Input::Request(id, slot, request));

    match op {
        Op::Get => plain(Request::Get { key, level, at_least: None }),
        Op::Set(new) => plain(Request::Put { key, value: Some(value_of(new)), level }),
        Op::Unlink => plain(Request::Put { key, value: None, level }),
        _ => {
            let command = op.command(key).expect("a client can send it");
            Local::Registers(RegisterInput::Command(id, command))
        }
    }
}

/// Returns the input for a peer's message, or `None` if it is for the topology, which these nodes lack.
fn route(from: NodeId, slot: Slot, payload: Payload) -> Option<Local> {
    Some(match payload {
        Payload::Register(message) => Local::Registers(RegisterInput::Message(from, message)),
        Payload::Shard(Message { epoch, body: Body::KeyRequest(body) }) => {
            Local::Shard(Input::KeyRequest(from, slot, Message { epoch, body }))
        }
        Payload::Shard(Message { epoch, body: Body::Shard(body) }) => {
            Local::Shard(Input::Message(from, Message { epoch, body }))
        }
        Payload::Shard(message) => match &message.body {
            Body::Batch(_) | Body::BatchAck(_) => Local::Batch(from, message),
            Body::Topology(_) => return None,
            other => unreachable!("the model does not route {other:?}"),
        },
    })
}

impl Step<'_> {
    /// Ends a client's operation with the outcome that this reply stands for.
    fn finish(&mut self, id: RequestId, reply: Reply) {
        let index = id.0 as usize;
        let outcome = match reply {
            Reply::Found(record) => {
                let value = record.and_then(|record| record.value).as_ref().map(number_in);
                Outcome::Answered(Response::of(self.host.ops[&index], value))
            }
            Reply::Written(_) | Reply::Listed(..) => Outcome::Answered(Response::Done),
            Reply::Failed(failure) if failure.is_definite() => Outcome::Rejected,
            Reply::Failed(_) => Outcome::Unknown,
        };

        self.host.ops.remove(&index);
        self.effects.finished.push((index, outcome));
    }
}

impl Clock for Step<'_> {
    fn now(&self) -> Timestamp {
        self.host.now
    }

    fn uptime(&self) -> Micros {
        self.host.uptime
    }
}

/// Timers fire only where a model says so.
impl Timers<ShardTimer> for Step<'_> {
    fn set_timer(&mut self, _: ShardTimer, _: Micros) {}
}

impl Trace for Step<'_> {
    fn note(&mut self, _: Counter) {}
}

impl Network for Step<'_> {
    fn send(&mut self, to: NodeId, message: Message) {
        // Drop the offers that start a handover of slots, because no quorum depends on one.
        let is_offer = matches!(
            message.body,
            Body::Shard(ShardBody::SlotsRequest { request: SlotsRequest::Offer { .. }, .. })
        );
        if !is_offer {
            self.effects.sent.push((to, Payload::Shard(message)));
        }
    }
}

impl Journal for Step<'_> {
    fn persist(&mut self, entry: Entry) {
        if let Some(records) = &mut self.host.journal {
            records.take(entry);
        }
    }
}

impl Progress for Step<'_> {
    fn synced(&mut self, epoch: Epoch) {
        self.host.shard_synced = epoch;
    }
}

impl Clients for Step<'_> {
    fn reply(&mut self, id: RequestId, reply: Reply) {
        // The shard serves both the register machine and the clients' plain requests.
        if Registers::is_own(id) {
            self.local.push_back(Local::Registers(RegisterInput::Reply(id, reply)))
        } else {
            self.finish(id, reply)
        }
    }
}

impl RegisterEnv for Step<'_> {
    fn check_clock(&mut self) -> Result<(), ClockError> {
        Ok(())
    }

    fn horizon(&self, _: Slot) -> Timestamp {
        self.host.horizon
    }

    fn set_tick(&mut self, _: Micros) {}

    fn send_register(&mut self, to: NodeId, message: RegisterMessage) {
        if to == self.host.id {
            self.local.push_back(Local::Registers(RegisterInput::Message(to, message)))
        } else {
            self.effects.sent.push((to, Payload::Register(message)))
        }
    }

    fn persist_register(&mut self, slot: Slot, register: Option<&Register>) {
        self.persist(Register::to_entry(slot, register));
    }

    fn request(&mut self, id: RequestId, slot: Slot, request: Request) {
        self.local.push_back(Local::Shard(Input::Request(id, slot, request)));
    }

    fn answer(&mut self, id: RequestId, reply: Reply) {
        self.finish(id, reply);
    }

    fn registers_synced(&mut self, epoch: Epoch) {
        self.host.registers_synced = epoch;
    }
}
