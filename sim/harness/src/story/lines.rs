//! Selection and formatting of a story's lines, in time order.

use std::collections::{BTreeMap, BTreeSet};

use super::narrator::{Message, Narrated, Narrator as _, is_about};
use crate::{
    fault::{Fault, FaultKind, FaultName},
    record::{annotation::Annotation, history::Outcome, log::Happened},
    run::{Verdict, clients::AUDITOR},
    scenario::script::ScriptStep,
    system::ScenarioOf,
    util::text::{length, ms},
    world::network::Fate,
};

/// The maximum number of operations in a story, besides those that show the violation.
const MAX_OPERATIONS: usize = 20;
/// The maximum number of messages in a story. The latest ones are kept.
const MAX_MESSAGES: usize = 24;

/// A line of a story.
pub struct Line {
    /// The time, in microseconds since the run began.
    pub at_us: u64,
    /// Whether the line shows the violation.
    pub is_marked: bool,
    /// The label column, such as `op 3`, `fault` or `ring`.
    pub label: String,
    /// The description of the event.
    pub text: String,
}

/// The lines of a story, and the numbers of omitted operations and messages.
pub struct Lines {
    /// The lines, in time order.
    pub lines: Vec<Line>,
    /// The number of earlier operations omitted.
    pub omitted_operations: usize,
    /// The number of earlier messages omitted.
    pub omitted_messages: usize,
}

struct LineBuilder<'a, S: Narrated> {
    scenario: &'a ScenarioOf<S>,
    verdict: &'a Verdict<S>,
    narrator: &'a mut S::Narrator,
    /// Whether the story covers a single key.
    is_single_key: bool,
    /// The operations to show. `marked` has those that show the violation.
    shown: BTreeSet<usize>,
    marked: BTreeSet<usize>,
    /// The messages sent, by id: sender, receiver, message and send time.
    in_flight: BTreeMap<u64, (u32, u32, &'a S::Message, u64)>,
    /// The nodes that have started.
    started: BTreeSet<u32>,
    /// Active faults that had no effect, because their nodes had not started.
    ineffective: Vec<&'a FaultKind>,
    /// All other active faults.
    active: Vec<&'a FaultKind>,
    /// The current step of the script.
    step: Option<usize>,
    changes: BTreeSet<String>,
    lines: Vec<Line>,
}

/// Builds the lines of a run's story.
pub fn lines<S: Narrated>(
    scenario: &ScenarioOf<S>,
    verdict: &Verdict<S>,
    narrator: &mut S::Narrator,
) -> Lines {
    let violation = verdict.violation.as_ref();
    let key = violation.and_then(|violation| violation.key.as_deref());
    let marked: BTreeSet<usize> =
        violation.iter().flat_map(|violation| violation.operations.iter().copied()).collect();
    let (shown, omitted_operations) = select_operations(verdict, narrator, key, &marked);
    // Events after the last marked operation matter only if the violation concerns the final state.
    let cutoff_us =
        marked.iter().filter_map(|index| verdict.history.get(*index)?.returned_us).max();
    let cutoff_us =
        cutoff_us.filter(|_| violation.is_some_and(|v| !narrator.is_about_the_end(v.property)));
    let mut builder = LineBuilder {
        scenario,
        verdict,
        narrator,
        is_single_key: key.is_some(),
        shown,
        marked,
        in_flight: BTreeMap::new(),
        started: BTreeSet::new(),
        ineffective: Vec::new(),
        active: Vec::new(),
        step: None,
        changes: BTreeSet::new(),
        lines: Vec::new(),
    };
    for (at, happened) in &verdict.told {
        builder.add_event(*at, happened);
    }
    let mut lines = builder.lines;
    lines.retain(|line| cutoff_us.is_none_or(|cutoff_us| line.at_us <= cutoff_us));
    let messages = lines.iter().filter(|line| line.label.is_empty()).count();
    let omitted_messages = messages.saturating_sub(MAX_MESSAGES);
    let mut to_leave_out = omitted_messages;
    lines.retain(|line| {
        let is_left_out = line.label.is_empty() && to_leave_out > 0;
        to_leave_out -= usize::from(is_left_out);
        !is_left_out
    });
    Lines { lines: merged(lines), omitted_operations, omitted_messages }
}

/// Selects the most recent operations up to the last marked one, plus related ones. Also returns the number omitted.
fn select_operations<S: Narrated>(
    verdict: &Verdict<S>,
    narrator: &S::Narrator,
    key: Option<&str>,
    marked: &BTreeSet<usize>,
) -> (BTreeSet<usize>, usize) {
    let history = &verdict.history;
    let last = marked.last().copied().unwrap_or(usize::MAX);
    let is_of_key = |index: &usize| *index <= last && is_about::<S>(&history[*index], key);
    let of_key: Vec<usize> = (0..history.len()).filter(is_of_key).collect();
    let from = of_key.len().saturating_sub(MAX_OPERATIONS);
    let mut shown: BTreeSet<usize> = of_key[from..].iter().copied().chain(marked.clone()).collect();
    let related = narrator.related(verdict, marked);
    shown.extend(of_key.iter().copied().filter(|index| related.contains(index)));
    let omitted_operations =
        of_key.len() - of_key.iter().filter(|index| shown.contains(index)).count();
    (shown, omitted_operations)
}

/// Merges the invocation and the completion of an operation into one line if they are adjacent.
fn merged(lines: Vec<Line>) -> Vec<Line> {
    let mut merged: Vec<Line> = Vec::new();
    for line in lines {
        match merged.last_mut() {
            Some(before)
                if before.label == line.label && line.text.starts_with(COMPLETION_PREFIX) =>
            {
                before.text = format!("{}: {}", before.text, &line.text[COMPLETION_PREFIX.len()..]);
            }
            Some(_) | None => merged.push(line),
        }
    }
    merged
}

/// The prefix of a line that reports an operation's completion.
const COMPLETION_PREFIX: &str = "… ";

impl<'a, S: Narrated> LineBuilder<'a, S> {
    fn push_line(&mut self, at_us: u64, label: impl Into<String>, text: impl Into<String>) {
        self.lines.push(Line { at_us, is_marked: false, label: label.into(), text: text.into() });
    }

    fn add_event(&mut self, at: u64, happened: &'a Happened<S>) {
        match happened {
            Happened::Invoked(index) => self.begin(at, *index),
            Happened::Ended(index) => self.end(at, *index),
            Happened::Sent(id, from, to, message, fate) => {
                self.in_flight.insert(*id, (*from, *to, message, at));
                self.narrator.sent(self.verdict, at, *from, message);
                if let Some(lost) = lost(*fate) {
                    self.message(at, *id, lost);
                }
            }
            Happened::Arrived(id) => self.message(at, *id, ""),
            Happened::ArrivedNowhere(id) => {
                self.message(at, *id, "DROPPED (receiver down)");
            }
            Happened::LostByScript(id) => self.message(at, *id, "DROPPED (by script)"),
            Happened::FaultBegan(kind) if !self.has_effect(kind) => self.ineffective.push(kind),
            Happened::FaultBegan(kind) => {
                let is_match = |fault: &&Fault| fault.kind == *kind && fault.at_ms * 1_000 == at;
                let fault = self.scenario.faults.iter().find(is_match);
                let lasts = fault.map(|fault| length(fault.for_ms * 1_000));
                let lasts = lasts.map(|length| format!(", for {length}")).unwrap_or_default();
                self.push_line(at, "fault", kind.beginning() + &lasts);
                self.active.push(kind);
            }
            Happened::FaultEnded(kind) => self.fault_ends(at, kind),
            Happened::Stopped(node, 0) => self.push_line(at, "node", format!("n{node} stops")),
            Happened::Stopped(node, lost) => {
                let entries = if *lost == 1 { "entry" } else { "entries" };
                let were = if *lost == 1 { "was" } else { "were" };
                let text = format!("n{node} stops; {lost} journal {entries} {were} not durable");
                self.push_line(at, "node", text);
            }
            Happened::Started(node) => {
                self.started.insert(*node);
                // The initial start of each node is not worth a line.
                if at > 0 {
                    self.push_line(at, "node", format!("n{node} starts"));
                }
            }
            Happened::Asked(node, change) => {
                let (label, text) = self.narrator.change(*node, change);
                // The operator retries a change until it takes effect, so show only the first attempt.
                if self.changes.insert(format!("{change:?}")) {
                    self.push_line(at, label, text);
                }
            }
            Happened::Said(..) if Annotation::of(happened).is_some() => {}
            Happened::Said(label, text) => self.push_line(at, *label, text),
            Happened::Script(number, step) => self.step(at, *number, step),
            Happened::Phase(name) => self.phase(at, name),
        }
    }

    fn fault_ends(&mut self, at: u64, kind: &FaultKind) {
        if self.ineffective.extract_if(.., |other| *other == kind).next().is_some() {
            return;
        }
        self.active.extract_if(.., |other| *other == kind).next();
        let text = match self.active.iter().any(|other| overlap(kind, other)) {
            true => format!("end of \"{}\"; an overlapping fault continues", kind.beginning()),
            false => kind.ending(),
        };
        self.push_line(at, "fault", text);
    }

    /// Returns whether a fault has any effect. Process faults do not affect a node that has never started.
    fn has_effect(&self, kind: &FaultKind) -> bool {
        match kind {
            FaultKind::Crash(nodes) => nodes.iter().any(|node| self.started.contains(node)),
            FaultKind::Rot(node) | FaultKind::Pause(node) | FaultKind::Stall(node) => {
                self.started.contains(node)
            }
            _ => true,
        }
    }

    fn phase(&mut self, at: u64, name: &str) {
        self.step = None;
        let text = match name {
            "load" => return,
            "heal" => "all faults are healed",
            "serve" => "the cluster has converged; final audit begins",
            "settle" => "final audit complete",
            "heal all but those who stay cut off" => {
                "all faults are healed, but some nodes stay partitioned"
            }
            "serve without them" => "the reachable nodes have converged; their audit begins",
            "the script is over" => "end of script",
            "over" => "end of run",
            other => other,
        };
        self.push_line(at, "phase", text);
    }

    fn step(&mut self, at: u64, number: usize, step: &ScriptStep) {
        self.step = Some(number);
        match step {
            ScriptStep::Fire(node, timer) => {
                let text = format!("the {timer} timer of n{node} fires");
                self.push_line(at, format!("step {number}"), text);
            }
            // These steps appear through the events that they cause.
            ScriptStep::Ask(_)
            | ScriptStep::Deliver(_)
            | ScriptStep::Lose(_)
            | ScriptStep::Double(_)
            | ScriptStep::Crash(_) => {}
        }
    }

    fn begin(&mut self, at: u64, index: usize) {
        if !self.shown.contains(&index) {
            return;
        }
        let op = &self.verdict.history[index];
        let client = match op.client {
            AUDITOR => "auditor".to_string(),
            client => format!("c{client}"),
        };
        let action = self.narrator.action(&op.action, !self.is_single_key);
        let text = format!("{client} -> n{}: {action}", op.node);
        let is_marked = self.marked.contains(&index);
        self.lines.push(Line { at_us: at, is_marked, label: format!("op {index}"), text });
    }

    fn end(&mut self, at: u64, index: usize) {
        if !self.shown.contains(&index) {
            return;
        }
        let op = &self.verdict.history[index];
        let answer = match &op.outcome {
            Outcome::Ok(answer) => self.narrator.answer(op, answer),
            Outcome::Failed(reason) => format!("failed: {reason}"),
            Outcome::Unknown(reason) => format!("unknown: {reason}"),
        };
        let took = match at - op.invoked_us {
            0 => String::new(),
            took => format!(", after {}", length(took)),
        };
        let is_marked = self.marked.contains(&index);
        let text = format!("{COMPLETION_PREFIX}{answer}{took}");
        self.lines.push(Line { at_us: at, is_marked, label: format!("op {index}"), text });
    }

    /// Adds a line for a delivered or dropped message, if the narrator considers it relevant.
    fn message(&mut self, at: u64, id: u64, lost: &str) {
        let Some((from, to, message, sent_us)) = self.in_flight.get(&id).copied() else { return };
        let (arrives, is_scripted) = (lost.is_empty(), self.step.is_some());
        let seen = Message { from, to, message, arrives, is_scripted };
        let Some(what) = self.narrator.message(self.verdict, &seen) else { return };
        let label = self.step.map(|step| format!("step {step}")).unwrap_or_default();
        let sent = match arrives && !is_scripted {
            true => format!(" (sent at {})", ms(sent_us)),
            false => String::new(),
        };
        let lost = if arrives { String::new() } else { format!("  {lost}") };
        self.push_line(at, label, format!("n{from} -> n{to}  {what}{sent}{lost}"));
    }
}

/// Whether two faults have the same effect on some node, so that the end of one does not end the effect.
fn overlap(one: &FaultKind, other: &FaultKind) -> bool {
    let effect = |kind: &FaultKind| match FaultName::from(kind) {
        FaultName::CrashAll | FaultName::Rot => FaultName::Crash,
        FaultName::Stall => FaultName::Pause,
        name => name,
    };
    // A fault that names no node affects all.
    let (ones, others) = (one.nodes(), other.nodes());
    let share_a_node =
        ones.is_empty() || others.is_empty() || ones.iter().any(|node| others.contains(node));
    effect(one) == effect(other) && share_a_node
}

/// Returns the label of a dropped message, or `None` if the message is not dropped.
fn lost(fate: Fate) -> Option<&'static str> {
    match fate {
        Fate::Lost => Some("DROPPED (random loss)"),
        Fate::Cut => Some("DROPPED (link cut)"),
        Fate::Arrives(_) | Fate::Twice(..) | Fate::HeldBack(_) | Fate::Waits => None,
    }
}
