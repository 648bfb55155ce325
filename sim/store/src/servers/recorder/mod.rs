//! The recorder of a run: its history, event log and counters.
//!
//! The history lists the clients' operations, which are identified by their index in it. A story is the trace of a
//! failed run. A reply has no version, so a success is recorded as `Outcome::Unknown(ANSWERED)` until its version is
//! inferred.

mod journals;
mod pipelines;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::SystemTime,
};

use kv::core::quorum::Level;
use madsim::time::Instant;
use sim_engine::{
    Outcome, Violation,
    low_level::{
        log::StoryEvents,
        scenario::Action as _,
        tally::{Tally, Topic},
    },
};

pub use self::journals::JournalEvent;
use self::{journals::Journal, pipelines::Pipeline};
use super::{
    coverage::{Exemption, Sometimes},
    oracle::coverage::SessionEvent,
};
use crate::{
    checklist::Lifecycle,
    scenario::Action,
    system::{Done, Happened, Store},
};

/// A value that a client has seen acknowledged, or has read.
#[derive(Debug)]
pub struct Exposure {
    pub key: String,
    pub value: String,
    /// The level that determines how many disks must have it.
    pub level: Level,
    pub at: Instant,
}

/// The placeholder outcome of a successful operation whose version is not yet inferred.
pub const ANSWERED: &str = "answered";

/// Returns true wall-clock time, in microseconds.
pub fn wall_us() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).expect("the wall clock fits in u64")
}

/// A pause of a member's process, in microseconds since the start of the run.
#[derive(Clone, Copy, Debug)]
pub struct Pause {
    pub member: u32,
    pub began_us: u64,
    pub ended_us: u64,
}

/// The recorder that all tasks of a run share.
#[derive(Debug)]
pub struct Recorder {
    started: Instant,
    /// A counter that orders the starts and ends of operations, even within one instant.
    moment: AtomicU64,
    /// The next id for a connection, or for a session within one.
    next_session_id: AtomicU64,
    /// Set when the clients start.
    pub has_load_begun: AtomicBool,
    /// Set when clients must stop starting operations.
    pub is_load_over: AtomicBool,
    inner: Mutex<Recording>,
    /// The run's recorder, if this is a scratch one.
    parent: Option<Arc<Recorder>>,
}

/// The recorded data of a run.
#[derive(Debug, Default)]
pub struct Recording {
    /// The clients' operations. Their versions are inferred later.
    pub history: Vec<Done>,
    /// The connection of each operation, by history index.
    pub connections: Vec<u32>,
    /// The value that each operation read or wrote, by history index. It is `None` for a delete, and for a read that has
    /// returned no value.
    pub values: Vec<Option<String>>,
    /// The values that clients have seen.
    pub exposures: Vec<Exposure>,
    /// Keys outside the history whose only write was refused.
    pub refused_keys: BTreeSet<String>,
    /// The pauses that have ended.
    pub pauses: Vec<Pause>,
    /// The event log, if retained.
    pub text: Option<String>,
    /// The events for a story, if the log is retained.
    story_events: StoryEvents<Store>,
    /// The pipelines, if the log is retained.
    pipelines: Vec<Pipeline>,
    /// The progress of each node's journal, if the log is retained.
    journals: BTreeMap<u32, Journal>,
    /// The hash of all log lines.
    hash: DefaultHasher,
    /// The number of log lines.
    pub events: u64,
    /// The counters.
    pub tally: Tally,
    /// The first violation.
    pub violation: Option<Violation>,
}

impl Recording {
    /// Returns whether the event log and the events for a story are kept.
    fn retains_log(&self) -> bool {
        self.text.is_some()
    }

    /// Returns the hash of the log.
    pub fn hash(&self) -> u64 {
        self.hash.finish()
    }

    /// Takes the events for a story, with the pipelines that concern the violation.
    pub fn take_story_events(&mut self) -> StoryEvents<Store> {
        let events = std::mem::take(&mut self.story_events);
        let Some(violation) = &self.violation else { return events };
        pipelines::narrate(events, &self.pipelines, &self.history, violation)
    }
}

impl Recorder {
    /// Creates an empty recorder. `keep_text` retains the event log and the events for a story.
    pub fn new(keep_text: bool) -> Self {
        let inner = Recording { text: keep_text.then(String::new), ..Recording::default() };
        Self {
            started: Instant::now(),
            moment: AtomicU64::new(0),
            next_session_id: AtomicU64::new(0),
            has_load_begun: AtomicBool::new(false),
            is_load_over: AtomicBool::new(false),
            inner: Mutex::new(inner),
            parent: None,
        }
    }

    /// Creates a recorder for commands outside the run's history. It retains no log, and its violations are the run's.
    pub fn scratch(self: &Arc<Self>) -> Arc<Self> {
        Arc::new(Self { parent: Some(self.clone()), ..Self::new(false) })
    }

    /// Runs a function on the recorded data, under its lock.
    fn with<T>(&self, change: impl FnOnce(&mut Recording) -> T) -> T {
        change(&mut self.inner.lock().expect("the lock is not poisoned"))
    }

    /// Takes all recorded data.
    pub fn take(&self) -> Recording {
        self.with(std::mem::take)
    }

    /// Returns the time since the start of the run, in microseconds.
    pub fn at_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).expect("a run's duration fits in u64")
    }

    /// Returns the next number in the order of all starts and ends of operations.
    fn next_moment(&self) -> u64 {
        self.moment.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns a new, unique id for a connection or session.
    pub fn new_session_id(&self) -> u32 {
        u32::try_from(self.next_session_id.fetch_add(1, Ordering::Relaxed))
            .expect("the number of sessions fits in u32")
    }

    /// Appends a line to the event log.
    pub fn log(&self, line: impl AsRef<str>) {
        let at = self.at_us();
        let line = line.as_ref();
        self.with(|inner| {
            inner.events += 1;
            (at, line).hash(&mut inner.hash);
            if let Some(text) = &mut inner.text {
                // The time is shown in milliseconds.
                let _ = writeln!(text, "{:>10}.{:03} {line}", at / 1_000, at % 1_000);
            }
        });
    }

    /// Records an event for the story.
    pub fn record(&self, happened: Happened) {
        let at = self.at_us();
        self.with(|inner| {
            if inner.retains_log() {
                inner.story_events.push((at, happened));
            }
        });
    }

    /// Adds a line to the story, under a label such as `fault` or `node`.
    pub fn narrate(&self, label: &'static str, text: String) {
        self.record(Happened::Said(label, text));
    }

    /// Counts a stop or a start of a node, if the clients are running.
    pub(crate) fn lifecycle(&self, event: Lifecycle) {
        if self.has_load_begun.load(Ordering::Relaxed) && !self.is_load_over.load(Ordering::Relaxed)
        {
            self.count(Topic::Event, <&str>::from(event));
        }
    }

    /// Adds an event of a node's journal to the story.
    pub fn journal(&self, node: u32, event: JournalEvent) {
        let annotation =
            self.with(|inner| inner.journals.entry(node).or_default().apply(node, event));
        if let Some(annotation) = annotation {
            self.record(annotation.into_event());
        }
    }

    /// Notes that a node's process has ended. Returns how many of its records were not durable.
    pub fn close_journal(&self, node: u32) -> usize {
        self.with(|inner| inner.journals.get_mut(&node).map_or(0, Journal::stop))
    }

    /// Records the operations that a connection is about to send together, by history index.
    pub fn pipelined(&self, operations: impl Iterator<Item = usize>) {
        let at_us = self.at_us();
        self.with(|inner| {
            if !inner.retains_log() {
                return;
            }

            let position = inner.story_events.len();
            let operations = Vec::from_iter(operations);
            if operations.len() > 1 {
                inner.pipelines.push(Pipeline { position, at_us, operations });
            }
        });
    }

    /// Records that a client has seen a value. It must be on as many disks as the level requires.
    pub fn exposed(&self, key: &str, value: &str, level: Level) {
        let exposure = Exposure { key: key.into(), value: value.into(), level, at: Instant::now() };
        self.with(|inner| inner.exposures.push(exposure));
    }

    /// Records a pause that ends now.
    pub fn paused(&self, member: u32, began_us: u64) {
        let pause = Pause { member, began_us, ended_us: self.at_us() };
        self.with(|inner| inner.pauses.push(pause));
    }

    /// Increments a counter.
    pub fn count(&self, topic: Topic, name: impl Into<Cow<'static, str>>) {
        self.with(|inner| inner.tally.add(topic, name));
    }

    /// Logs and counts a coverage event.
    pub fn sometimes(&self, event: Sometimes) {
        let name = <&str>::from(event);
        self.log(name);
        self.count(Topic::Event, name);
    }

    /// Counts a check that did not apply.
    pub fn exempt(&self, reason: Exemption) {
        self.count(Topic::Event, <&str>::from(reason));
    }

    /// Counts an event of the workloads for client sessions.
    pub fn session_event(&self, event: SessionEvent) {
        self.count(Topic::Event, <&str>::from(event));
    }

    /// Like [`Recorder::sometimes`], but at most once in a run, so that a sweep counts seeds.
    pub fn once(&self, event: Sometimes) {
        if self.with(|inner| inner.tally.count(Topic::Event, event.into())) == 0 {
            self.sometimes(event);
        }
    }

    /// Records that the only write of a key was refused, so that no node may store it.
    pub fn refused(&self, key: &str) {
        self.with(|inner| inner.refused_keys.insert(key.into()));
    }

    /// Records a violation. Only the first is reported.
    pub fn violated(&self, violation: Violation) {
        if let Some(parent) = &self.parent {
            return parent.violated(violation);
        }

        self.log(violation.to_string());
        self.with(|inner| {
            inner.violation.get_or_insert(violation);
        });
    }

    /// Returns the number of operations started.
    pub fn operations(&self) -> usize {
        self.with(|inner| inner.history.len())
    }

    /// Returns the number of successful operations from this history index on.
    pub fn answered_since(&self, index: usize) -> usize {
        let is_answered = |op: &&Done| op.outcome == Outcome::Unknown(ANSWERED);
        self.with(|inner| inner.history[index..].iter().filter(is_answered).count())
    }

    /// Records the start of an operation, and returns its history index.
    pub fn invoked_op(&self, connection: u32, client: u32, node: u32, action: &Action) -> usize {
        let invoked = self.next_moment();
        let invoked_us = self.at_us();
        let outcome = Outcome::Unknown("no answer");
        let op = Done {
            client,
            node,
            action: action.clone(),
            invoked,
            invoked_us,
            returned: None,
            returned_us: None,
            outcome,
        };

        // Only a put has a value at its start. A read gets its value with the reply.
        let value = action.written().flatten().map(str::to_string);
        let index = self.with(|inner| {
            inner.history.push(op);
            inner.connections.push(connection);
            inner.values.push(value);
            inner.history.len() - 1
        });

        self.log(format!("op{index} c{client} -> n{node}: {action:?}"));
        self.record(Happened::Invoked(index));
        index
    }

    /// Records a successful reply, with the value if it is a read. The version is inferred later.
    pub fn answered(&self, index: usize, found: Option<String>) {
        self.log(format!("op{index} returns {found:?}"));
        self.ended(index, Outcome::Unknown(ANSWERED), "ok");

        let action = self.with(|inner| inner.history[index].action.clone());
        match (action, &found) {
            (Action::Put(key, value, level), _) => self.exposed(&key, &value, level),
            // A read at ALL repairs only a majority.
            (Action::Get(key, level), Some(value)) => {
                self.exposed(&key, value, level.weaker(Level::Quorum))
            }
            _ => {}
        }

        self.with(|inner| {
            if let Action::Get(..) | Action::List(_) = inner.history[index].action {
                inner.values[index] = found;
            }
        });
    }

    /// Records a definite failure or an indeterminate outcome.
    pub fn failed(&self, index: usize, outcome: Outcome<()>) {
        let (outcome, reason) = match outcome {
            Outcome::Failed(reason) => (Outcome::Failed(reason), reason),
            Outcome::Unknown(reason) => (Outcome::Unknown(reason), reason),
            Outcome::Ok(()) => unreachable!("successes are recorded by `answered`"),
        };
        self.log(format!("op{index}: {reason}"));
        self.ended(index, outcome, reason);
    }

    /// Completes an operation in the history, and counts it under `outcome_name`.
    fn ended(&self, index: usize, outcome: crate::system::Outcome, outcome_name: &'static str) {
        let returned = self.next_moment();
        let returned_us = self.at_us();

        self.with(|inner| {
            let op = &mut inner.history[index];
            op.returned = Some(returned);
            op.returned_us = Some(returned_us);
            op.outcome = outcome;

            // Successes and timeouts are counted for each kind of action, and other failures only by reason.
            let name = match outcome_name {
                "ok" | "timeout" => format!("{} {outcome_name}", op.action.name()).into(),
                reason => Cow::Borrowed(reason),
            };
            inner.tally.add(Topic::Operation, name);
        });
        self.record(Happened::Ended(index));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violation_outside_the_history_fails_the_run() {
        madsim::runtime::Runtime::new().block_on(async {
            let recorder = Arc::new(Recorder::new(false));
            let violation = Violation::new("P15", "malformed reply");

            recorder.scratch().violated(violation.clone());
            assert_eq!(recorder.take().violation, Some(violation));
        });
    }
}
