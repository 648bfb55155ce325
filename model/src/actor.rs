//! The stateright actor that wraps the core, with [`Out`] as its environment.
//!
//! An actor is a node with one shard and a topology. Its recovered journal is stateright's storage. Clients are not
//! actors: a request arrives, and its reply is observed, within the step that causes it, which gives the strictest
//! real-time order to check against.
//!
//! A *step* is a node's handling of one input. Timers have no duration: the model decides when an armed one fires.

use sim::text::as_text::AsText as _;
use std::{borrow::Cow, sync::Arc, time::Duration};

use kv::{
    core::{
        env::{
            Clients, Clock, Counter, Entry, Env, Journal, Network, Progress, Publish, Reply,
            Request, ShardTimer, Timers, TopologyEnv, TopologyTimer, Trace,
        },
        message::{Body, Message},
        record::{Record, scan_position},
        ring::{Change, Ring},
        shard::{Input, Shard},
        time::{Micros, Timestamp},
        topology::{Topology, TopologyInput},
        types::{Epoch, Key, NodeId, RequestId, Slot},
    },
    node::{Alarm, config::NodeConfig, durability::recovery::Recovered},
};
use stateright::actor::{Actor, Command, Id, Out};

/// A message between actors.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ActorMessage {
    /// A message from a peer.
    Peer(Message),
    /// A request from a client.
    Ask(RequestId, Request),
    /// An operator's change request, or a decided ring.
    Change(RingInput),
    /// A reply to a client.
    Answer(RequestId, Reply),
}

/// An input that concerns the ring.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RingInput {
    /// An operator requests this change.
    Change(Change),
    /// This ring has been decided.
    Install(Arc<Ring>),
}

/// The id to which replies are addressed. No such actor exists.
pub(crate) const CLIENTS: usize = 1_000;

/// The index of a node's only shard.
pub(crate) const ONLY_SHARD: u16 = 0;

/// A node of a model.
#[derive(Clone, Debug)]
pub struct Node {
    /// The initial ring.
    pub ring: Arc<Ring>,
    /// The constant wall clock. Only the logical part of the hybrid clock advances.
    pub now: Timestamp,
    /// Whether the node may crash, and so keeps a journal.
    pub keeps_journal: bool,
    /// Whether the node purges tombstones that are older than its clock.
    pub collects: bool,
    /// The maximum number of hints.
    pub max_hints: usize,
    /// The initial records. If there are any, the page size is one record.
    pub held: Arc<[(Key, Record)]>,
}

/// The state of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The only shard.
    pub shard: Shard,
    /// The topology state machine.
    pub topology: Topology,
    /// The contents of the journal. Not maintained in models without crashes.
    pub kept: Recovered,
    /// The durable prefix of the journal, or `None` if the whole journal is durable. The records after it may have been
    /// sent to peers, but no output that depends on their durability has been sent.
    pub safe: Option<Recovered>,
}

/// An input to a node.
#[derive(Clone, Debug)]
pub enum Event {
    /// A client request.
    Request(RequestId, Request),
    /// A client request to scan this key's slot, starting at the key's hash position.
    List(RequestId, Key),
    /// A message from a peer.
    Message(NodeId, Message),
    /// A state machine's timer fires.
    Timer(Alarm),
    /// A ring input.
    Ring(RingInput),
}

impl State {
    /// Starts a node from its recovered journal. It uses the ring `first` if the journal has none.
    pub(crate) fn start(
        node: NodeId,
        config: &NodeConfig,
        first: &Arc<Ring>,
        mut recovered: Recovered,
        env: &mut (impl Env + TopologyEnv),
    ) -> Self {
        let ring = recovered.ring().unwrap_or(first).clone();
        let mut shard = recovered.shard(config.shard(node, ONLY_SHARD), ring.clone());
        let mut topology = recovered.topology(config.topology(node), ring);

        env.persist(Entry::Opened(recovered.next_incarnation()));
        topology.start(env);
        shard.start(env);
        Self { shard, topology, kept: recovered, safe: None }
    }

    fn slot_of(&self, key: &Key) -> Slot {
        self.topology.ring().slot_of(key.as_str())
    }

    /// Handles one event, routing it as the real node does.
    pub(crate) fn handle(&mut self, event: Event, env: &mut (impl Env + TopologyEnv)) {
        match event {
            Event::Request(id, request) => {
                let slot = self.slot_of(request.key());
                self.shard.handle(Input::Request(id, slot, request), env);
            }
            Event::List(id, key) => {
                let from = scan_position(key.as_bytes());
                self.shard.handle(Input::List(id, self.slot_of(&key), from), env);
            }
            Event::Ring(RingInput::Change(change)) => {
                self.topology.handle(TopologyInput::Change(change), env);
            }
            Event::Ring(RingInput::Install(ring)) => {
                self.topology.handle(TopologyInput::Install(ring), env);
            }
            Event::Timer(Alarm::Shard(_, timer)) => self.shard.handle(Input::Timer(timer), env),
            Event::Timer(Alarm::Topology(timer)) => {
                self.topology.handle(TopologyInput::Timer(timer), env);
            }
            Event::Timer(Alarm::Detector | Alarm::Registers | Alarm::Batches) => {}
            Event::Message(from, message) => self.receive(from, message, env),
        }
    }

    /// Routes a peer's message to the shard or the topology.
    fn receive(&mut self, from: NodeId, message: Message, env: &mut (impl Env + TopologyEnv)) {
        let Message { epoch, body } = message;
        let is_sender_ahead = epoch > self.topology.ring().epoch();

        match body {
            Body::KeyRequest(body) => {
                let slot = self.slot_of(body.key());
                let message = Message { epoch, body };
                self.shard.handle(Input::KeyRequest(from, slot, message), env);
            }
            Body::Shard(body) => {
                self.shard.handle(Input::Message(from, Message { epoch, body }), env);
            }
            Body::Topology(body) => {
                let message = Message { epoch, body };
                self.topology.handle(TopologyInput::Message(from, message), env);
            }
            // The version query of a large value travels in a batch, even if it is alone.
            Body::Batch(_) | Body::BatchAck(_) => {
                self.shard.handle_batches(&[(from, Message { epoch, body })], env);
            }
            // Models have no failure detector, because it is advisory and no guarantee depends on it.
            _ => {}
        }

        // The sender has a newer ring, which the topology must fetch.
        if is_sender_ahead {
            self.topology.handle(TopologyInput::Seen(from, epoch), env);
        }
    }
}

/// Returns the node id of an actor. Actors count from 0, and nodes from 1.
pub(crate) fn node_of(id: Id) -> NodeId {
    NodeId(u32::try_from(usize::from(id) + 1).expect("few actors"))
}

/// Returns the actor id of a node.
pub(crate) fn actor_of(node: NodeId) -> Id {
    Id::from(index_of(node))
}

/// Returns a node's index in the lists of a model's state.
pub(crate) fn index_of(node: NodeId) -> usize {
    node.0 as usize - 1
}

/// Returns the node with this index.
pub(crate) fn node_at(index: usize) -> NodeId {
    node_of(Id::from(index))
}

/// Returns the configuration of a model's node. Intervals are irrelevant, because timers may fire at any time.
pub fn config() -> NodeConfig {
    NodeConfig {
        shards: 1,
        max_clock_drift: Micros(0),
        max_in_flight: 8,
        gc_grace: Micros(0),
        max_hints: 0,
        ..NodeConfig::default()
    }
}

/// Returns a model's grace period for tombstones: the shortest possible, or zero, which disables tombstone GC.
pub(crate) fn gc_grace(purges: bool) -> Micros {
    if purges { Micros(1) } else { Micros(0) }
}

/// The environment of a step.
struct Step<'a> {
    out: &'a mut Out<Node>,
    now: Timestamp,
    /// The journal entries that this step appended.
    entries: Vec<Entry>,
    /// The rings that the topology published in this step.
    rings: Vec<Arc<Ring>>,
    /// The epochs for which the shard completed its transfers in this step.
    synced: Vec<Epoch>,
}

impl<'a> Step<'a> {
    fn new(node: &Node, out: &'a mut Out<Node>) -> Self {
        Self { out, now: node.now, entries: Vec::new(), rings: Vec::new(), synced: Vec::new() }
    }
}

impl Clock for Step<'_> {
    fn now(&self) -> Timestamp {
        self.now
    }

    fn uptime(&self) -> Micros {
        Micros(0)
    }
}

impl Timers<ShardTimer> for Step<'_> {
    fn set_timer(&mut self, timer: ShardTimer, _after: Micros) {
        self.out.set_timer(Alarm::Shard(ONLY_SHARD, timer), Duration::ZERO..Duration::ZERO);
    }
}

impl Timers<TopologyTimer> for Step<'_> {
    fn set_timer(&mut self, timer: TopologyTimer, _after: Micros) {
        self.out.set_timer(Alarm::Topology(timer), Duration::ZERO..Duration::ZERO);
    }
}

impl Network for Step<'_> {
    fn send(&mut self, to: NodeId, message: Message) {
        self.out.send(actor_of(to), ActorMessage::Peer(message));
    }
}

impl Journal for Step<'_> {
    fn persist(&mut self, entry: Entry) {
        self.entries.push(entry);
    }
}

impl Clients for Step<'_> {
    fn reply(&mut self, request: RequestId, reply: Reply) {
        self.out.send(Id::from(CLIENTS), ActorMessage::Answer(request, reply));
    }
}

impl Trace for Step<'_> {
    fn note(&mut self, _note: Counter) {}
}

impl Progress for Step<'_> {
    fn synced(&mut self, epoch: Epoch) {
        self.synced.push(epoch);
    }
}

impl Publish for Step<'_> {
    fn publish(&mut self, ring: Arc<Ring>) {
        self.rings.push(ring);
    }

    fn confirmed(&mut self, _era: u64, _epoch: Epoch) {
        unreachable!("models have no pauses; the simulation covers them");
    }
}

/// Returns whether a command may be released before records are durable: true for timers and for key requests to peers.
fn leaves_at_once(command: &Command<ActorMessage, Alarm, (), Recovered>) -> bool {
    match command {
        Command::Send(_, ActorMessage::Peer(message)) => {
            matches!(message.body, Body::KeyRequest(_))
        }
        Command::Send(..) => false,
        _ => true,
    }
}

impl Node {
    /// Runs a step and its consequences. The journal becomes durable, except for records on which no output depends
    /// yet. Then any new ring is passed to the shard, and any completed transfer is reported to the topology.
    fn run(
        &self,
        state: &mut State,
        out: &mut Out<Self>,
        act: &mut dyn FnMut(&mut State, &mut Step),
    ) {
        let first_command = out.len();
        let mut step = Step::new(self, out);
        act(state, &mut step);
        let Step { entries, rings, synced, .. } = step;

        if self.keeps_journal {
            let has_only_records = entries.iter().all(|entry| matches!(entry, Entry::Record(..)));
            let has_waiting_output = !out[first_command..].iter().all(leaves_at_once);
            let needs_fsync = !has_only_records || has_waiting_output;
            if needs_fsync {
                // `None` means that the whole journal is durable.
                state.safe = None;
            } else if !entries.is_empty() && state.safe.is_none() {
                // These are the first records that a power failure would lose.
                state.safe = Some(state.kept.clone());
            }

            for entry in entries {
                state.kept.take(entry);
            }
        }

        for ring in rings {
            self.run(state, out, &mut |state, step| {
                state.shard.handle(Input::Ring(ring.clone()), step);
            });
        }
        for epoch in synced {
            self.run(state, out, &mut |state, step| {
                state.topology.handle(TopologyInput::Synced(ONLY_SHARD, epoch), step);
            });
        }

        state.shard.check_invariants();
    }

    fn step(&self, state: &mut State, event: Event, out: &mut Out<Self>) {
        self.run(state, out, &mut |state, step| state.handle(event.clone(), step));
    }
}

impl Actor for Node {
    type Msg = ActorMessage;
    type Timer = Alarm;
    type State = State;
    type Storage = Recovered;
    type Random = ();

    fn on_start(&self, id: Id, storage: &Option<Recovered>, out: &mut Out<Self>) -> State {
        let gc_grace = gc_grace(self.collects);
        let mut config = NodeConfig { gc_grace, max_hints: self.max_hints, ..config() };
        if !self.held.is_empty() {
            // With one record to a page, a few records make a transfer of several pages.
            config.page = 1;
        }

        let mut recovered = storage.clone().unwrap_or_default();
        for (key, record) in &*self.held {
            recovered.take(Entry::Record(key.clone(), record.clone()));
        }

        let mut step = Step::new(self, out);
        let mut state = State::start(node_of(id), &config, &self.ring, recovered, &mut step);

        // `run` needs a state, so the start's entries and transfers are carried over into a second step.
        let Step { mut entries, mut synced, .. } = step;
        self.run(&mut state, out, &mut |state, step| {
            step.entries.append(&mut entries);
            for epoch in synced.drain(..) {
                state.topology.handle(TopologyInput::Synced(ONLY_SHARD, epoch), step);
            }
        });
        state
    }

    fn on_msg(
        &self,
        id: Id,
        state: &mut Cow<'_, State>,
        from: Id,
        received: ActorMessage,
        out: &mut Out<Self>,
    ) {
        let event = match received {
            ActorMessage::Peer(message) => Event::Message(node_of(from), message),
            ActorMessage::Ask(request, body) => Event::Request(request, body),
            ActorMessage::Change(input) => Event::Ring(input),
            ActorMessage::Answer(..) => unreachable!("{id:?} is not a client"),
        };
        self.step(state.to_mut(), event, out);
    }

    fn on_timeout(&self, _id: Id, state: &mut Cow<'_, State>, alarm: &Alarm, out: &mut Out<Self>) {
        self.step(state.to_mut(), Event::Timer(*alarm), out);
    }
}
