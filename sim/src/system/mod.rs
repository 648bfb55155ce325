//! The store as a system of the harness: its nodes are those of `kv`, unchanged, and its clients do what the
//! server's connections do.

pub mod history;
pub mod journal_view;
pub mod trace;

use crate::text::as_text::AsText as _;
use std::{collections::BTreeMap, ops::Range, sync::Arc};

use harness::{
    disk::Disk,
    history::TIMEOUT,
    journal::{Opened, Unopened},
    run::Verdict as VerdictOf,
    system::{DoneOf, Input, Io, System},
    tally::Tally,
    world::host::Hosts,
};
use kv::{
    core::{
        env::{Entry, Failure, Reply, Request},
        message::{Body, Message, ShardBody, TopologyBody},
        quorum::Level,
        record::{Record, Version, place_of},
        ring::{Change, Ring},
        session::Seen,
        shard::Shard,
        time::Timestamp,
        types::{Epoch, Incarnation, Key, NodeId, RequestId, Slot, Value},
    },
    node::{Alarm, Batch, Era, Node, Outbox, Ports as _, durability::recovery::Recovered},
    resp::ttl::Until,
};

use crate::{
    adapter::{journal, ports},
    coverage::Sometimes,
    scenario::{Action, ChangeKind, Cluster},
    text::messages,
};

/// So often within the shortest pause a node looks at its clocks when nothing happens.
const LOOKS: u64 = 4;
/// A client that hears nothing for this many request timeouts stops waiting.
const PATIENCE: u64 = 3;
/// Keys that a client remembers; few, so that some have more.
const SESSION_KEYS: usize = 3;

/// The store.
pub struct Store;

/// What a run of the store showed.
pub type Verdict = VerdictOf<Store>;
/// An operation on the store.
pub type Done = DoneOf<Store>;
/// How an operation on the store ended.
pub type Outcome = harness::history::Outcome<Answer>;
/// What a story of the store may tell.
pub type Happened = harness::log::Happened<Store>;

/// The ports of a node of the store.
pub type SimPorts = ports::SimPorts<Store>;

/// A node that runs.
pub struct Running {
    /// The node.
    pub node: Node<SimPorts>,
    batch: Batch,
    outbox: Outbox,
    /// The key that its last step was about, if it was about one.
    pub touched: Option<Key>,
    /// The version that it holds of that key.
    pub holds: Option<Version>,
    /// The peer whose clock it measured in its last step, and how many microseconds ahead it found it.
    pub measured: Option<(NodeId, i64)>,
}

/// What a client was told that has its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A write is done, under this version.
    Written(Version),
    /// A read was answered.
    Found(Option<Record>),
    /// The keys of a slot were listed, from the place of this one on: whether it was among them.
    Listed(bool),
}

/// What a client asks a node for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Asked {
    /// Something of a key.
    Request(Request),
    /// The keys of this one's slot, from its place on.
    List(Key),
}

/// A connection to the store.
pub struct Client {
    seen: Seen,
    /// The epoch at which the coordinator was for the key of each operation that is under way.
    epochs: BTreeMap<u64, Epoch>,
}

impl System for Store {
    const ANSWERS_ONCE: bool = true;

    type Setup = Cluster;
    type Birth = Arc<Ring>;
    type Node = Running;
    /// The harness moves each message and each question several times: a pointer is moved sooner.
    type Message = Box<Message>;
    type Timer = Alarm;
    type Entry = Entry;
    type Action = Action;
    /// Over a connection of this era of the node.
    type Ask = Box<(Asked, Era)>;
    type Reply = Reply;
    type Answer = Answer;
    type Client = Client;
    type Wish = ChangeKind;
    type Change = Change;

    fn start(setup: &Cluster, id: u32, ring: Arc<Ring>, kept: Vec<Entry>, io: Io<Self>) -> Running {
        let (id, ports) = (NodeId(id), ports::SimPorts::new(io));
        // What the journal says itself comes later, and counts.
        let before = Entry::Opened(Incarnation(setup.opened));
        let recovered = Recovered::replay([before].into_iter().chain(kept));
        let config = setup.config(id.0, recovered.next_incarnation().0);
        let node = Node::start(id, &config, ring, recovered, ports);
        let batch = node.batch();
        Running {
            node,
            batch,
            outbox: Outbox::default(),
            touched: None,
            holds: None,
            measured: None,
        }
    }

    fn open_journal(
        setup: &Cluster,
        node: u32,
        disk: Disk,
        tally: &mut Tally,
    ) -> Result<Opened<Entry>, Unopened<Entry>> {
        let spec = setup.journal.expect("the harness asks where there are disks");
        journal::open(&spec, node, disk, tally)
    }

    fn says_the_same(found: &[Entry], appended: &[Entry]) -> bool {
        journal::says_the_same(found, appended)
    }

    fn live(running: &Running) -> u64 {
        running.node.live()
    }

    fn append_again(running: &Running, entries: Vec<Entry>) {
        running.node.append_again(entries);
    }

    fn step(running: &mut Running, input: Input<Self>, io: &Io<Self>) {
        let Running { node, batch, outbox, touched, holds, measured } = running;
        let before = io.appended();
        let timed = tells_the_time(&input).map(|peer| (peer, offset(node, peer)));
        *touched = key_of(&input);
        let moved = shards_of(&input, node.shards());
        match input {
            Input::Message(from, message) => {
                node.message(batch, NodeId(from), node.ports().unpack(message));
                node.run(batch, outbox);
            }
            Input::Ask(ticket, ask) => {
                let (asked, era) = *ask;
                batch.set_era(era);
                match asked {
                    Asked::Request(request) => node.request(batch, RequestId(ticket), request),
                    Asked::List(key) => {
                        let (slot, from) = slot_and_place(node, &key);
                        node.list(batch, RequestId(ticket), slot, from);
                    }
                }
                node.run(batch, outbox);
            }
            Input::Timer(alarm) => {
                node.timer(batch, alarm);
                node.run(batch, outbox);
            }
            Input::Durable(_) => node.durable(),
            Input::Change(change) => node.change(change),
        }
        node.flush(outbox);
        *measured = timed.and_then(|(peer, before)| {
            offset(node, peer).filter(|now| Some(*now) != before).map(|now| (peer, now))
        });
        // What is stored changes together with the journal.
        let has_written = io.appended() != before;
        match touched {
            Some(key) => {
                let (slot, shard) = node.locate(key);
                *holds = node.inspect(shard, |it| it.checked_version(slot, key, has_written));
            }
            None if !has_written => {
                moved.for_each(|shard| node.inspect(shard, Shard::check_requests));
            }
            None => check_all(node),
        }
    }

    fn look(running: &mut Running) {
        (running.touched, running.measured) = (None, None);
        running.node.look();
        running.node.give_up_if_stuck();
    }

    fn look_every_us(setup: &Cluster) -> Option<u64> {
        Some(setup.config.pause_after.0 / LOOKS)
    }

    fn check(running: &Running) {
        check_all(&running.node);
    }

    fn is_news(message: &Self::Message) -> bool {
        matches!(message.body, Body::Topology(TopologyBody::Ring(_)))
    }

    fn is_told(message: &Self::Message) -> bool {
        messages::is_about_records(&message.body)
    }

    fn show_message(message: &Self::Message) -> String {
        format!("{} {}", message.epoch, message.body)
    }

    fn show_timer(alarm: &Alarm) -> String {
        alarm.to_string()
    }

    fn show_reply(reply: &Reply) -> String {
        match reply {
            Reply::Written(version) => format!("written {version}"),
            Reply::Found(Some(record)) => format!("found {record}"),
            Reply::Found(None) => "found nothing".into(),
            Reply::Listed(keys, _) => format!("listed {} keys", keys.len()),
            Reply::Failed(failure) => format!("failed {failure:?}"),
        }
    }

    fn message_name(message: &Self::Message) -> String {
        messages::name(&message.body)
    }

    fn timer_name(alarm: &Alarm) -> String {
        alarm.name()
    }

    fn patience_us(setup: &Cluster) -> u64 {
        PATIENCE * setup.config.request_timeout.0
    }

    fn client(_: &Cluster) -> Client {
        Client { seen: Seen::new(SESSION_KEYS), epochs: BTreeMap::new() }
    }

    fn ask(
        client: Option<&mut Client>,
        ticket: u64,
        action: &Action,
        running: &Running,
        tally: &mut Tally,
    ) -> Self::Ask {
        let asked = match (action, client) {
            // As a connection of the server does.
            (Action::Get(key, Level::Session), Some(client)) => {
                client.note_epoch(ticket, action, running);
                let request = client.seen.read(Key::trusted(key));
                if request.level() != Level::Session {
                    tally.sometimes(Sometimes::SessionOverflowed);
                }
                Asked::Request(request)
            }
            (_, client) => {
                client.into_iter().for_each(|client| client.note_epoch(ticket, action, running));
                asked(action, running.node.ports().now())
            }
        };
        Box::new((asked, running.node.era()))
    }

    fn outcome(
        client: Option<&Client>,
        done: &Done,
        reply: Reply,
        running: Option<&Running>,
    ) -> Outcome {
        match reply {
            Reply::Written(version) => Outcome::Ok(Answer::Written(version)),
            Reply::Found(_) if !is_covered(client, done, running) => of_failure(Failure::Stale),
            Reply::Found(record) => Outcome::Ok(Answer::Found(record)),
            Reply::Listed(keys, _) => {
                Outcome::Ok(Answer::Listed(keys.contains(&Key::trusted(done.action.key()))))
            }
            Reply::Failed(failure) => of_failure(failure),
        }
    }

    fn ended(client: &mut Client, ticket: u64, done: &Done) {
        let epoch = client.epochs.remove(&ticket).unwrap_or_default();
        if let Some(version) = version(done) {
            client.seen.saw(&Key::trusted(done.action.key()), version, epoch);
        }
    }

    fn came_too_late(outcome: &Outcome, tally: &mut Tally) {
        if *outcome == of_failure(Failure::Paused) {
            tally.sometimes(Sometimes::RefusedLate);
        }
    }

    fn again(action: &mut Action) {
        // A value may be written once only.
        action.value_mut().into_iter().for_each(|value| value.push('!'));
    }
}

impl Client {
    fn note_epoch(&mut self, ticket: u64, action: &Action, running: &Running) {
        let key = Key::trusted(action.key());
        let epoch = running.node.inspect_key(&key, |shard| shard.epoch());
        self.epochs.insert(ticket, epoch);
    }
}

/// The key that an input is about, if it is about one.
fn key_of(input: &Input<Store>) -> Option<Key> {
    match input {
        Input::Ask(_, ask) => match &ask.0 {
            Asked::Request(request) => Some(request.key().clone()),
            Asked::List(key) => Some(key.clone()),
        },
        Input::Message(_, message) => messages::key_of(&message.body).cloned(),
        Input::Timer(_) | Input::Durable(_) | Input::Change(_) => None,
    }
}

/// The peer that tells its time with an input, if one does.
fn tells_the_time(input: &Input<Store>) -> Option<NodeId> {
    let Input::Message(from, message) = input else { return None };
    matches!(message.body, Body::Shard(ShardBody::ProbeReply { .. })).then_some(NodeId(*from))
}

/// How far ahead a node takes a peer's clock to be. All its shards hear the same.
fn offset(node: &Node<SimPorts>, peer: NodeId) -> Option<i64> {
    node.inspect(0, |shard| shard.clocks().offsets().get(peer))
}

/// Where a list of keys begins that begins with this one.
fn slot_and_place(node: &Node<SimPorts>, key: &Key) -> (Slot, u32) {
    (node.ring().slot_of(key.as_str()), place_of(key.as_bytes()))
}

/// The shards that an input may move, as long as nothing is written: a ring is, before a shard has it.
fn shards_of(input: &Input<Store>, all: usize) -> Range<usize> {
    let one = |shard: u16| usize::from(shard)..all.min(usize::from(shard) + 1);
    match input {
        Input::Timer(Alarm::Shard(shard, _)) => one(*shard),
        Input::Message(_, message) => match &message.body {
            Body::Shard(ShardBody::KeyAnswer(answer)) => one(answer.op().shard),
            Body::Shard(ShardBody::SlotsAnswer { shard, .. }) => one(*shard),
            Body::Gossip(_) => 0..0,
            Body::Shard(_) | Body::KeyRequest(_) | Body::Topology(_) => 0..all,
        },
        Input::Timer(Alarm::Detector) => 0..0,
        Input::Timer(Alarm::Topology(_))
        | Input::Ask(..)
        | Input::Durable(_)
        | Input::Change(_) => 0..all,
    }
}

fn check_all(node: &Node<SimPorts>) {
    (0..node.shards()).for_each(|shard| node.inspect(shard, |s| s.check_invariants()));
}

/// Whether a read at SESSION found what its client is sure not to be behind of, as a connection of the
/// server looks at it.
fn is_covered(client: Option<&Client>, done: &Done, running: Option<&Running>) -> bool {
    let (Action::Get(key, Level::Session), Some(client)) = (&done.action, client) else {
        return true;
    };
    let ring = running.map(|running| running.node.ring().epoch());
    client.seen.covers(&Key::trusted(key), ring.unwrap_or_default())
}

/// What is asked, at a time by the node's clock.
fn asked(action: &Action, now: Timestamp) -> Asked {
    let key = Key::trusted(action.key());
    let level = action.level();
    Asked::Request(match action {
        Action::Put(_, value, _) => Request::Put { key, value: Some(Value::trusted(value)), level },
        Action::PutFor(_, value, ms, _) => {
            let value = Value::trusted(value).until(Some(Until::For(*ms).deadline(now)));
            Request::Put { key, value: Some(value), level }
        }
        Action::Delete(..) => Request::Put { key, value: None, level },
        Action::Get(..) => Request::Get { key, level, at_least: None },
        Action::List(_) => return Asked::List(key),
    })
}

/// What a failure tells the client.
pub fn of_failure(failure: Failure) -> Outcome {
    let name = match failure {
        Failure::Busy => "busy",
        Failure::Timeout => TIMEOUT,
        Failure::Clock(_) => "clock",
        Failure::Paused => "paused",
        Failure::Unavailable => "unavailable",
        Failure::Stale => "stale",
        Failure::TooLate => "too late",
    };
    match failure.is_definite() {
        true => Outcome::Failed(name),
        false => Outcome::Unknown(name),
    }
}

/// The version that an ok write or read is about. None for a read that found nothing, and for a list.
pub fn version(done: &Done) -> Option<Version> {
    match done.outcome.answer()? {
        Answer::Written(version) => Some(*version),
        Answer::Found(record) => record.as_ref().map(|record| record.version),
        Answer::Listed(_) => None,
    }
}

/// The moment at which an ok write ended.
pub fn written_at(done: &Done) -> Option<(u64, Version)> {
    match done.outcome.answer()? {
        Answer::Written(version) => done.returned.map(|at| (at, *version)),
        Answer::Found(_) | Answer::Listed(_) => None,
    }
}

/// The moment at which an ok read ended, and what it found.
pub fn found_at(done: &Done) -> Option<(u64, Option<&Record>)> {
    match done.outcome.answer()? {
        Answer::Found(record) => done.returned.map(|at| (at, record.as_ref())),
        Answer::Written(_) | Answer::Listed(_) => None,
    }
}

/// Looks at a node that runs.
pub fn inspect<T>(
    hosts: &Hosts<Store>,
    id: NodeId,
    look: impl FnOnce(&Node<SimPorts>) -> T,
) -> Option<T> {
    hosts.node(id.0).map(|running| look(&running.node))
}

/// All records of a node. None where it does not run.
pub fn records(hosts: &Hosts<Store>, id: NodeId) -> BTreeMap<Key, Record> {
    let all = |node: &Node<SimPorts>| {
        let shards = 0..node.shards();
        shards.flat_map(|shard| node.inspect(shard, |shard| shard.records())).collect()
    };
    inspect(hosts, id, all).unwrap_or_default()
}
