//! Clients of whole servers: connections that speak the Redis protocol, with several commands under way.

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

/// Answers come in the order of the commands, one each, whatever is cut.
pub const P15: &str = "P15";
/// A client that cannot reach a server waits for so long before it tries again.
const REST: Duration = Duration::from_millis(20);
/// So many operations a client sends before it waits for the first answer, at most.
const MOST_AT_ONCE: usize = 6;
/// More keys than a connection may have under way.
const MANY_KEYS: usize = 600;
/// Errors after which nothing has happened.
const NOTHING_HAPPENED: [&str; 6] = ["BUSY", "CLOCK", "LOADING", "PAUSED", "STALE", "UNAVAILABLE"];

/// What a connection waits for.
#[derive(Debug)]
enum Expected {
    /// That a level is set.
    Set,
    /// Its own words.
    Echo(String),
    /// Who the server is, in this version of the protocol.
    Hello(u8),
    /// The answer to an operation, by its place in the history, in this version of the protocol.
    Operation(usize, Action, u8),
    /// The answer to a command about several keys: an operation for each.
    Several(Vec<(usize, Action)>, u8),
    /// No value for each of [`MANY_KEYS`] keys that nobody writes, in this version of the protocol.
    Absent(u8),
    /// The answer to something else.
    Other,
}

/// A connection to a server.
pub struct Connection {
    stream: TcpStream,
    notes: Arc<Notes>,
    patience: Duration,
    /// The member that answers.
    node: u32,
    /// Who it is in the history: who has set another level for reads is somebody else.
    client: u32,
    /// Its number.
    number: u32,
    /// The protocol's version, once all that was added is answered.
    version: u8,
    /// Whether it goes on to read at SESSION once it has begun: else it would hardly recall anything.
    is_faithful: bool,
    /// The levels of reads and of writes.
    levels: [Option<Level>; 2],
    out: Vec<u8>,
    input: Vec<u8>,
    expected: VecDeque<Expected>,
    /// The answer to [`Connection::ask`].
    told: Option<Reply>,
}

impl Connection {
    /// Connects to a node. None: nobody listens, or nobody answers in time.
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

    /// Asks to be told of a failure this soon, as clients do that have less patience than a node.
    pub fn set_deadline(&mut self, ms: u64) {
        self.say(&["CLIENT", "DEADLINE", &ms.to_string()], Expected::Set);
    }

    /// Adds one command for all of these: they are of one kind and one level, and each is about another key.
    fn add_several(&mut self, actions: &[Action]) {
        self.set_level(&actions[0]);
        let mut parts = match &actions[0] {
            Action::Get(..) => vec!["MGET"],
            Action::Put(..) => vec!["MSET"],
            Action::Delete(..) => vec!["DEL"],
            Action::PutFor(..) | Action::List(_) => unreachable!("no command has several of these"),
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

    /// The level of an operation, as this connection has it.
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

    /// Adds an operation to what is sent next, and now and then something that has nothing to do with it.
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

    /// Adds a read of so many keys that the server has to send its requests in waves.
    fn add_many_keys(&mut self) {
        let keys: Vec<String> = (0..MANY_KEYS).map(|number| format!("absent {number}")).collect();
        let parts: Vec<&str> =
            ["MGET"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        self.say(&parts, Expected::Absent(self.version));
    }

    /// Asks something else: the answer.
    pub async fn ask(&mut self, parts: &[&str]) -> Option<Reply> {
        self.say(parts, Expected::Other);
        if self.go().await { self.told.take() } else { None }
    }

    /// Sends what was added, and waits for all answers. False: the connection is of no use any more.
    pub async fn go(&mut self) -> bool {
        self.go_in(Manner::Usual).await
    }

    /// The same in some manner. True: all was answered. The connection is of no use after [`Manner::HalfClosed`].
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
            Err(_) => "no answer in time".into(),
        };
        self.notes.say(format!("c{} is cut off from n{}: {ended}", self.client, self.node));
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
            let what = format!("n{} answers {reply:?} where {expected:?} is due", self.node);
            self.notes.violated(Violation::new(P15, what));
        }
    }

    /// What came of a command about several keys.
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
                let what = format!("n{} answers {other:?} to {all:?}", self.node);
                self.notes.violated(Violation::new(P15, what));
            }
        }
    }

    /// A server told which keys some slots have. Of a large slot it tells a part.
    fn listed(&self, place: usize, key: &str, told: &[Reply]) {
        let [Reply::Value(next), Reply::Many(keys)] = told else {
            let what = format!("n{} answers {told:?} to SCAN", self.node);
            return self.notes.violated(Violation::new(P15, what));
        };
        let is_there = keys.contains(&Reply::Value(key.into()));
        let upto = next.parse::<u64>().unwrap_or_default() >> 32;
        match is_there || upto != u64::from(slot_of(key, RING_SIZE).0) {
            true => self.notes.answered(place, is_there.then(|| key.to_string())),
            false => self.notes.failed(place, Outcome::Unknown("a part of a slot")),
        }
    }

    /// What came of an operation.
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
                        let what = format!("n{} answers {other:?} to {action:?}", self.node);
                        self.notes.violated(Violation::new(P15, what));
                    }
                }
            }
        }
    }
}

/// Adds operations: each as a command of its own, or some of them together.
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

/// Does what a client of the scenario does, until it is over.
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
