//! Conversion of a run's events into items: each event starts an item, ends one, or both.

mod ending;
mod faults;
mod programs;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::item::{Item, Kind, Point, Relevance, Source, State, clipped};
use crate::{
    events::{annotation::Annotation, log::StoryEvent},
    input::{
        network::Fate,
        scenario::{Action as _, Setup as _, script::ScriptStep},
    },
    interface::system::ScenarioOf,
    record::history::{AUDITOR, Outcome},
    run::Verdict,
    story::{
        abridge::DIRECTIVES,
        active_faults::ActiveFaults,
        journal::Journals,
        lines::phase_text,
        narrator::{HasNarrator, Message, Narrator as _},
        operation::{Caller, response},
    },
    util::{sort, text::length},
};

/// A message that was sent.
struct Flight<'a, M> {
    from: u32,
    to: u32,
    message: &'a M,
    fate: Fate,
    sent: Point,
    /// The items of its deliveries and losses.
    copies: Vec<usize>,
}

/// The position of an event in the run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EventPosition {
    /// The index of the event.
    order: usize,
    at: u64,
}

/// A journal entry that awaits an fsync.
struct UnsyncedEntry {
    node: u32,
    position: u64,
    item: usize,
}

/// The state of the conversion. Numbers of type `usize` in its collections are indices into `items`.
struct Builder<'a, S: HasNarrator> {
    verdict: &'a Verdict<S>,
    narrator: &'a mut S::Narrator,
    client_hosts: Range<u32>,
    items: Vec<Item>,
    /// The current event.
    now: EventPosition,
    flights: BTreeMap<u64, Flight<'a, S::Message>>,
    /// The ids of the messages whose fates survived shrinking.
    necessary: BTreeSet<u64>,
    /// The operations, by history index.
    operations: BTreeMap<usize, usize>,
    faults: ActiveFaults<'a, usize>,
    /// The duration of the fault that begins with the current event, if that is known.
    fault_us: Option<u64>,
    unsynced: Vec<UnsyncedEntry>,
    /// Each node's current status or downtime.
    statuses: BTreeMap<u32, usize>,
    /// The system's own lines, by label.
    system_lines: BTreeMap<&'static str, Vec<usize>>,
    journals: Journals,
    changes: BTreeSet<String>,
    is_scripted: bool,
    has_converged: bool,
    /// The nodes whose crashes are kills, once for each fault that says so.
    killable: Vec<u32>,
    has_listed_stalls: bool,
    /// The index of the latest event that has reset a node's streams to a peer.
    resets: BTreeMap<(u32, u32), usize>,
    /// The latest node of each redirected operation, by history index.
    redirections: BTreeMap<usize, u32>,
}

/// Builds the items of a run.
pub(super) fn items<S: HasNarrator>(
    verdict: &Verdict<S>,
    narrator: &mut S::Narrator,
    scenario: &ScenarioOf<S>,
) -> Vec<Item> {
    let mut builder = with_events(verdict, narrator, scenario, Builder::add_event);
    builder.add_undelivered();
    builder.finish()
}

/// Builds the items of a run of programs, in the order of their starts.
pub(super) fn program_items<S: HasNarrator>(
    verdict: &Verdict<S>,
    scenario: &ScenarioOf<S>,
) -> Vec<Item> {
    let mut narrator = S::Narrator::for_cluster(&scenario.cluster, verdict);
    let mut builder = with_events(verdict, &mut narrator, scenario, Builder::add_program_event);
    builder.mark_quoted_operations();

    let mut items = builder.finish();
    sort::by_key(&mut items, |item| item.start.order);
    if let Some(selector) = S::selector(scenario) {
        selector.add_findings(&mut items);
    }
    items
}

/// Returns a builder that has passed each event of a run to `add`.
fn with_events<'a, S: HasNarrator>(
    verdict: &'a Verdict<S>,
    narrator: &'a mut S::Narrator,
    scenario: &'a ScenarioOf<S>,
    add: fn(&mut Builder<'a, S>, &'a StoryEvent<S>),
) -> Builder<'a, S> {
    let necessary = verdict.told.iter().filter_map(|(_, event)| match Annotation::of(event)? {
        Annotation::Necessary { message } => Some(message),
        _ => None,
    });
    let key = verdict.violation.as_ref().and_then(|violation| violation.key.as_deref());
    let mut builder = Builder {
        verdict,
        narrator,
        client_hosts: scenario.cluster.client_hosts(),
        items: Vec::new(),
        now: EventPosition { order: 0, at: 0 },
        flights: BTreeMap::new(),
        necessary: sort::set(necessary),
        operations: BTreeMap::new(),
        faults: ActiveFaults::new(&scenario.faults),
        fault_us: None,
        unsynced: Vec::new(),
        statuses: BTreeMap::new(),
        system_lines: BTreeMap::new(),
        journals: Journals::new(&verdict.told, key),
        changes: BTreeSet::new(),
        is_scripted: false,
        has_converged: false,
        killable: Vec::new(),
        has_listed_stalls: false,
        resets: BTreeMap::new(),
        redirections: BTreeMap::new(),
    };

    for (order, (at, event)) in verdict.told.iter().enumerate() {
        builder.now = EventPosition { order, at: *at };
        add(&mut builder, event);
    }
    builder
}

impl<'a, S: HasNarrator> Builder<'a, S> {
    fn point(&self, text: &str) -> Point {
        Point { order: self.now.order, at: self.now.at, text: clipped(text) }
    }

    /// Starts an item at the current event, and returns its index.
    fn begin(&mut self, kind: Kind, nodes: &[u32], label: &str, text: &str) -> usize {
        self.items.push(Item {
            kind,
            lanes: nodes.iter().map(|node| format!("n{node}")).collect(),
            label: clipped(label),
            start: self.point(text),
            end: None,
            state: State::Ok,
            relevance: Relevance::Normal,
            key: None,
            detail: String::new(),
            is_directive: false,
            source: Source::Other,
        });
        self.items.len() - 1
    }

    /// Ends an item at the current event.
    fn end(&mut self, item: usize, state: State, text: &str) {
        self.items[item].end = Some(self.point(text));
        self.items[item].state = state;
    }

    fn add_event(&mut self, event: &'a StoryEvent<S>) {
        if let Some(annotation) = Annotation::of(event) {
            return self.annotate(annotation);
        }

        match event {
            StoryEvent::Invoked(index) => self.invoke(*index),
            StoryEvent::Ended(index) => self.complete(*index),
            StoryEvent::Sent(id, from, to, message, fate) => {
                self.narrator.sent(self.verdict, self.now.at, *from, message);
                let sent = self.point("");
                let flight =
                    Flight { from: *from, to: *to, message, fate: *fate, sent, copies: vec![] };
                self.flights.insert(*id, flight);

                // A message that is dropped at once has no later event.
                match fate {
                    Fate::Lost => self.deliver(*id, State::Lost, "DROPPED (random loss)"),
                    Fate::Cut => self.deliver(*id, State::Lost, "DROPPED (link cut)"),
                    Fate::Arrives(_) | Fate::Twice(..) | Fate::HeldBack(_) | Fate::Waits => {}
                }
            }
            StoryEvent::Arrived(id) => self.deliver(*id, State::Ok, ""),
            StoryEvent::ArrivedNowhere(id) => {
                self.deliver(*id, State::Lost, "DROPPED (receiver down)")
            }
            StoryEvent::LostByScript(id) => self.deliver(*id, State::Lost, "DROPPED (by script)"),
            StoryEvent::FaultBegan(kind) => {
                self.time_basic_fault(kind);
                self.fault_begins(kind.clone());
            }
            StoryEvent::FaultEnded(kind) => self.fault_ends(kind),
            StoryEvent::Stopped(node, lost) => self.stop(*node, *lost),
            StoryEvent::Started(node) => self.start(*node),
            StoryEvent::Asked(node, change) => {
                // The operator retries a change until it takes effect, so show only the first attempt.
                if self.changes.insert(format!("{change:?}")) {
                    let (label, text) = self.narrator.change(*node, change);
                    self.begin(Kind::Note, &[*node], label, &text);
                }
            }
            StoryEvent::Said(label, text) => {
                let node = first_node(text);
                let rest = node.and(text.split_once(' ')).map_or(text.as_str(), |(_, rest)| rest);
                let item =
                    self.begin(Kind::Note, node.as_slice(), rest, &format!("{label}: {text}"));
                self.items[item].is_directive = DIRECTIVES.contains(label);
                self.system_lines.entry(label).or_default().push(item);
            }
            StoryEvent::Script(_, step) => {
                self.is_scripted = true;
                if let ScriptStep::Fire(node, timer) = step {
                    let text = format!("the {timer} timer of n{node} fires");
                    self.begin(Kind::Note, &[*node], &format!("timer {timer}"), &text);
                }
            }
            StoryEvent::Phase(name) => self.phase(name),
        }
    }

    fn annotate(&mut self, annotation: Annotation) {
        match annotation {
            Annotation::Note { node, text } => {
                self.begin(Kind::Note, &[node], &text, &format!("n{node}: {text}"));
            }
            Annotation::Status { node, text } => {
                if self.statuses.get(&node).is_some_and(|item| self.items[*item].label == text) {
                    return;
                }

                let item =
                    self.begin(Kind::Status, &[node], &text, &format!("n{node} status: {text}"));
                if let Some(previous) = self.statuses.insert(node, item) {
                    self.end(previous, State::Ok, "");
                }
            }
            Annotation::Append { node, position, text } => {
                let (text, relevance) = self.entry(text);
                let line = format!("n{node} appends #{position}: {text}");
                let item = self.begin(Kind::Write, &[node], &format!("#{position} {text}"), &line);

                self.items[item].state = State::Unknown;
                self.items[item].relevance = relevance;
                self.unsynced.push(UnsyncedEntry { node, position, item });
            }
            Annotation::Fsync { node, upto } => {
                let text = format!("n{node} fsync: durable up to #{upto}");
                self.end_writes(node, upto, State::Ok, &text);
            }
            Annotation::WriteBack { node, upto } => {
                let text = format!("n{node}'s disk keeps up to #{upto} without an fsync");
                self.end_writes(node, upto, State::Ok, &text);
            }
            Annotation::Compacted { node, text } => {
                let (text, relevance) = self.entry(text);
                let line = format!("n{node} compacts away {text}");
                let item = self.begin(Kind::Note, &[node], "compaction", &line);
                self.items[item].relevance = relevance;
            }
            Annotation::FaultBegan(fault) => {
                if let Some(kind) = self.time_planned_fault(fault) {
                    self.fault_begins(kind);
                }
            }
            Annotation::FaultEnded(kind) => self.fault_ends(&kind),
            Annotation::Converged => self.has_converged = true,
            Annotation::Necessary { .. }
            | Annotation::Dependency { .. }
            | Annotation::SiteReached(_)
            | Annotation::Log { .. }
            | Annotation::Stall { .. }
            | Annotation::DrawnStall { .. }
            | Annotation::ListedStall { .. }
            | Annotation::Omission { .. }
            | Annotation::OmittedFault(_)
            | Annotation::CrashPoint { .. }
            | Annotation::OperationError { .. }
            | Annotation::Redirection { .. }
            | Annotation::FinalState { .. } => {}
        }
    }

    /// Formats a journal entry, and decides whether it concerns the violation.
    fn entry(&self, text: String) -> (String, Relevance) {
        let narrated = self.journals.may_touch_key(&text).then(|| self.narrator.entry(&text));
        match narrated.flatten() {
            Some(narrated) => (narrated, Relevance::Normal),
            None => (text, Relevance::Unrelated),
        }
    }

    /// Ends a node's unsynced entries up to a position.
    fn end_writes(&mut self, node: u32, upto: u64, state: State, text: &str) {
        let ended =
            self.unsynced.extract_if(.., |entry| entry.node == node && entry.position <= upto);
        for UnsyncedEntry { item, .. } in ended.collect::<Vec<_>>() {
            self.end(item, state, text);
            if state == State::Lost {
                self.items[item].start.text.push_str("  [NO FSYNC before the crash]");
            }
        }
    }

    fn stop(&mut self, node: u32, lost: usize) {
        let text = match lost {
            0 => format!("n{node} stops"),
            1 => format!("n{node} stops; 1 journal entry was not durable"),
            _ => format!("n{node} stops; {lost} journal entries were not durable"),
        };
        self.end_writes(node, u64::MAX, if lost > 0 { State::Lost } else { State::Ok }, "");

        let item = self.begin(Kind::Down, &[node], "down", &text);
        if let Some(previous) = self.statuses.insert(node, item) {
            self.end(previous, State::Ok, "");
        }
    }

    fn start(&mut self, node: u32) {
        let status = self.statuses.get(&node).copied();
        match status.filter(|item| self.items[*item].kind == Kind::Down) {
            Some(down) => {
                self.statuses.remove(&node);
                self.end(down, State::Ok, &format!("n{node} restarts"));
            }
            // An initial start needs no row, but gives an idle node its lane.
            None if self.now.at == 0 => _ = self.begin(Kind::Note, &[node], "", ""),
            None => _ = self.begin(Kind::Note, &[node], "starts", &format!("n{node} starts")),
        }
    }

    fn phase(&mut self, name: &str) {
        self.is_scripted = false;
        if name.starts_with("heal") {
            for item in self.faults.end_all() {
                self.end(item, State::Ok, "");
            }
        }

        if let Some(text) = phase_text(name, self.has_converged) {
            self.begin(Kind::Phase, &[], name, text);
        }
    }

    fn invoke(&mut self, index: usize) {
        let Some(op) = self.verdict.history.get(index) else { return };
        let caller = Caller::of::<S>(op, &self.client_hosts);
        let violation = self.verdict.violation.as_ref();
        let key = op.action.key();
        let with_key = violation.is_none_or(|violation| violation.key.as_deref() != Some(key));
        let action = self.narrator.action(&op.action, with_key);

        let text = format!("op {index}  {}: {action}", caller.describe("→"));
        let item = self.begin(Kind::Operation, &[], &format!("op {index} {action}"), &text);
        self.operations.insert(index, item);

        let item = &mut self.items[item];
        item.lanes = caller.lanes();
        item.key = Some(clipped(key));
        item.source = Source::Operation { index, is_final: op.client == AUDITOR };
        item.state = State::Unknown;
        if violation.is_some_and(|violation| violation.operations.contains(&index)) {
            item.relevance = Relevance::Marked;
        }
    }

    fn complete(&mut self, index: usize) {
        let Some(item) = self.operations.get(&index).copied() else { return };
        let op = &self.verdict.history[index];
        let mut result = response::<S>(op, self.narrator);
        if let Some(node) = self.redirections.get(&index) {
            result += &format!(" (redirected to n{node})");
        }
        let state = match op.outcome {
            Outcome::Ok(_) => State::Ok,
            Outcome::Failed(_) => State::Failed,
            Outcome::Unknown(_) => State::Unknown,
        };

        let took = length(self.now.at.saturating_sub(op.invoked_us));
        self.end(item, state, &format!("op {index}  returns {result}, after {took}"));
        self.items[item].detail = clipped(&result);
    }

    /// Adds the arrow of one copy of a message. `reason` explains a copy that does not arrive.
    fn deliver(&mut self, id: u64, state: State, reason: &str) {
        let Some(flight) = self.flights.get(&id) else { return };
        let Flight { from, to, message, fate, .. } = *flight;
        let sent = flight.sent.clone();
        let first = flight.copies.first().copied();

        let arrives = state == State::Ok;
        let candidate = Message { from, to, message, arrives, is_scripted: self.is_scripted };
        let narrated = self.narrator.message(self.verdict, &candidate);
        let full = S::show_message(message);
        let (mut label, mut relevance) = match narrated {
            Some(narrated) => (narrated, Relevance::Normal),
            // The narrator's fallback is shorter than the log's text, which the details still show.
            None => {
                (self.narrator.necessary_message(self.verdict, &candidate), Relevance::Unrelated)
            }
        };

        // A narrator may describe only the first copy.
        if let Some(first) = first.filter(|_| relevance == Relevance::Unrelated) {
            label = self.items[first].label.clone();
            relevance = self.items[first].relevance;
        }

        let took = length(self.now.at.saturating_sub(sent.at));
        let (state, mut remark) = match (arrives, first, fate) {
            (false, ..) => (state, reason.to_string()),
            (true, Some(_), _) => (State::Duplicate, format!("DUPLICATE, sent {took} earlier")),
            (true, None, Fate::HeldBack(_)) => (state, format!("DELAYED by {took}")),
            (true, None, _) => (state, String::new()),
        };
        if self.necessary.contains(&id) {
            relevance = Relevance::Marked;
            if remark.is_empty() {
                remark = format!("took {took}");
            }
        }
        // The remark comes first, because the page cuts a long line at its end.
        let remark = if remark.is_empty() { remark } else { format!("[{remark}] ") };

        // The arrow is created at its arrival, and its start is then moved back to the sending.
        let index = self.begin(Kind::Message, &[from, to], &label, "");
        self.end(index, state, &format!("n{from} → n{to}  {remark}{label}"));
        let item = &mut self.items[index];
        item.start = sent;
        item.relevance = relevance;
        if full != label {
            item.detail = clipped(&full);
        }
        self.flights.entry(id).and_modify(|flight| flight.copies.push(index));
    }
}

/// Returns the node that a line of free text starts with, such as 2 for `n2: compacted`.
fn first_node(text: &str) -> Option<u32> {
    let word = text.split(|c: char| !c.is_alphanumeric()).next()?;
    word.strip_prefix('n')?.parse().ok()
}
