//! The store as a harness [`System`]. Its nodes are those of `kv`, unchanged, and its clients behave like the server's
//! connections.
//!
//! A step is a node's handling of one input. A ticket is the id of a client's request. A story is the trace of a failed
//! run.

mod compaction;
pub mod history;
pub(crate) mod journal_view;
pub(crate) mod message_filter;
mod ring_requests;
mod scheduler;
mod state_checks;
pub mod trace;

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use kv::{
    core::{
        env::{Entry, Failure, Reply, Request},
        message::{Body, Message, ShardBody, TopologyBody},
        quorum::Level,
        record::{Record, Version},
        ring::Ring,
        session::SeenVersions,
        time::Timestamp,
        types::{Epoch, Incarnation, Key, NodeId, Value},
    },
    node::{Era, Node, Ports as _, durability::recovery::Recovered},
    resp::ttl::Expiry,
};
use sim_engine::{
    Random,
    low_level::{
        disk::Disk,
        history::TIMEOUT,
        journal::{OpenError, Opened},
        run::Verdict as VerdictOf,
        system::{Input, Io, RecordedOperationOf, System},
        tally::Tally,
        world::host::Hosts,
    },
};

pub use self::scheduler::Asked;
use self::{
    message_filter::MessageFilter,
    scheduler::Scheduler,
    state_checks::{affected_shards, check_all, check_counts, check_digests, check_shards},
};
use crate::{
    adapter::{journal, ports, timer::Timer},
    coverage::Sometimes,
    scenario::{Action, AdminRequest, ChangeKind, Cluster},
    text::{entries, messages},
};

/// The number of times that an idle node checks its clocks within `pause_after`.
const CLOCK_CHECKS_PER_PAUSE: u64 = 4;
/// The client timeout, as a multiple of the request timeout.
const CLIENT_TIMEOUT_FACTOR: u64 = 3;
/// The number of keys that a session tracks. It is small so that some sessions overflow.
const SESSION_KEYS: usize = 3;

/// The store.
pub struct Store;

/// The result of a run.
pub type Verdict = VerdictOf<Store>;
/// An operation in the history.
pub type Done = RecordedOperationOf<Store>;
/// The outcome of an operation.
pub type Outcome = sim_engine::Outcome<Answer>;
/// An event that may appear in a story.
pub type Happened = sim_engine::low_level::log::StoryEvent<Store>;

/// The ports of a simulated node.
pub type SimPorts = ports::SimPorts<Store>;

/// A running node.
pub struct Running {
    /// The node.
    pub node: Node<SimPorts>,
    scheduler: Scheduler<Store>,
    /// Selects the incoming messages that are lost.
    filter: Option<Rc<MessageFilter>>,

    /// The key of the node's last step, if it had one.
    pub touched: Option<Key>,
    /// The node's version of that key.
    pub holds: Option<Version>,
    /// The peer whose clock the node measured in its last step, and how far ahead it was, in microseconds.
    pub measured: Option<(NodeId, i64)>,
}

/// The result of a successful operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The write was acknowledged with this version.
    Written(Version),
    /// The read returned this record, or none.
    Found(Option<Record>),
    /// Whether a scan of the key's slot, starting at the key's position, returned the key.
    Listed(bool),
}

/// A client connection.
pub struct Client {
    seen: SeenVersions,
    /// By ticket, the coordinator's epoch for the key of each operation in flight.
    epochs: BTreeMap<u64, Epoch>,
}

impl System for Store {
    const ANSWERS_ONCE: bool = true;
    const AUDITS_FSYNCS: bool = true;

    type Setup = Cluster;
    type Birth = Arc<Ring>;
    type Node = Running;
    /// Boxed, like requests, because the harness moves each one several times.
    type Message = Box<Message>;
    type Timer = Timer;
    type Entry = Entry;
    type Action = Action;
    /// A request, with the node's pause generation for its connection.
    type Ask = Box<(Asked, Era)>;
    type Reply = Reply;
    type Answer = Answer;
    type Client = Client;
    type Wish = ChangeKind;
    type Change = AdminRequest;

    fn start(
        setup: &Cluster,
        id: u32,
        ring: Arc<Ring>,
        entries: Vec<Entry>,
        io: Io<Self>,
    ) -> Running {
        let filter = io.tuning::<Rc<MessageFilter>>().as_deref().cloned();
        let scheduling = setup.tuning.scheduling;
        let defer_us = scheduling.batch_us / 4;
        let id = NodeId(id);
        let ports = ports::SimPorts::new(io).deferring_batches(defer_us);

        // The scenario may claim starts before the run. The journal's own entries come later and take precedence.
        let before = Entry::Opened(Incarnation(setup.opened));
        let recovered = Recovered::replay([before].into_iter().chain(entries));
        let config = setup.config(id.0, recovered.next_incarnation().0);

        // Each start of each node draws its nonce from a stream of its own.
        let process = (u64::from(id.0) << 32) | u64::from(recovered.next_incarnation().0);
        let drawn = Random::new(config.seed ^ process, "nonce").random_range(0..=u64::MAX);
        let nonce = if setup.tuning.nonces { drawn } else { 0 };

        let node = Node::start(id, &config, ring, recovered.with_nonce(nonce), ports);
        let scheduler = Scheduler::new(setup, &node);
        Running { node, scheduler, filter, touched: None, holds: None, measured: None }
    }

    fn open_journal(
        setup: &Cluster,
        node: u32,
        disk: Disk,
        tally: &mut Tally,
    ) -> Result<Opened<Entry>, OpenError<Entry>> {
        let spec = setup.journal.expect("the harness opens journals only if disks are configured");
        journal::open(&spec, node, disk, tally)
    }

    fn says_the_same(found: &[Entry], appended: &[Entry]) -> bool {
        journal::journals_equivalent(found, appended)
    }

    fn live(running: &Running) -> u64 {
        running.node.live_bytes()
    }

    fn append_again(running: &Running, entries: Vec<Entry>) {
        compaction::rewrite_live(&running.node, entries);
    }

    fn step(running: &mut Running, input: Input<Self>, io: &Io<Self>) {
        let Running { node, scheduler, filter, touched, holds, measured } = running;
        let appended_before = io.appended();
        *touched = None;
        *measured = None;

        if let (Input::Message(from, message), Some(filter)) = (&input, filter)
            && filter.loses(*from, node.id().0, message)
        {
            return;
        }

        scheduler.notice_pause(node);
        let Some(input) = scheduler.admit(node, input, io) else {
            // The input was queued, or was the scheduler's own timer, which may have run any shard.
            scheduler.deliver_late_answer(node, io);
            let has_written = io.appended() != appended_before;
            return check_shards(node, 0..node.shards(), has_written);
        };

        // The step consumes the input, so note first what the checks need to know about it.
        let previous_offset = probe_replier(&input).map(|peer| (peer, offset(node, peer)));
        *touched = key_of(&input);
        let mut affected = affected_shards(&input, node.shards());

        scheduler.run(node, [input].into_iter(), io);
        if scheduler.deliver_late_answer(node, io) {
            // The late answer may concern any key.
            *touched = None;
            affected = 0..node.shards();
        }

        // A probe's reply counts as a measurement only if it has changed the estimate.
        if let Some((peer, previous)) = previous_offset
            && let Some(current) = offset(node, peer)
            && previous != Some(current)
        {
            *measured = Some((peer, current));
        }

        // The store changes only together with the journal, so a step that has not written needs fewer checks.
        let has_written = io.appended() != appended_before;
        match touched {
            Some(key) => {
                let (slot, shard) = node.locate(key);
                *holds = node.inspect(shard, |it| it.checked_version(slot, key, has_written));
            }
            None => check_shards(node, affected, has_written),
        }
    }

    /// Lets an idle node check its clocks.
    fn look(running: &mut Running) {
        running.touched = None;
        running.measured = None;
        running.scheduler.notice_pause(&running.node);
        running.node.check_for_pause();
        running.node.time_out_if_stalled();
    }

    fn look_every_us(setup: &Cluster) -> Option<u64> {
        Some(setup.config.pause_after.0 / CLOCK_CHECKS_PER_PAUSE)
    }

    fn check(running: &Running) {
        check_all(&running.node);
        check_digests(&running.node);
        check_counts(&running.node);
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

    fn show_entry(entry: &Entry) -> String {
        entries::entry(entry)
    }

    fn show_timer(timer: &Timer) -> String {
        timer.to_string()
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

    fn timer_name(timer: &Timer) -> String {
        timer.name()
    }

    fn patience_us(setup: &Cluster) -> u64 {
        CLIENT_TIMEOUT_FACTOR * setup.config.request_timeout.0
    }

    fn client(_: &Cluster) -> Client {
        Client { seen: SeenVersions::new(SESSION_KEYS), epochs: BTreeMap::new() }
    }

    fn ask(
        mut client: Option<&mut Client>,
        ticket: u64,
        action: &Action,
        running: &Running,
        tally: &mut Tally,
    ) -> Self::Ask {
        if let Some(client) = &mut client {
            client.note_epoch(ticket, action, running);
        }

        let asked = match (action, client) {
            // As on a server's connection, a session that has too many keys to track reads at another level.
            (Action::Get(key, Level::Session), Some(client)) => {
                let request = client.seen.read(Key::trusted(key));
                if request.level() != Level::Session {
                    tally.sometimes(Sometimes::SessionOverflowed);
                }
                Asked::Request(request)
            }
            _ => asked(action, running.node.ports().now()),
        };

        running.scheduler.last_ticket.set(Some(ticket));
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

    /// Prepares an action for a retry.
    fn again(action: &mut Action) {
        // Each value may be written only once.
        if let Some(value) = action.value_mut() {
            value.push('!');
        }
    }
}

impl Client {
    /// Remembers the epoch at which an operation starts, which the session needs when it ends.
    fn note_epoch(&mut self, ticket: u64, action: &Action, running: &Running) {
        let key = Key::trusted(action.key());
        let epoch = running.node.inspect_key(&key, |shard| shard.epoch());
        self.epochs.insert(ticket, epoch);
    }
}

/// Returns the key of an input, if it has one.
fn key_of(input: &Input<Store>) -> Option<Key> {
    match input {
        Input::Ask(_ticket, ask) => match ask.as_ref() {
            (Asked::Request(request), _era) => Some(request.key().clone()),
            (Asked::List(key) | Asked::Conditional(key, _), _era) => Some(key.clone()),
        },
        Input::Message(_, message) => messages::key_of(&message.body).cloned(),
        Input::Timer(_) | Input::Durable(_) | Input::Change(_) => None,
    }
}

/// Returns the sender if the input is a reply to a clock probe.
fn probe_replier(input: &Input<Store>) -> Option<NodeId> {
    let Input::Message(from, message) = input else { return None };
    matches!(message.body, Body::Shard(ShardBody::ProbeReply { .. })).then_some(NodeId(*from))
}

/// Returns a node's estimate of how far ahead a peer's clock is. All its shards have the same estimate.
fn offset(node: &Node<SimPorts>, peer: NodeId) -> Option<i64> {
    node.inspect(0, |shard| shard.clocks().offsets().get(peer))
}

/// Returns whether a read at SESSION is known not to be behind its session, by the same test as a server connection.
fn is_covered(client: Option<&Client>, done: &Done, running: Option<&Running>) -> bool {
    let (Action::Get(key, Level::Session), Some(client)) = (&done.action, client) else {
        return true;
    };
    let epoch = running.map(|running| running.node.ring().epoch());
    client.seen.covers(&Key::trusted(key), epoch.unwrap_or_default())
}

/// Builds the request for an action. `now` is the node's clock.
fn asked(action: &Action, now: Timestamp) -> Asked {
    let key = Key::trusted(action.key());
    let level = action.level();
    Asked::Request(match action {
        Action::Put(_, value, _) => Request::Put { key, value: Some(Value::trusted(value)), level },
        Action::PutFor(_, value, ttl_ms, _) => {
            let value = Value::trusted(value).until(Some(Expiry::For(*ttl_ms).deadline(now)));
            Request::Put { key, value: Some(value), level }
        }
        Action::Delete(..) => Request::Put { key, value: None, level },
        Action::Get(..) => Request::Get { key, level, at_least: None },
        Action::List(_) => return Asked::List(key),
        Action::Conditional(_, op) => return Asked::Conditional(key, *op),
    })
}

/// Maps a failure to the outcome that the client sees.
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
    if failure.is_definite() { Outcome::Failed(name) } else { Outcome::Unknown(name) }
}

/// Returns the version of a successful write or read. Returns `None` for a read that found nothing, and for a scan.
pub fn version(done: &Done) -> Option<Version> {
    match done.outcome.answer()? {
        Answer::Written(version) => Some(*version),
        Answer::Found(record) => record.as_ref().map(|record| record.version),
        Answer::Listed(_) => None,
    }
}

/// Returns the completion time and version of an acknowledged write.
pub fn written_at(done: &Done) -> Option<(u64, Version)> {
    match done.outcome.answer()? {
        Answer::Written(version) => done.returned.map(|at| (at, *version)),
        Answer::Found(_) | Answer::Listed(_) => None,
    }
}

/// Returns the completion time and result of a successful read.
pub fn found_at(done: &Done) -> Option<(u64, Option<&Record>)> {
    match done.outcome.answer()? {
        Answer::Found(record) => done.returned.map(|at| (at, record.as_ref())),
        Answer::Written(_) | Answer::Listed(_) => None,
    }
}

/// Applies a function to a node. Returns `None` if the node is not running.
pub(crate) fn inspect<T>(
    hosts: &Hosts<Store>,
    id: NodeId,
    f: impl FnOnce(&Node<SimPorts>) -> T,
) -> Option<T> {
    hosts.node(id.0).map(|running| f(&running.node))
}

/// Returns all records of a node, or an empty map if it is not running.
pub fn records(hosts: &Hosts<Store>, id: NodeId) -> BTreeMap<Key, Record> {
    let all = |node: &Node<SimPorts>| {
        let shards = 0..node.shards();
        shards.flat_map(|shard| node.inspect(shard, |shard| shard.records())).collect()
    };
    inspect(hosts, id, all).unwrap_or_default()
}
