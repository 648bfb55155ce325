//! The event log of a run. Sweeps only hash it; replays also keep it as text, for reading and diffing.
//!
//! The hash and the text cover the same events in the same order, so equal texts imply equal hashes.

use std::{
    cell::Cell,
    fmt,
    fmt::Write as _,
    hash::{Hash, Hasher},
};

use derive_where::derive_where;
use rustc_hash::FxHasher;

use crate::{
    input::{fault::FaultKind, network::Fate, scenario::script::ScriptStep},
    interface::system::System,
    util::text::one_line,
};

/// An event in the log.
#[derive_where(Hash)]
pub enum Event<'a, S: System> {
    /// A message was sent: id, sender, receiver, message and fate.
    Sent(u64, u32, u32, &'a S::Message, Fate),
    /// A message was delivered: id and receiver.
    Arrived(u64, u32),
    /// A message reached a node that is down: id and receiver.
    ArrivedNowhere(u64, u32),
    /// The script dropped a message: id and receiver.
    LostByScript(u64, u32),
    /// A node's timer fired.
    Fired(u32, &'a S::Timer),
    /// An fsync completed: node and number of durable entries.
    Synced(u32, u64),
    /// An operation was invoked: history index, client, node and action.
    Invoked(usize, u32, u32, &'a S::Action),
    /// An operation received a reply: history index and reply.
    Answered(usize, &'a S::Reply),
    /// An operation failed or has an unknown outcome, for example after a crash or timeout: history index and reason.
    Unanswered(usize, &'static str),
    /// A node took a rare code path.
    Noted(u32, &'static str),
    /// A fault began.
    FaultBegan(&'a FaultKind),
    /// A fault ended.
    FaultEnded(&'a FaultKind),
    /// A node stopped: node and number of unsynced entries.
    Stopped(u32, usize),
    /// A node started.
    Started(u32),
    /// A node received an administrative request.
    Changed(u32, &'a S::Change),
    /// A script step was executed: index and step.
    Script(usize, &'a ScriptStep),
    /// The run entered a new phase.
    Phase(&'static str),
    /// A node recovered its own journal: node, entries recovered and entries lost.
    Found(u32, u64, usize),
}

impl<S: System> fmt::Display for Event<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Sent(id, from, to, message, fate) => {
                let text = S::show_message(message);
                write!(f, "n{from} -> n{to} #{id} {text} {fate:?}")
            }
            Event::Arrived(id, to) => write!(f, "n{to} <- #{id}"),
            Event::ArrivedNowhere(id, to) => write!(f, "n{to} is down, #{id} is lost"),
            Event::LostByScript(id, to) => write!(f, "script drops #{id} to n{to}"),
            Event::Fired(node, timer) => write!(f, "n{node} {}", S::show_timer(timer)),
            Event::Synced(node, upto) => write!(f, "n{node} synced {upto}"),
            Event::Invoked(op, client, node, action) => {
                write!(f, "op{op} c{client} -> n{node}: {action:?}")
            }
            Event::Answered(op, reply) => write!(f, "op{op} {}", S::show_reply(reply)),
            Event::Unanswered(op, reason) => write!(f, "op{op} unanswered: {reason}"),
            Event::Noted(node, note) => write!(f, "n{node} {note}"),
            Event::FaultBegan(kind) => write!(f, "fault begins: {kind:?}"),
            Event::FaultEnded(kind) => write!(f, "fault ends: {kind:?}"),
            Event::Stopped(node, lost) => write!(f, "n{node} stops, {lost} entries lost"),
            Event::Started(node) => write!(f, "n{node} starts"),
            Event::Changed(node, change) => write!(f, "operator -> n{node}: {change:?}"),
            Event::Script(at, step) => write!(f, "step {at}: {step}"),
            Event::Phase(phase) => write!(f, "--- {phase}"),
            Event::Found(node, upto, lost) => {
                write!(f, "n{node} recovers {upto} entries, {lost} lost")
            }
        }
    }
}

/// An event that may appear in a story.
#[derive_where(Clone, Debug)]
pub enum StoryEvent<S: System> {
    /// A message was sent: id, sender, receiver, message and fate.
    Sent(u64, u32, u32, S::Message, Fate),
    /// The message with this id was delivered.
    Arrived(u64),
    /// The message with this id reached a node that is down.
    ArrivedNowhere(u64),
    /// The script dropped the message with this id.
    LostByScript(u64),
    /// The operation at this history index was invoked.
    Invoked(usize),
    /// The operation at this history index completed or timed out.
    Ended(usize),
    /// A fault began.
    FaultBegan(FaultKind),
    /// A fault ended.
    FaultEnded(FaultKind),
    /// A node stopped: node and number of unsynced entries.
    Stopped(u32, usize),
    /// A node started.
    Started(u32),
    /// A node received an administrative request.
    Asked(u32, S::Change),
    /// A script step was executed: index and step.
    Script(usize, ScriptStep),
    /// The run entered a new phase.
    Phase(&'static str),
    /// A system-specific line: label and text.
    Said(&'static str, String),
}

impl<S: System> StoryEvent<S> {
    fn of(event: &Event<'_, S>) -> Option<Self> {
        Some(match event {
            Event::Sent(id, from, to, message, fate) => {
                if !S::is_told(message) {
                    return None;
                }
                StoryEvent::Sent(*id, *from, *to, (*message).clone(), *fate)
            }
            Event::Arrived(id, _) => StoryEvent::Arrived(*id),
            Event::ArrivedNowhere(id, _) => StoryEvent::ArrivedNowhere(*id),
            Event::LostByScript(id, _) => StoryEvent::LostByScript(*id),
            Event::Invoked(index, ..) => StoryEvent::Invoked(*index),
            Event::FaultBegan(kind) => StoryEvent::FaultBegan((*kind).clone()),
            Event::FaultEnded(kind) => StoryEvent::FaultEnded((*kind).clone()),
            Event::Stopped(node, lost) => StoryEvent::Stopped(*node, *lost),
            Event::Started(node) => StoryEvent::Started(*node),
            Event::Changed(node, change) => StoryEvent::Asked(*node, (*change).clone()),
            Event::Script(at, step) => StoryEvent::Script(*at, (*step).clone()),
            Event::Phase(name) => StoryEvent::Phase(name),
            // The run reports the end of an operation itself, because a late reply does not count.
            Event::Answered(..) | Event::Unanswered(..) => return None,
            Event::Fired(..) | Event::Synced(..) | Event::Noted(..) | Event::Found(..) => {
                return None;
            }
        })
    }
}

/// Describes where two logs diverge: the number of the first differing event, the event before it, and both versions.
/// Returns `None` if the logs are byte-identical.
pub fn first_difference(one: &str, other: &str) -> Option<String> {
    let mut one = one.split_inclusive('\n');
    let mut other = other.split_inclusive('\n');
    let mut number = 1;
    let mut before = "(the start)";

    loop {
        match (one.next(), other.next()) {
            (None, None) => return None,
            (Some(line), Some(same)) if line == same => {
                number += 1;
                before = line;
            }
            (one, other) => {
                let [before, one, other] =
                    [Some(before), one, other].map(|line| line.map_or("(the end)", str::trim));
                return Some(format!(
                    "event {number} differs, after\n  {before}\nfirst run:\n  {one}\nsecond run:\n  {other}"
                ));
            }
        }
    }
}

/// The events for a story, each with its time in microseconds since the run began.
pub type StoryEvents<S> = Vec<(u64, StoryEvent<S>)>;

thread_local! {
    static IS_DETAILED: Cell<bool> = const { Cell::new(false) };
}

/// Makes the texts of this thread's logs also show journal entries, system calls, and messages in full. They then serve to compare runs.
pub fn detail_this_thread() {
    IS_DETAILED.set(true);
}

/// Makes a run whose text is not detailed, on any thread.
pub fn without_detail<T>(run: impl FnOnce() -> T) -> T {
    let was_detailed = IS_DETAILED.replace(false);
    let result = run();
    IS_DETAILED.set(was_detailed);
    result
}

/// Returns whether the texts of this thread's logs are detailed.
pub fn is_detailed() -> bool {
    IS_DETAILED.get()
}

/// The event log of a run.
pub struct Log<S: System> {
    /// Events consist of small integers, and this hasher needs only one multiplication for each.
    hash: FxHasher,
    text: Option<String>,
    story_events: StoryEvents<S>,
    events: u64,
}

impl<S: System> Log<S> {
    /// Creates an empty log. With `keep_text`, it also keeps the text and the story events; otherwise it only hashes.
    pub fn new(keep_text: bool) -> Self {
        let text = keep_text.then(String::new);
        Self { hash: FxHasher::default(), text, story_events: Vec::new(), events: 0 }
    }

    /// Records an event that happened `at` microseconds into the run.
    #[inline]
    pub fn record(&mut self, at: u64, event: &Event<'_, S>) {
        self.events += 1;
        at.hash(&mut self.hash);
        event.hash(&mut self.hash);
        if self.text.is_some() {
            self.write(at, event);
        }
    }

    /// Records an event that has no variant in [`Event`].
    pub fn record_line(&mut self, at: u64, line: &str) {
        self.events += 1;
        (at, line).hash(&mut self.hash);
        self.write_line(at, &line);
    }

    /// Records several actions of a node as one event, by their hash. `lines` describe them, if the log keeps its text.
    pub fn record_digest(&mut self, at: u64, node: u32, digest: u64, lines: &[String]) {
        self.events += 1;
        (at, node, digest).hash(&mut self.hash);
        for line in lines {
            self.write_line(at, &format_args!("n{node} {}", one_line(line)));
        }
        self.write_detail(at, &format_args!("n{node} has the digest {digest:016x}"));
    }

    #[cold]
    fn write(&mut self, at: u64, event: &Event<'_, S>) {
        self.write_line(at, event);
        // A system's description of a message may leave out what differs between two runs.
        if let Event::Sent(id, _, _, message, _) = event {
            self.write_detail(at, &format_args!("#{id} is {message:?}"));
        }
        self.story_events.extend(StoryEvent::of(event).map(|event| (at, event)));
    }

    /// Adds a line to the text if it is [detailed](detail_this_thread). The hash does not cover it.
    pub(crate) fn write_detail(&mut self, at: u64, line: &dyn fmt::Display) {
        if is_detailed() {
            self.write_line(at, line);
        }
    }

    fn write_line(&mut self, at: u64, event: &dyn fmt::Display) {
        if let Some(text) = &mut self.text {
            writeln!(text, "{:>10}.{:03} {event}", at / 1_000, at % 1_000)
                .expect("writing to a String cannot fail");
        }
    }

    /// Records an event for the story only. It affects neither the hash nor the text.
    pub fn tell(&mut self, at: u64, event: impl FnOnce() -> StoryEvent<S>) {
        if self.text.is_some() {
            self.story_events.push((at, event()));
        }
    }

    /// Returns whether the log keeps its text and the story events.
    pub fn keeps_text(&self) -> bool {
        self.text.is_some()
    }

    /// Returns the hash of all events so far.
    pub fn hash(&self) -> u64 {
        self.hash.finish()
    }

    /// Returns the number of events so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the log's text and the story events, if they were kept.
    pub(crate) fn into_text(self) -> (Option<String>, StoryEvents<S>) {
        (self.text, self.story_events)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_difference_names_the_diverging_event() {
        assert_eq!(first_difference("a\nb\n", "a\nb\n"), None);
        let expected = "event 2 differs, after\n  a\nfirst run:\n  b\nsecond run:\n  c";
        assert_eq!(first_difference("a\nb\nd\n", "a\nc\ne\n").unwrap(), expected);
        assert!(first_difference("a\nb\n", "a\n").unwrap().ends_with("(the end)"));
    }
}
