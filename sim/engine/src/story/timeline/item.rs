//! Items: the things that a timeline draws. `layout.js` declares the same types for the page.

use std::ops::Range;

use serde::Serialize;

use crate::util::{names::with_node_names, sort};

/// The maximum length of an item's text, in characters.
const MAX_TEXT_CHARS: usize = 2_000;
/// The time within which a segment belongs to the message of the previous one, in microseconds. A long message waits for
/// acknowledgements.
const SEGMENT_GAP_US: u64 = 5_000;

/// The kind of an item, which determines its shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A client operation. Its lanes are the client and the node, or only the node if that is itself the client.
    Operation,
    /// One delivery or loss of a message. Its lanes are the sender and the receiver.
    Message,
    /// A fault, on the lanes that it names or else on all.
    Fault,
    /// The time from a node's stop to its restart.
    Down,
    /// A journal entry, from its append to its fsync.
    Write,
    /// A node's status, until the next one.
    Status,
    /// A line of text.
    Note,
    /// The start of a phase of the run.
    Phase,
    /// The point at which the violation is evident.
    Violation,
}

/// How an item ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Ok,
    /// An operation that definitely failed.
    Failed,
    /// An operation with an unknown outcome, or a message still in flight when the run ends.
    Unknown,
    /// A dropped message, or a journal entry whose node stopped before its fsync.
    Lost,
    /// A repeated delivery of a message.
    Duplicate,
}

/// How much an item matters to the violation, most first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Relevance {
    /// An operation that shows the violation, or a message whose fate survived shrinking.
    Marked,
    Normal,
    /// A message, journal entry or line that the narrator omits from the story.
    Unrelated,
}

/// The origin of an item in a run of programs, which refines its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Other,
    Operation {
        index: usize,
        is_final: bool,
    },
    /// A message with data. Its class is equal for those of a similar size to the same port.
    Data {
        class: u64,
        is_reply: bool,
        /// A hash that is equal for the messages of one TCP connection. A datagram has none.
        connection: Option<u64>,
    },
    /// A message that opens, closes or resets a TCP connection.
    Control {
        connection: u64,
    },
    /// A fault that resets all connections between its two lanes.
    Reset,
    /// A conclusion from other items, which has its own label in a story.
    Finding,
    /// The time after the last message between two nodes, while the run waits for progress.
    Silence,
    Log,
    File,
    /// The effect of a power failure or of corruption on files.
    Disk,
    Stall,
    /// A stall that the plan lists, and that shrinking has therefore kept.
    ListedStall,
    Command,
    CommandResult,
    /// A fault within a step, and not between two.
    CrashPoint,
    /// The phase of the final requests and checks.
    Audit,
}

/// The start or the end of an item.
#[derive(Clone, Debug, Serialize)]
pub struct Point {
    /// The index of the event, which orders points that have the same time.
    pub order: usize,
    /// The time, in microseconds since the run began.
    pub at: u64,
    /// The description of the event. A point without one gets no row of its own.
    pub text: String,
}

/// A bar, band, arrow or note.
#[derive(Clone, Debug, Serialize)]
pub struct Item {
    pub kind: Kind,
    /// The ids of the lanes involved, such as `n1` or `c0`. The page shows the name of a node that has one.
    pub lanes: Vec<String>,
    /// The short text in the diagram.
    pub label: String,
    pub start: Point,
    /// `None` for an instant, and for an item that lasts until the run ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<Point>,
    pub state: State,
    pub relevance: Relevance,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// An operation's result, or a message in full.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Whether the item reports an administrative step, or a step of the test's script.
    #[serde(skip)]
    pub is_directive: bool,
    #[serde(skip)]
    pub source: Source,
}

impl Item {
    /// Creates a finding on the lanes of a message, at its arrival.
    pub fn finding(label: &str, message: &Self, text: String) -> Self {
        Self {
            kind: Kind::Note,
            lanes: message.lanes.clone(),
            label: label.into(),
            start: Point { text, ..*message.last_point() },
            end: None,
            state: State::Ok,
            relevance: Relevance::Normal,
            key: None,
            detail: String::new(),
            is_directive: false,
            source: Source::Finding,
        }
    }

    /// Returns the lane on which it acts: the node of an operation, or the sender of a message.
    pub fn actor(&self) -> Option<&str> {
        let lane =
            if self.kind == Kind::Operation { self.lanes.last() } else { self.lanes.first() };
        lane.map(String::as_str)
    }

    /// Returns the TCP connection of a message with data.
    pub fn connection(&self) -> Option<u64> {
        if let Source::Data { connection, .. } = self.source { connection } else { None }
    }

    /// Returns the TCP connection of any message.
    pub fn stream(&self) -> Option<u64> {
        match self.source {
            Source::Control { connection } => Some(connection),
            _ => self.connection(),
        }
    }

    pub fn is_control(&self) -> bool {
        matches!(self.source, Source::Control { .. })
    }

    /// Returns whether it has data from the end that has opened its connection.
    pub fn is_request(&self) -> bool {
        matches!(self.source, Source::Data { is_reply: false, connection: Some(_), .. })
    }

    /// Returns whether it has data from the other end of a request's connection.
    pub fn replies_to(&self, request: &Self) -> bool {
        self.connection() == request.connection() && !self.is_request()
    }

    pub fn is_marked_operation(&self) -> bool {
        self.kind == Kind::Operation && self.relevance == Relevance::Marked
    }

    pub fn words(&self) -> impl Iterator<Item = &str> {
        self.label.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty())
    }

    pub fn has_word(&self, word: &str) -> bool {
        self.words().any(|own| own == word)
    }

    /// Splits the label of a file operation into its process, such as `postgres[1007]`, and the rest. A node's only process has no
    /// name.
    pub fn process_and_action(&self) -> (Option<&str>, &str) {
        match self.label.split_once(' ') {
            Some((process, action)) if process.ends_with(']') => (Some(process), action),
            _ => (None, &self.label),
        }
    }

    /// Returns the lane that has opened the connection of a message with data.
    pub fn opener(&self) -> Option<&str> {
        let Source::Data { is_reply, connection: Some(_), .. } = self.source else { return None };
        Some(&self.lanes[usize::from(is_reply)])
    }

    /// Returns its two lanes, in an order that does not depend on the direction of a message.
    pub fn pair(&self) -> Option<(&str, &str)> {
        let [one, other] = &self.lanes[..] else { return None };
        Some((one.min(other), one.max(other)))
    }

    /// Returns whether it is an indented line of a log.
    pub fn is_stack_frame(&self) -> bool {
        self.source == Source::Log && self.label.starts_with(' ')
    }

    /// Returns whether it is a message with text.
    pub fn is_readable(&self) -> bool {
        matches!(self.source, Source::Data { .. }) && self.label.contains('"')
    }

    /// Returns whether it shows that the cluster's start is over.
    pub fn ends_start_up(&self) -> bool {
        matches!(self.kind, Kind::Operation | Kind::Fault) || self.source == Source::Command
    }

    /// Returns its end, or its start if it has none.
    pub fn last_point(&self) -> &Point {
        self.end.as_ref().unwrap_or(&self.start)
    }

    /// Replaces n1, n2, … in the item's texts by the nodes' names.
    pub(super) fn name_nodes(&mut self, names: &[String]) {
        // A program's own words stay as they are.
        let is_quotation = matches!(self.source, Source::Log | Source::Data { .. });
        let quotation = if is_quotation { self.label.clone() } else { String::new() };

        let end = self.end.as_mut().map(|end| &mut end.text);
        let texts = [&mut self.label, &mut self.start.text, &mut self.detail];
        for text in texts.into_iter().chain(end) {
            *text = match text.strip_suffix(&quotation) {
                Some(start) => with_node_names(start, names) + &quotation,
                None => with_node_names(text, names),
            };
        }
    }
}

/// Returns the indices of the items that start during an operation.
pub fn during(items: &[Item], operation: usize) -> Range<usize> {
    let end = items[operation].end.as_ref().map_or(usize::MAX, |end| end.order);
    operation..items.partition_point(|item| item.start.order <= end)
}

/// Returns whether an item is a further segment of the message that directly precedes it.
pub fn is_further_segment(items: &[Item], index: usize) -> bool {
    let [.., previous, item] = &items[..=index] else { return false };
    item.connection().is_some_and(|connection| previous.connection() == Some(connection))
        && item.lanes == previous.lanes
        && item.state == previous.state
        && item.start.at <= previous.start.at + SEGMENT_GAP_US
}

/// Cuts a text to [`MAX_TEXT_CHARS`].
pub(super) fn clipped(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_string(),
    }
}

/// Keeps at most `limit` items, in their order, and returns the number removed. Marked items have priority, then the
/// outline of the run, then related items; within each class, those nearest to the violation.
pub(super) fn truncate(items: &mut Vec<Item>, limit: usize) -> usize {
    let omitted = items.len().saturating_sub(limit);
    if omitted == 0 {
        return 0;
    }

    let violation = items.iter().find(|item| item.kind == Kind::Violation);
    let focus = violation.map_or(0, |item| item.start.order);
    sort::by_key(items, |item| {
        let is_outline =
            item.is_directive || matches!(item.kind, Kind::Fault | Kind::Down | Kind::Phase);
        (item.relevance, !is_outline, item.start.order.abs_diff(focus))
    });

    items.truncate(limit);
    sort::by_key(items, |item| item.start.order);
    omitted
}
