//! Selection and formatting of a story's lines, in time order.

use std::collections::{BTreeMap, BTreeSet};

use super::narrator::{Message, Narrated, Narrator as _, is_about};
use crate::{
    fault::{Fault, FaultKind, FaultName},
    record::{history::Outcome, log::Happened},
    run::{Verdict, clients::AUDITOR},
    scenario::script::ScriptStep,
    system::ScenarioOf,
    util::text::{length, ms},
    world::network::Fate,
};

/// The maximum number of operations in a story, besides those that show the violation.
const MOST_OPERATIONS: usize = 20;
/// The maximum number of messages in a story. The latest ones are kept.
const MOST_MESSAGES: usize = 24;

/// A line of a story.
pub struct Line {
    /// The time, in microseconds since the run began.
    pub at_us: u64,
    /// Whether the line shows the violation.
    pub is_marked: bool,
    /// The label column, such as `op 3`, `fault` or `ring`.
    pub of: String,
    /// The description of the event.
    pub text: String,
}

/// The lines of a story, and the numbers of omitted operations and messages.
pub struct Lines {
    /// The lines, in time order.
    pub lines: Vec<Line>,
    /// The number of earlier operations omitted.
    pub left_out: usize,
    /// The number of earlier messages omitted.
    pub messages_left_out: usize,
}

struct Teller<'a, S: Narrated> {
    scenario: &'a ScenarioOf<S>,
    verdict: &'a Verdict<S>,
    narrator: &'a mut S::Narrator,
    /// Whether the story covers a single key.
    is_of_a_key: bool,
    /// The operations to show. `marked` has those that show the violation.
    told: BTreeSet<usize>,
    marked: BTreeSet<usize>,
    /// The messages sent, by id: sender, receiver, message and send time.
    flying: BTreeMap<u64, (u32, u32, &'a S::Message, u64)>,
    /// The nodes that have started.
    started: BTreeSet<u32>,
    /// Active faults that had no effect, because their nodes had not started.
    unfelt: Vec<&'a FaultKind>,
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
    let (told, left_out) = chosen(verdict, narrator, key, &marked);
    // Events after the last marked operation matter only if the violation concerns the final state.
    let ends = marked.iter().filter_map(|place| verdict.history.get(*place)?.returned_us).max();
    let ends = ends.filter(|_| violation.is_some_and(|v| !narrator.is_about_the_end(v.property)));
    let mut teller = Teller {
        scenario,
        verdict,
        narrator,
        is_of_a_key: key.is_some(),
        told,
        marked,
        flying: BTreeMap::new(),
        started: BTreeSet::new(),
        unfelt: Vec::new(),
        active: Vec::new(),
        step: None,
        changes: BTreeSet::new(),
        lines: Vec::new(),
    };
    for (at, happened) in &verdict.told {
        teller.tell(*at, happened);
    }
    let mut lines = teller.lines;
    lines.retain(|line| ends.is_none_or(|ends| line.at_us <= ends));
    let messages = lines.iter().filter(|line| line.of.is_empty()).count();
    let messages_left_out = messages.saturating_sub(MOST_MESSAGES);
    let mut to_leave_out = messages_left_out;
    lines.retain(|line| {
        let is_left_out = line.of.is_empty() && to_leave_out > 0;
        to_leave_out -= usize::from(is_left_out);
        !is_left_out
    });
    Lines { lines: joined(lines), left_out, messages_left_out }
}

/// Selects the most recent operations up to the last marked one, plus related ones. Also returns the number omitted.
fn chosen<S: Narrated>(
    verdict: &Verdict<S>,
    narrator: &S::Narrator,
    key: Option<&str>,
    marked: &BTreeSet<usize>,
) -> (BTreeSet<usize>, usize) {
    let history = &verdict.history;
    let last = marked.last().copied().unwrap_or(usize::MAX);
    let is_of_key = |place: &usize| *place <= last && is_about::<S>(&history[*place], key);
    let of_key: Vec<usize> = (0..history.len()).filter(is_of_key).collect();
    let from = of_key.len().saturating_sub(MOST_OPERATIONS);
    let mut told: BTreeSet<usize> = of_key[from..].iter().copied().chain(marked.clone()).collect();
    let related = narrator.related(verdict, marked);
    told.extend(of_key.iter().copied().filter(|place| related.contains(place)));
    let left_out = of_key.len() - of_key.iter().filter(|place| told.contains(place)).count();
    (told, left_out)
}

/// Merges the invocation and the completion of an operation into one line if they are adjacent.
fn joined(lines: Vec<Line>) -> Vec<Line> {
    let mut joined: Vec<Line> = Vec::new();
    for line in lines {
        match joined.last_mut() {
            Some(before) if before.of == line.of && line.text.starts_with(ENDS) => {
                before.text = format!("{}: {}", before.text, &line.text[ENDS.len()..]);
            }
            Some(_) | None => joined.push(line),
        }
    }
    joined
}

/// The prefix of a line that reports an operation's completion.
const ENDS: &str = "… ";

impl<'a, S: Narrated> Teller<'a, S> {
    fn say(&mut self, at_us: u64, of: impl Into<String>, text: impl Into<String>) {
        self.lines.push(Line { at_us, is_marked: false, of: of.into(), text: text.into() });
    }

    fn tell(&mut self, at: u64, happened: &'a Happened<S>) {
        match happened {
            Happened::Invoked(place) => self.begin(at, *place),
            Happened::Ended(place) => self.end(at, *place),
            Happened::Sent(id, from, to, message, fate) => {
                self.flying.insert(*id, (*from, *to, message, at));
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
            Happened::FaultBegan(kind) if !self.strikes(kind) => self.unfelt.push(kind),
            Happened::FaultBegan(kind) => {
                let is_it = |fault: &&Fault| fault.kind == *kind && fault.at_ms * 1_000 == at;
                let fault = self.scenario.faults.iter().find(is_it);
                let lasts = fault.map(|fault| length(fault.for_ms * 1_000));
                let lasts = lasts.map(|length| format!(", for {length}")).unwrap_or_default();
                self.say(at, "fault", kind.beginning() + &lasts);
                self.active.push(kind);
            }
            Happened::FaultEnded(kind) => self.fault_ends(at, kind),
            Happened::Stopped(node, 0) => self.say(at, "node", format!("n{node} stops")),
            Happened::Stopped(node, lost) => {
                let entries = if *lost == 1 { "entry" } else { "entries" };
                let were = if *lost == 1 { "was" } else { "were" };
                let text = format!("n{node} stops; {lost} journal {entries} {were} not durable");
                self.say(at, "node", text);
            }
            Happened::Started(node) => {
                self.started.insert(*node);
                // The initial start of each node is not worth a line.
                if at > 0 {
                    self.say(at, "node", format!("n{node} starts"));
                }
            }
            Happened::Asked(node, change) => {
                let (of, text) = self.narrator.change(*node, change);
                // The operator retries a change until it takes effect, so show only the first attempt.
                if self.changes.insert(format!("{change:?}")) {
                    self.say(at, of, text);
                }
            }
            Happened::Said(of, text) => self.say(at, *of, text),
            Happened::Script(number, step) => self.step(at, *number, step),
            Happened::Phase(name) => self.phase(at, name),
        }
    }

    fn fault_ends(&mut self, at: u64, kind: &FaultKind) {
        if self.unfelt.extract_if(.., |other| *other == kind).next().is_some() {
            return;
        }
        self.active.extract_if(.., |other| *other == kind).next();
        let text = match self.active.iter().any(|other| overlap(kind, other)) {
            true => format!("end of \"{}\"; an overlapping fault continues", kind.beginning()),
            false => kind.ending(),
        };
        self.say(at, "fault", text);
    }

    /// Returns whether a fault has any effect. Process faults do not affect a node that has never started.
    fn strikes(&self, kind: &FaultKind) -> bool {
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
        self.say(at, "phase", text);
    }

    fn step(&mut self, at: u64, number: usize, step: &ScriptStep) {
        self.step = Some(number);
        match step {
            ScriptStep::Fire(node, timer) => {
                let text = format!("the {timer} timer of n{node} fires");
                self.say(at, format!("step {number}"), text);
            }
            // These steps appear through the events that they cause.
            ScriptStep::Ask(_)
            | ScriptStep::Deliver(_)
            | ScriptStep::Lose(_)
            | ScriptStep::Double(_)
            | ScriptStep::Crash(_) => {}
        }
    }

    fn begin(&mut self, at: u64, place: usize) {
        if !self.told.contains(&place) {
            return;
        }
        let done = &self.verdict.history[place];
        let client = match done.client {
            AUDITOR => "auditor".to_string(),
            client => format!("c{client}"),
        };
        let action = self.narrator.action(&done.action, !self.is_of_a_key);
        let text = format!("{client} -> n{}: {action}", done.node);
        let is_marked = self.marked.contains(&place);
        self.lines.push(Line { at_us: at, is_marked, of: format!("op {place}"), text });
    }

    fn end(&mut self, at: u64, place: usize) {
        if !self.told.contains(&place) {
            return;
        }
        let done = &self.verdict.history[place];
        let answer = match &done.outcome {
            Outcome::Ok(answer) => self.narrator.answer(done, answer),
            Outcome::Failed(why) => format!("failed: {why}"),
            Outcome::Unknown(why) => format!("unknown: {why}"),
        };
        let took = match at - done.invoked_us {
            0 => String::new(),
            took => format!(", after {}", length(took)),
        };
        let is_marked = self.marked.contains(&place);
        let text = format!("{ENDS}{answer}{took}");
        self.lines.push(Line { at_us: at, is_marked, of: format!("op {place}"), text });
    }

    /// Adds a line for a delivered or dropped message, if the narrator considers it relevant.
    fn message(&mut self, at: u64, id: u64, lost: &str) {
        let Some((from, to, message, sent_us)) = self.flying.get(&id).copied() else { return };
        let (arrives, is_scripted) = (lost.is_empty(), self.step.is_some());
        let seen = Message { from, to, message, arrives, is_scripted };
        let Some(what) = self.narrator.message(self.verdict, &seen) else { return };
        let of = self.step.map(|step| format!("step {step}")).unwrap_or_default();
        let sent = match arrives && !is_scripted {
            true => format!(" (sent at {})", ms(sent_us)),
            false => String::new(),
        };
        let lost = if arrives { String::new() } else { format!("  {lost}") };
        self.say(at, of, format!("n{from} -> n{to}  {what}{sent}{lost}"));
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
