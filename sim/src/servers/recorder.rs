//! What is noted of a run: what clients did, what happened, and what was counted.

use std::{
    borrow::Cow,
    fmt::Write as _,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use harness::{
    history::Outcome,
    log::Told,
    scenario::Action as _,
    tally::{Tally, Topic},
    violation::Violation,
};
use madsim::time::Instant;

use super::coverage::Sometimes;
use crate::{
    scenario::Action,
    system::{Done, Happened, Store},
};

/// Stands for an answer whose version is not known yet.
pub const ANSWERED: &str = "answered";

/// What is noted of a run. All of its tasks have it.
#[derive(Debug)]
pub struct Notes {
    started: Instant,
    moment: AtomicU64,
    /// A number for each connection, or part of one, that promises to remember.
    memories: AtomicU64,
    /// Clients begin nothing any more.
    pub is_over: AtomicBool,
    inner: Mutex<Inner>,
}

/// What a run showed.
#[derive(Debug, Default)]
pub struct Inner {
    /// What clients did. Versions are found out later.
    pub history: Vec<Done>,
    /// On which connection, by place.
    pub connections: Vec<u32>,
    /// What reads found, and writes wrote, by place.
    pub values: Vec<Option<String>>,
    /// The log, where it is kept.
    pub text: Option<String>,
    /// What a story tells, where the log is kept.
    pub told: Told<Store>,
    /// Of all that was noted.
    hash: DefaultHasher,
    /// Its lines.
    pub events: u64,
    /// What was counted.
    pub tally: Tally,
    /// The first thing that was wrong.
    pub violation: Option<Violation>,
}

impl Inner {
    /// The log's hash.
    pub fn hash(&self) -> u64 {
        self.hash.finish()
    }
}

impl Notes {
    /// Nothing was noted yet. `keep_text`: keep the log's text, and what a story tells.
    pub fn new(keep_text: bool) -> Self {
        let inner = Inner { text: keep_text.then(String::new), ..Inner::default() };
        Self {
            started: Instant::now(),
            moment: AtomicU64::new(0),
            memories: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
            inner: Mutex::new(inner),
        }
    }

    fn with<T>(&self, change: impl FnOnce(&mut Inner) -> T) -> T {
        change(&mut self.inner.lock().expect("nobody panics while it is held"))
    }

    /// All that was noted.
    pub fn take(&self) -> Inner {
        self.with(std::mem::take)
    }

    /// How long the run has gone on, in microseconds.
    pub fn at_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).expect("a run is short")
    }

    fn moment(&self) -> u64 {
        self.moment.fetch_add(1, Ordering::Relaxed)
    }

    /// A number that no other connection has.
    pub fn memory(&self) -> u32 {
        u32::try_from(self.memories.fetch_add(1, Ordering::Relaxed)).expect("few connections")
    }

    /// Writes a line into the log.
    pub fn say(&self, line: impl AsRef<str>) {
        let (at, line) = (self.at_us(), line.as_ref());
        self.with(|inner| {
            inner.events += 1;
            (at, line).hash(&mut inner.hash);
            if let Some(text) = &mut inner.text {
                let _ = writeln!(text, "{:>10}.{:03} {line}", at / 1_000, at % 1_000);
            }
        });
    }

    /// Something happened that a story tells.
    pub fn tell(&self, happened: Happened) {
        let at = self.at_us();
        self.with(|inner| {
            if inner.text.is_some() {
                inner.told.push((at, happened));
            }
        });
    }

    /// Adds a line to the story, under a label such as `fault` or `node`.
    pub fn narrate(&self, label: &'static str, text: String) {
        self.tell(Happened::Said(label, text));
    }

    /// A server wrote a line into its own log.
    pub fn logged(&self, line: &str) {
        self.tell(Happened::Said("log", line.to_string()));
    }

    /// Counts something.
    pub fn count(&self, topic: Topic, name: impl Into<Cow<'static, str>>) {
        self.with(|inner| inner.tally.add(topic, name));
    }

    /// Something happened that should happen now and then.
    pub fn sometimes(&self, what: Sometimes) {
        let name = <&str>::from(what);
        self.say(name);
        self.count(Topic::Event, name);
    }

    /// Something is wrong.
    pub fn violated(&self, violation: Violation) {
        self.say(violation.to_string());
        self.with(|inner| {
            inner.violation.get_or_insert(violation);
        });
    }

    /// How many operations were asked for.
    pub fn operations(&self) -> usize {
        self.with(|inner| inner.history.len())
    }

    /// How many operations from this place on were answered.
    pub fn answered_since(&self, place: usize) -> usize {
        let is_answered = |done: &&Done| done.outcome == Outcome::Unknown(ANSWERED);
        self.with(|inner| inner.history[place..].iter().filter(is_answered).count())
    }

    /// A client asks something on a connection: its place in the history.
    pub fn asked(&self, connection: u32, client: u32, node: u32, action: &Action) -> usize {
        let (invoked, invoked_us) = (self.moment(), self.at_us());
        let outcome = Outcome::Unknown("no answer");
        let done = Done {
            client,
            node,
            action: action.clone(),
            invoked,
            invoked_us,
            returned: None,
            returned_us: None,
            outcome,
        };
        let value = action.written().flatten().map(str::to_string);
        let place = self.with(|inner| {
            inner.history.push(done);
            inner.connections.push(connection);
            inner.values.push(value);
            inner.history.len() - 1
        });
        self.say(format!("op{place} c{client} asks n{node}: {action:?}"));
        self.tell(Happened::Invoked(place));
        place
    }

    /// It was answered: with what it found, where it is a read. The version is not known yet.
    pub fn answered(&self, place: usize, found: Option<String>) {
        self.say(format!("op{place} finds {found:?}"));
        self.ended(place, Outcome::Unknown(ANSWERED), "ok");
        self.with(|inner| {
            if let Action::Get(..) | Action::List(_) = inner.history[place].action {
                inner.values[place] = found;
            }
        });
    }

    /// Nothing came of it, or nobody knows what.
    pub fn failed(&self, place: usize, outcome: Outcome<()>) {
        let (outcome, why) = match outcome {
            Outcome::Failed(why) => (Outcome::Failed(why), why),
            Outcome::Unknown(why) => (Outcome::Unknown(why), why),
            Outcome::Ok(()) => unreachable!("something came of it"),
        };
        self.say(format!("op{place}: {why}"));
        self.ended(place, outcome, why);
    }

    fn ended(&self, place: usize, outcome: crate::system::Outcome, how: &'static str) {
        let (returned, returned_us) = (self.moment(), self.at_us());
        self.with(|inner| {
            let done = &mut inner.history[place];
            (done.returned, done.returned_us) = (Some(returned), Some(returned_us));
            done.outcome = outcome;
            let name = match how {
                "ok" | "timeout" => format!("{} {how}", done.action.name()).into(),
                why => Cow::Borrowed(why),
            };
            inner.tally.add(Topic::Operation, name);
        });
        self.tell(Happened::Ended(place));
    }
}
