//! Clients of full servers: RESP connections that pipeline their commands.
//!
//! A connection queues each command together with the reply that it expects. A flush sends the queue and matches the
//! replies in order. The scenario's operations also enter the recorder's *history*, which is checked after the run.

pub(super) mod behavior;
pub(super) mod reply_parser;
pub(super) mod workload;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use kv::{
    core::{
        quorum::Level,
        ring::{RING_SIZE, slot_of},
    },
    resp::command::scan::Cursor,
};
use madsim::{
    rand::{Rng as _, thread_rng},
    time::timeout,
};
use pipes::TcpStream;
use sim_engine::{Outcome, Violation};
use tokio::io::AsyncReadExt as _;

use self::{behavior::Behavior, reply_parser::Reply};
use super::{cluster::Server, coverage::Sometimes, recorder::Recorder};
use crate::scenario::Action;

/// P15 pipeline-order: each command gets one reply, in order, wherever the stream is split.
pub const P15: &str = "P15";
/// More keys than a connection may have in flight.
const MANY_KEYS: usize = 600;
/// The error codes that mean that nothing was applied.
pub const NOT_APPLIED_CODES: [&str; 6] =
    ["BUSY", "CLOCK", "LOADING", "PAUSED", "STALE", "UNAVAILABLE"];

/// The position of an operation in the history.
type HistoryIndex = usize;
/// The RESP version in effect for a reply: 2 or 3.
type RespVersion = u8;

/// The reply that a connection expects.
#[derive(Debug)]
enum Expected {
    /// `OK`, for a connection setting.
    Set,
    /// The payload of an ECHO.
    Echo(String),
    /// The reply to HELLO.
    Hello(RespVersion),
    /// The reply to one operation.
    Operation(HistoryIndex, Action, RespVersion),
    /// The reply to a multi-key command, which has one operation per key.
    Several(Vec<(HistoryIndex, Action)>, RespVersion),
    /// A null for each of [`MANY_KEYS`] keys that are never written.
    Absent(RespVersion),
    /// Any reply, for [`Connection::request`].
    Other,
}

impl Expected {
    /// Returns the history indices of the operations that the reply completes.
    fn operations(&self) -> Vec<usize> {
        match self {
            Self::Operation(index, ..) => vec![*index],
            Self::Several(all, _) => all.iter().map(|(index, _)| *index).collect(),
            Self::Set | Self::Echo(_) | Self::Hello(_) | Self::Absent(_) | Self::Other => {
                Vec::new()
            }
        }
    }
}

/// A connection to a server.
pub struct Connection {
    stream: TcpStream,
    recorder: Arc<Recorder>,
    client_timeout: Duration,
    /// The member id of the server.
    node: u32,
    /// The client id in the history. It changes with the read level, which starts a new session.
    client: u32,
    /// The connection's id.
    number: u32,
    /// The RESP version after all queued commands.
    version: u8,
    /// Whether reads stay at SESSION once one has used it. Otherwise sessions would be too short to track anything.
    sticks_to_session: bool,
    /// The levels that the connection has set, if any.
    read_level: Option<Level>,
    write_level: Option<Level>,
    /// The queued commands.
    out: Vec<u8>,
    /// The received bytes that are not yet parsed.
    input: Vec<u8>,
    /// One entry for each unanswered command, oldest first.
    expected: VecDeque<Expected>,
    /// The replies to [`Connection::pipeline`].
    replies: Vec<Reply>,
}

impl Connection {
    /// Connects to a node. Returns `None` if the connection is refused or times out.
    pub async fn open(
        server: Server,
        recorder: &Arc<Recorder>,
        client_timeout: Duration,
    ) -> Option<Self> {
        let in_time = timeout(client_timeout, TcpStream::connect(server.address)).await.ok()?;
        let stream = in_time.ok()?;
        let number = recorder.new_session_id();

        Some(Self {
            stream,
            number,
            version: 2,
            sticks_to_session: thread_rng().r#gen(),
            recorder: recorder.clone(),
            client_timeout,
            node: server.member,
            client: number,
            read_level: None,
            write_level: None,
            out: Vec::new(),
            input: Vec::new(),
            expected: VecDeque::new(),
            replies: Vec::new(),
        })
    }

    fn queue(&mut self, parts: &[&str], expected: Expected) {
        reply_parser::command(&mut self.out, parts);
        self.expected.push_back(expected);
    }

    /// Queues `CLIENT DEADLINE`, as a client does whose timeout is shorter than the node's.
    pub fn set_deadline(&mut self, ms: u64) {
        self.queue(&["CLIENT", "DEADLINE", &ms.to_string()], Expected::Set);
    }

    /// Queues one multi-key command. The actions must have the same kind and level, and distinct keys.
    fn add_several(&mut self, actions: &[Action]) {
        self.set_level(&actions[0]);

        let mut parts = match &actions[0] {
            Action::Get(..) => vec!["MGET"],
            Action::Put(..) => vec!["MSET"],
            Action::Delete(..) => vec!["UNLINK"],
            Action::PutFor(..) | Action::List(_) | Action::Conditional(..) => {
                unreachable!("these actions have no multi-key command")
            }
        };
        for action in actions {
            parts.push(action.key());
            if let Action::Put(_, value, _) | Action::PutFor(_, value, ..) = action {
                parts.push(value.as_str());
            }
        }

        let mut operations = Vec::new();
        for action in actions {
            let index = self.recorder.invoked_op(self.number, self.client, self.node, action);
            operations.push((index, action.clone()));
        }
        self.queue(&parts, Expected::Several(operations, self.version));
        self.recorder.sometimes(Sometimes::Several);
    }

    /// Queues `CONSISTENCY` if the action needs another level than the connection has.
    fn set_level(&mut self, action: &Action) {
        let is_read = matches!(action, Action::Get(..));
        let level = action.level();
        let current = if is_read { &mut self.read_level } else { &mut self.write_level };
        if *current == Some(level) {
            return;
        }
        *current = Some(level);

        if is_read {
            self.client = self.recorder.new_session_id();
        }
        let which = if is_read { "READ" } else { "WRITE" };
        self.queue(&["CONSISTENCY", which, &level.to_string()], Expected::Set);
    }

    /// Queues an operation, sometimes followed by an unrelated command.
    pub fn add(&mut self, action: &Action) {
        let is_read = matches!(action, Action::Get(..));
        let mut action = action.clone();
        if is_read && self.sticks_to_session && self.read_level == Some(Level::Session) {
            action.set_level(Level::Session);
        }
        if !matches!(action, Action::List(_)) {
            self.set_level(&action);
        }

        let index = self.recorder.invoked_op(self.number, self.client, self.node, &action);
        let expected = Expected::Operation(index, action.clone(), self.version);
        match &action {
            Action::Get(key, _) => self.queue(&["GET", key], expected),
            Action::Put(key, value, _) => self.queue(&["SET", key, value], expected),
            Action::PutFor(key, value, ms, _) => {
                self.queue(&["SET", key, value, "PX", &ms.to_string()], expected);
            }
            Action::Delete(key, _) => self.queue(&["UNLINK", key], expected),
            Action::List(key) => {
                let cursor = Cursor { slot: slot_of(key, RING_SIZE), from: 0 };
                self.queue(&["SCAN", &cursor.number().to_string(), "COUNT", "1"], expected);
            }
            Action::Conditional(..) => unreachable!("`fit` removes conditional commands"),
        }

        // The replies to these commands are known in advance, so they expose a reply that is out of order.
        match thread_rng().gen_range(0..20) {
            0..4 => {
                let mark = format!("mark {index}");
                self.queue(&["ECHO", &mark], Expected::Echo(mark.clone()));
            }
            4 => {
                self.version = if index.is_multiple_of(2) { 2 } else { 3 };
                self.queue(&["HELLO", &self.version.to_string()], Expected::Hello(self.version));
                self.recorder.sometimes(Sometimes::Hello);
            }
            _ => {}
        }
    }

    /// Queues an MGET with more keys than the server can request at once.
    fn add_many_keys(&mut self) {
        let keys: Vec<String> = (0..MANY_KEYS).map(|number| format!("absent {number}")).collect();
        let parts: Vec<&str> =
            ["MGET"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        self.queue(&parts, Expected::Absent(self.version));
    }

    /// Sends a command outside the history, and returns its reply.
    pub async fn request(&mut self, parts: &[&str]) -> Option<Reply> {
        self.pipeline(&[parts]).await?.pop()
    }

    /// Sends commands outside the history, and returns their replies.
    pub async fn pipeline<'a>(&mut self, commands: &[impl AsRef<[&'a str]>]) -> Option<Vec<Reply>> {
        for parts in commands {
            self.queue(parts.as_ref(), Expected::Other);
        }
        let is_complete = self.flush().await;
        let replies = std::mem::take(&mut self.replies);
        is_complete.then_some(replies)
    }

    /// Sends the queued commands and waits for all replies. Returns false if the connection is no longer usable.
    pub async fn flush(&mut self) -> bool {
        self.flush_with(Behavior::Normal).await
    }

    /// Like [`Connection::flush`], with the given behavior. The connection is unusable after [`Behavior::HalfClosed`].
    pub async fn flush_with(&mut self, behavior: Behavior) -> bool {
        self.recorder.pipelined(self.expected.iter().flat_map(Expected::operations));
        for mark in behavior.echoes() {
            self.queue(&["ECHO", &mark], Expected::Echo(mark.clone()));
        }

        let time_limit = behavior.timeout(self.client_timeout);
        let exchanged = timeout(time_limit, self.exchange(behavior)).await;
        if let Err(reason) = exchanged.unwrap_or_else(|_| Err("timed out".into())) {
            self.record_disconnection(&reason);
            return false;
        }

        if let Some(event) = behavior.coverage_event() {
            self.recorder.sometimes(event);
        }
        true
    }

    /// Records that the outcomes of all unanswered operations are unknown.
    fn record_disconnection(&mut self, reason: &str) {
        self.recorder
            .log(format!("c{} lost its connection to n{}: {reason}", self.client, self.node));
        self.recorder.sometimes(Sometimes::CutOff);
        for index in std::mem::take(&mut self.expected).iter().flat_map(Expected::operations) {
            self.recorder.failed(index, Outcome::Unknown("cut off"));
        }
    }

    /// Sends the queued commands and handles their replies. An error says why the connection was lost.
    async fn exchange(&mut self, behavior: Behavior) -> Result<(), String> {
        let out = std::mem::take(&mut self.out);
        behavior
            .send(&mut self.stream, &out, self.client_timeout)
            .await
            .map_err(|error| error.to_string())?;

        while !self.expected.is_empty() {
            while let Some(reply) = self.next_reply()? {
                self.on_reply(reply);
            }

            if !self.expected.is_empty() {
                let read = self.stream.read_buf(&mut self.input).await;
                if read.map_err(|error| error.to_string())? == 0 {
                    return Err("closed".into());
                }
            }
        }
        Ok(())
    }

    /// Takes the next reply from the input. A malformed one is a violation.
    fn next_reply(&mut self) -> Result<Option<Reply>, String> {
        reply_parser::take(&mut self.input).inspect_err(|error| {
            let message = format!("malformed reply from n{}: {error}", self.node);
            self.recorder.violated(Violation::new(P15, message));
        })
    }

    /// Reports a reply that does not fit its command.
    fn unexpected_reply(&self, what: String) {
        let message = format!("unexpected reply: n{} sent {what}", self.node);
        self.recorder.violated(Violation::new(P15, message));
    }

    /// Matches a reply with the oldest unanswered command.
    fn on_reply(&mut self, reply: Reply) {
        let expected = self.expected.pop_front();
        match &expected {
            Some(Expected::Other) => self.replies.push(reply),
            Some(Expected::Operation(index, action, version)) if fits_version(&reply, *version) => {
                self.record_outcome(*index, action, &reply);
            }
            Some(Expected::Several(all, version)) => self.record_outcomes(all, *version, &reply),
            _ => self.check_known_reply(expected.as_ref(), &reply),
        }
    }

    /// Checks a reply that is known in advance, and so does not enter the history. Any other reply is a violation.
    fn check_known_reply(&self, expected: Option<&Expected>, reply: &Reply) {
        let is_right = match (expected, reply) {
            (Some(Expected::Set), Reply::Simple(word)) => word == "OK",
            (Some(Expected::Echo(mark)), Reply::Bulk(found)) => found == mark,
            (Some(Expected::Hello(version)), Reply::Array(fields)) => {
                let version = Reply::Integer(i64::from(*version));
                fields.contains(&Reply::Bulk("proto".into())) && fields.contains(&version)
            }
            (Some(Expected::Absent(version)), Reply::Array(items)) => {
                self.recorder.sometimes(Sometimes::Waves);
                items.len() == MANY_KEYS && items.iter().all(|item| *item == Reply::Null(*version))
            }
            (Some(Expected::Absent(_)), Reply::Error(error)) => {
                NOT_APPLIED_CODES.iter().chain(&["TIMEOUT"]).any(|word| error.starts_with(word))
            }
            _ => false,
        };

        if !is_right {
            self.unexpected_reply(format!("{reply:?}, expected {expected:?}"));
        }
    }

    /// Records the outcomes of a multi-key command.
    fn record_outcomes(&self, all: &[(HistoryIndex, Action)], version: RespVersion, reply: &Reply) {
        let has_right_null = |element: &Reply| fits_version(element, version);

        match reply {
            // MGET returns an element for each key.
            Reply::Array(found) if found.len() == all.len() && found.iter().all(has_right_null) => {
                for ((index, action), element) in all.iter().zip(found) {
                    self.record_outcome(*index, action, element);
                }
            }
            // UNLINK returns only a count.
            Reply::Integer(count) if (0..=all.len() as i64).contains(count) => {
                for (index, _) in all {
                    self.recorder.answered(*index, None);
                }
            }
            // The OK of an MSET, or an error, applies to every key.
            Reply::Simple(_) | Reply::Error(_) => {
                for (index, action) in all {
                    self.record_outcome(*index, action, reply);
                }
            }
            other => self.unexpected_reply(format!("{other:?} for {all:?}")),
        }
    }

    /// Records the outcome of a SCAN. The reply may cover only part of a large slot.
    fn record_listing(&self, index: usize, key: &str, elements: &[Reply]) {
        let [Reply::Bulk(next), Reply::Array(keys)] = elements else {
            return self.unexpected_reply(format!("{elements:?} for SCAN"));
        };

        // A key counts as absent only if the cursor, whose high half is a slot, has left the key's slot.
        let is_listed = keys.contains(&Reply::Bulk(key.into()));
        let next_slot = next.parse::<u64>().unwrap_or_default() >> 32;
        if is_listed || next_slot != u64::from(slot_of(key, RING_SIZE).0) {
            self.recorder.answered(index, is_listed.then(|| key.to_string()))
        } else {
            self.recorder.failed(index, Outcome::Unknown("a part of a slot"))
        }
    }

    /// Records the outcome of an operation.
    fn record_outcome(&self, index: usize, action: &Action, reply: &Reply) {
        match (action, reply) {
            (Action::Get(..), Reply::Bulk(found)) => {
                self.recorder.answered(index, Some(found.clone()));
            }
            (Action::Get(..), Reply::Null(_)) | (Action::Delete(..), Reply::Integer(0..=1)) => {
                self.recorder.answered(index, None);
            }
            (Action::Put(..) | Action::PutFor(..), Reply::Simple(word)) if word == "OK" => {
                self.recorder.answered(index, None);
            }
            (Action::List(key), Reply::Array(elements)) => {
                self.record_listing(index, key, elements)
            }

            (_, Reply::Error(error)) => match error_outcome(action, error) {
                Some(outcome) => self.recorder.failed(index, outcome),
                None => self.unexpected_reply(format!("{reply:?} for {action:?}")),
            },
            _ => self.unexpected_reply(format!("{reply:?} for {action:?}")),
        }
    }
}

/// Returns false for a null in the encoding of another RESP version.
fn fits_version(reply: &Reply, version: RespVersion) -> bool {
    match reply {
        Reply::Null(actual) => *actual == version,
        _ => true,
    }
}

/// Returns the outcome that an error implies, or `None` if the action must not get that error.
fn error_outcome(action: &Action, error: &str) -> Option<Outcome<()>> {
    if error.starts_with("TIMEOUT ") {
        return Some(Outcome::Unknown("timeout"));
    }
    if error.starts_with("PARTIAL ") {
        return Some(Outcome::Unknown("partial"));
    }
    if error.starts_with("OOM ") && action.written().is_some() {
        return Some(Outcome::Failed("OOM"));
    }

    let code = error.split(' ').next()?;
    NOT_APPLIED_CODES.into_iter().find(|known| *known == code).map(Outcome::Failed)
}
