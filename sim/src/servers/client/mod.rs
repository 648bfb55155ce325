//! Clients of full servers: RESP connections that pipeline their commands.

pub(super) mod behavior;
pub(super) mod reply_parser;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use harness::{history::Outcome, violation::Violation};
use kv::{
    core::{
        quorum::Level,
        ring::{RING_SIZE, slot_of},
    },
    resp::command::scan::Cursor,
};
use madsim::{
    rand::{Rng as _, thread_rng},
    time::{sleep, timeout},
};
use pipes::TcpStream;
use tokio::io::AsyncReadExt as _;

use self::{behavior::Manner, reply_parser::Reply};
use super::{cluster::Cluster, coverage::Sometimes, recorder::Notes, stalls::Stalls};
use crate::scenario::{Action, Operation};

/// P15 pipeline-order: each command gets one reply, in order, wherever the stream is split.
pub const P15: &str = "P15";
/// The delay before a client retries a failed connection.
const REST: Duration = Duration::from_millis(20);
/// The maximum number of operations in one pipeline.
const MOST_AT_ONCE: usize = 6;
/// More keys than a connection may have in flight.
const MANY_KEYS: usize = 600;
/// The error codes that mean that nothing was applied.
const NOTHING_HAPPENED: [&str; 6] = ["BUSY", "CLOCK", "LOADING", "PAUSED", "STALE", "UNAVAILABLE"];

/// The reply that a connection expects. A `u8` is the RESP version in effect.
#[derive(Debug)]
enum Expected {
    /// `OK`, for a connection setting.
    Set,
    /// The payload of an ECHO.
    Echo(String),
    /// The reply to HELLO.
    Hello(u8),
    /// The reply to the operation at this history index.
    Operation(usize, Action, u8),
    /// The reply to a multi-key command, which has one operation per key.
    Several(Vec<(usize, Action)>, u8),
    /// A null for each of [`MANY_KEYS`] keys that are never written.
    Absent(u8),
    /// Any reply, for [`Connection::request`].
    Other,
}

/// A connection to a server.
pub struct Connection {
    stream: TcpStream,
    notes: Arc<Notes>,
    patience: Duration,
    /// The member id of the server.
    node: u32,
    /// The client id in the history. It changes with the read level, which starts a new session.
    client: u32,
    /// The connection's id.
    number: u32,
    /// The RESP version after all queued commands.
    version: u8,
    /// Whether reads stay at SESSION once one has used it. Otherwise sessions would be too short to track anything.
    is_faithful: bool,
    /// The current levels: of writes, then of reads.
    levels: [Option<Level>; 2],
    out: Vec<u8>,
    input: Vec<u8>,
    expected: VecDeque<Expected>,
    /// The reply to [`Connection::request`].
    told: Option<Reply>,
}

impl Connection {
    /// Connects to a node. Returns `None` if the connection is refused or times out.
    pub async fn open(
        (address, node): (String, u32),
        notes: &Arc<Notes>,
        patience: Duration,
    ) -> Option<Self> {
        let stream = timeout(patience, TcpStream::connect(address)).await.ok()?.ok()?;
        let number = notes.memory();
        Some(Self {
            stream,
            number,
            version: 2,
            is_faithful: thread_rng().r#gen(),
            notes: notes.clone(),
            patience,
            node,
            client: number,
            levels: [None; 2],
            out: Vec::new(),
            input: Vec::new(),
            expected: VecDeque::new(),
            told: None,
        })
    }

    fn say(&mut self, parts: &[&str], expected: Expected) {
        reply_parser::command(&mut self.out, parts);
        self.expected.push_back(expected);
    }

    /// Queues `CLIENT DEADLINE`, as a client does whose timeout is shorter than the node's.
    pub fn set_deadline(&mut self, ms: u64) {
        self.say(&["CLIENT", "DEADLINE", &ms.to_string()], Expected::Set);
    }

    /// Queues one multi-key command. The actions must have the same kind and level, and distinct keys.
    fn add_several(&mut self, actions: &[Action]) {
        self.set_level(&actions[0]);
        let mut parts = match &actions[0] {
            Action::Get(..) => vec!["MGET"],
            Action::Put(..) => vec!["MSET"],
            Action::Delete(..) => vec!["DEL"],
            Action::PutFor(..) | Action::List(_) => {
                unreachable!("these actions have no multi-key command")
            }
        };
        for action in actions {
            parts.push(action.key());
            parts.extend(action.written().flatten());
        }
        let asked = |action: &Action| {
            (self.notes.asked(self.number, self.client, self.node, action), action.clone())
        };
        let expected = Expected::Several(actions.iter().map(asked).collect(), self.version);
        self.say(&parts, expected);
        self.notes.sometimes(Sometimes::Several);
    }

    /// Queues `CONSISTENCY` if the action needs another level than the connection has.
    fn set_level(&mut self, action: &Action) {
        let is_read = matches!(action, Action::Get(..));
        let level = action.level();
        if self.levels[usize::from(is_read)].replace(level) != Some(level) {
            if is_read {
                self.client = self.notes.memory();
            }
            let which = if is_read { "READ" } else { "WRITE" };
            self.say(&["CONSISTENCY", which, &level.to_string()], Expected::Set);
        }
    }

    /// Queues an operation, sometimes followed by an unrelated command.
    pub fn add(&mut self, action: &Action) {
        let is_read = matches!(action, Action::Get(..));
        let mut action = action.clone();
        if is_read && self.is_faithful && self.levels[1] == Some(Level::Session) {
            action.set_level(Level::Session);
        }
        if !matches!(action, Action::List(_)) {
            self.set_level(&action);
        }
        let place = self.notes.asked(self.number, self.client, self.node, &action);
        let expected = Expected::Operation(place, action.clone(), self.version);
        match &action {
            Action::Get(key, _) => self.say(&["GET", key], expected),
            Action::Put(key, value, _) => self.say(&["SET", key, value], expected),
            Action::PutFor(key, value, ms, _) => {
                self.say(&["SET", key, value, "PX", &ms.to_string()], expected);
            }
            Action::Delete(key, _) => self.say(&["DEL", key], expected),
            Action::List(key) => {
                let cursor = Cursor { slot: slot_of(key, RING_SIZE), from: 0 };
                self.say(&["SCAN", &cursor.number().to_string(), "COUNT", "1"], expected);
            }
        }
        match thread_rng().gen_range(0..20) {
            0..4 => {
                let mark = format!("mark {place}");
                self.say(&["ECHO", &mark], Expected::Echo(mark.clone()));
            }
            4 => {
                self.version = if place.is_multiple_of(2) { 2 } else { 3 };
                self.say(&["HELLO", &self.version.to_string()], Expected::Hello(self.version));
                self.notes.sometimes(Sometimes::Hello);
            }
            _ => {}
        }
    }

    /// Queues an MGET with more keys than the server can request at once.
    fn add_many_keys(&mut self) {
        let keys: Vec<String> = (0..MANY_KEYS).map(|number| format!("absent {number}")).collect();
        let parts: Vec<&str> =
            ["MGET"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        self.say(&parts, Expected::Absent(self.version));
    }

    /// Sends a command outside the history, and returns its reply.
    pub async fn ask(&mut self, parts: &[&str]) -> Option<Reply> {
        self.say(parts, Expected::Other);
        if self.go().await { self.told.take() } else { None }
    }

    /// Sends the queued commands and waits for all replies. Returns false if the connection is no longer usable.
    pub async fn go(&mut self) -> bool {
        self.go_in(Manner::Usual).await
    }

    /// Like [`Connection::flush`], with the given behavior. The connection is unusable after [`Behavior::HalfClosed`].
    pub async fn go_in(&mut self, manner: Manner) -> bool {
        for mark in manner.echoes() {
            self.say(&["ECHO", &mark], Expected::Echo(mark.clone()));
        }
        let ended = match timeout(manner.patience(self.patience), self.exchange(manner)).await {
            Ok(Ok(())) => {
                manner.sign().into_iter().for_each(|sign| self.notes.sometimes(sign));
                return true;
            }
            Ok(Err(why)) => why,
            Err(_) => "timed out".into(),
        };
        self.notes.say(format!("c{} lost its connection to n{}: {ended}", self.client, self.node));
        self.notes.sometimes(Sometimes::CutOff);
        for expected in std::mem::take(&mut self.expected) {
            let places = match expected {
                Expected::Operation(place, ..) => vec![place],
                Expected::Several(all, _) => all.into_iter().map(|(place, _)| place).collect(),
                _ => Vec::new(),
            };
            places.into_iter().for_each(|at| self.notes.failed(at, Outcome::Unknown("cut off")));
        }
        false
    }

    async fn exchange(&mut self, manner: Manner) -> Result<(), String> {
        let out = std::mem::take(&mut self.out);
        manner.send(&mut self.stream, &out, self.patience).await.map_err(|why| why.to_string())?;
        while !self.expected.is_empty() {
            while let Some(reply) = reply_parser::take(&mut self.input)? {
                self.answered(reply);
            }
            if !self.expected.is_empty() {
                let read = self.stream.read_buf(&mut self.input).await;
                if read.map_err(|why| why.to_string())? == 0 {
                    return Err("closed".into());
                }
            }
        }
        Ok(())
    }

    fn answered(&mut self, reply: Reply) {
        let expected = self.expected.pop_front();
        let is_right = match (&expected, &reply) {
            (Some(Expected::Other), _) => {
                self.told = Some(reply);
                return;
            }
            (Some(Expected::Operation(_, _, version)), Reply::Nothing(of)) if of != version => {
                false
            }
            (Some(Expected::Operation(place, action, _)), _) => {
                self.came_of(*place, action, &reply);
                return;
            }
            (Some(Expected::Several(all, version)), _) => {
                self.came_of_several(all, *version, &reply);
                return;
            }
            (Some(Expected::Set), Reply::Word(word)) => word == "OK",
            (Some(Expected::Echo(mark)), Reply::Value(found)) => found == mark,
            (Some(Expected::Hello(version)), Reply::Many(many)) => {
                let version = Reply::Number(i64::from(*version));
                many.contains(&Reply::Value("proto".into())) && many.contains(&version)
            }
            (Some(Expected::Absent(version)), Reply::Many(many)) => {
                self.notes.sometimes(Sometimes::Waves);
                many.len() == MANY_KEYS && many.iter().all(|of| *of == Reply::Nothing(*version))
            }
            (Some(Expected::Absent(_)), Reply::Error(why)) => {
                NOTHING_HAPPENED.iter().chain(&["TIMEOUT"]).any(|word| why.starts_with(word))
            }
            (
                Some(Expected::Set | Expected::Echo(_) | Expected::Hello(_) | Expected::Absent(_))
                | None,
                _,
            ) => false,
        };
        if !is_right {
            let what =
                format!("unexpected reply: n{} sent {reply:?}, expected {expected:?}", self.node);
            self.notes.violated(Violation::new(P15, what));
        }
    }

    /// Records the outcomes of a multi-key command.
    fn came_of_several(&self, all: &[(usize, Action)], version: u8, reply: &Reply) {
        let is_of = |reply: &Reply| !matches!(reply, Reply::Nothing(of) if *of != version);
        match reply {
            Reply::Many(found) if found.len() == all.len() && found.iter().all(is_of) => {
                for ((place, action), found) in all.iter().zip(found) {
                    self.came_of(*place, action, found);
                }
            }
            Reply::Number(count) if (0..=all.len() as i64).contains(count) => {
                all.iter().for_each(|(place, _)| self.notes.answered(*place, None));
            }
            Reply::Word(_) | Reply::Error(_) => {
                for (place, action) in all {
                    self.came_of(*place, action, reply);
                }
            }
            other => {
                let what = format!("unexpected reply: n{} sent {other:?} for {all:?}", self.node);
                self.notes.violated(Violation::new(P15, what));
            }
        }
    }

    /// Records the outcome of a SCAN. The reply may cover only part of a large slot.
    fn listed(&self, place: usize, key: &str, told: &[Reply]) {
        let [Reply::Value(next), Reply::Many(keys)] = told else {
            let what = format!("unexpected reply: n{} sent {told:?} for SCAN", self.node);
            return self.notes.violated(Violation::new(P15, what));
        };
        let is_there = keys.contains(&Reply::Value(key.into()));
        let upto = next.parse::<u64>().unwrap_or_default() >> 32;
        match is_there || upto != u64::from(slot_of(key, RING_SIZE).0) {
            true => self.notes.answered(place, is_there.then(|| key.to_string())),
            false => self.notes.failed(place, Outcome::Unknown("a part of a slot")),
        }
    }

    /// Records the outcome of an operation.
    fn came_of(&self, place: usize, action: &Action, reply: &Reply) {
        match (action, reply) {
            (Action::Get(..), Reply::Value(found)) => {
                self.notes.answered(place, Some(found.clone()));
            }
            (Action::Get(..), Reply::Nothing(_)) | (Action::Delete(..), Reply::Number(0..=1)) => {
                self.notes.answered(place, None);
            }
            (Action::Put(..) | Action::PutFor(..), Reply::Word(word)) if word == "OK" => {
                self.notes.answered(place, None);
            }
            (Action::List(key), Reply::Many(told)) => self.listed(place, key, told),
            (_, Reply::Error(why)) if why.starts_with("TIMEOUT ") => {
                self.notes.failed(place, Outcome::Unknown("timeout"));
            }
            (_, Reply::Error(why)) if why.starts_with("PARTIAL ") => {
                self.notes.failed(place, Outcome::Unknown("partial"));
            }
            (_, other) => {
                let word = match other {
                    Reply::Error(why) => why.split(' ').next(),
                    _ => None,
                };
                match NOTHING_HAPPENED.into_iter().find(|known| word == Some(known)) {
                    Some(known) => self.notes.failed(place, Outcome::Failed(known)),
                    None => {
                        let what = format!(
                            "unexpected reply: n{} sent {other:?} for {action:?}",
                            self.node
                        );
                        self.notes.violated(Violation::new(P15, what));
                    }
                }
            }
        }
    }
}

/// Queues operations, randomly merging consecutive ones into multi-key commands.
fn add_all(connection: &mut Connection, mut all: &[Action]) {
    while let Some(first) = all.first() {
        let is_like_it = |other: &Action| {
            std::mem::discriminant(other) == std::mem::discriminant(first)
                && other.level() == first.level()
        };
        let is_alone =
            matches!(first, Action::PutFor(..) | Action::List(_)) || thread_rng().gen_bool(0.5);
        let mut keys = BTreeSet::new();
        let like_it = all.iter().take_while(|of| is_like_it(of) && keys.insert(of.key()));
        match if is_alone { 1 } else { like_it.count() } {
            1 => {
                connection.add(first);
                all = &all[1..];
            }
            count => {
                connection.add_several(&all[..count]);
                all = &all[count..];
            }
        }
    }
}

/// Runs one client's operations until they or the load phase end.
pub async fn run(
    cluster: Arc<Cluster>,
    notes: Arc<Notes>,
    stalls: Arc<Stalls>,
    patience: Duration,
    mut operations: VecDeque<Operation>,
) {
    let mut connection: Option<(u32, Connection)> = None;
    while let Some(first) = operations.pop_front() {
        sleep(Duration::from_micros(first.after_us)).await;
        if notes.is_over.load(Ordering::Relaxed) {
            return;
        }
        let node = stalls.divert(first.client).unwrap_or(first.node);
        if connection.as_ref().is_none_or(|(of, _)| *of != node) {
            let Some(server) = cluster.server(node) else { continue };
            let opened = Connection::open(server, &notes, patience).await;
            connection = opened.map(|opened| (node, opened));
            if let Some((_, open)) = &mut connection
                && thread_rng().gen_bool(0.2)
            {
                let patience = u64::try_from(patience.as_millis()).unwrap_or(u64::MAX);
                open.set_deadline(thread_rng().gen_range(patience / 20..patience).max(1));
            }
        }
        let Some((_, open)) = &mut connection else {
            sleep(REST).await;
            continue;
        };
        let mut all = vec![first.action];
        for _ in 0..thread_rng().gen_range(0..MOST_AT_ONCE) {
            let Some(next) = operations.pop_front_if(|next| next.node == node) else { break };
            all.push(next.action);
        }
        add_all(open, &all);
        if thread_rng().gen_ratio(1, 1_000) {
            open.add_many_keys();
        }
        let manner = Manner::draw();
        if !open.go_in(manner).await || manner == Manner::HalfClosed {
            connection = None;
        }
    }
}
