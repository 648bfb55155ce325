//! Selection and formatting of a story's lines, in time order.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    abridge::{
        COMPLETION_PREFIX, DIRECTIVES, FAULT, JOURNAL, Line, Lines, NECESSARY, NOTE, PHASE, STATUS,
        folded, keep_latest, merged,
    },
    faults::Faults,
    journal::Journals,
    narrator::{HasNarrator, Message, Narrator as _, is_about},
    operation::{Caller, response},
};
use crate::{
    events::{annotation::Annotation, log::StoryEvent},
    input::{
        fault::FaultKind,
        network::Fate,
        scenario::{Setup as _, script::ScriptStep},
    },
    interface::system::ScenarioOf,
    run::{LIVENESS, LOST_WRITE, RUNAWAY, STEP_LIMIT, Verdict, clients::AUDITOR},
    util::{
        sort,
        text::{length, ms, one_line, truncated},
    },
    world::FILE,
};

/// The maximum number of operations in a story, besides those that show the violation.
const MAX_OPERATIONS: usize = 20;
/// The maximum number of messages in a story. The latest ones are kept.
const MAX_MESSAGES: usize = 24;
/// The maximum number of messages with a scheduled fate. Only a schedule that shrinking has not finished has more.
const MAX_NECESSARY: usize = 200;
/// The maximum number of notes, and that of status changes.
const MAX_NOTES: usize = 16;
/// The maximum number of appends, fsyncs and compactions, and that of file operations.
const MAX_JOURNAL_LINES: usize = 24;

/// A message that was sent.
struct SentMessage<'a, M> {
    from: u32,
    to: u32,
    message: &'a M,
    sent_us: u64,
}

/// The state of the conversion of a run's events into lines.
struct LineBuilder<'a, S: HasNarrator> {
    scenario: &'a ScenarioOf<S>,
    verdict: &'a Verdict<S>,
    narrator: &'a mut S::Narrator,
    /// The key that the story covers, if it is only one.
    key: Option<&'a str>,
    /// Whether repeated lines are folded, for which each operation needs a single line.
    is_folded: bool,
    /// Whether the operator has compared the replicas.
    has_converged: bool,
    /// The latest fault without a duration, until the next message is sent.
    instant_fault: Option<FaultKind>,
    /// The operations to show. `marked` has those that show the violation.
    shown: BTreeSet<usize>,
    marked: BTreeSet<usize>,
    /// The messages sent, by id.
    in_flight: BTreeMap<u64, SentMessage<'a, S::Message>>,
    /// The messages whose fate the scenario's schedule decides.
    necessary: BTreeSet<u64>,
    /// The fates of the messages sent.
    fates: BTreeMap<u64, Fate>,
    /// The messages that reach their receiver, or find it down, before the run ends.
    arriving: BTreeSet<u64>,
    /// The messages that have been delivered.
    delivered: BTreeSet<u64>,
    journals: Journals,
    /// Each node's latest status.
    statuses: BTreeMap<u32, String>,
    faults: Faults<'a>,
    /// The current step of the script.
    step: Option<usize>,
    /// The administrative requests that have a line, as `Debug` output.
    changes: BTreeSet<String>,
    lines: Vec<Line>,
}

/// Builds the lines of a run's story.
pub fn lines<S: HasNarrator>(
    scenario: &ScenarioOf<S>,
    verdict: &Verdict<S>,
    narrator: &mut S::Narrator,
) -> Lines {
    let violation = verdict.violation.as_ref();
    let key = violation.and_then(|violation| violation.key.as_deref());
    let marked: BTreeSet<usize> =
        sort::set(violation.iter().flat_map(|violation| violation.operations.iter().copied()));
    let is_folded = is_about_progress(verdict);
    let (shown, omitted_operations) = select_operations(scenario, verdict, narrator, key, &marked);

    // Events after the last marked operation matter only if the violation concerns the final state.
    let cutoff_us =
        marked.iter().filter_map(|index| verdict.history.get(*index)?.returned_us).max();
    let cutoff_us =
        cutoff_us.filter(|_| violation.is_some_and(|v| !narrator.is_about_the_end(v.property)));

    let mut builder = LineBuilder {
        scenario,
        verdict,
        narrator,
        key,
        is_folded,
        has_converged: false,
        instant_fault: None,
        shown,
        marked,
        in_flight: BTreeMap::new(),
        necessary: sort::set(verdict.told.iter().filter_map(|(_, event)| necessary_id(event))),
        fates: BTreeMap::new(),
        arriving: sort::set(verdict.told.iter().filter_map(|(_, event)| arrival_id(event))),
        delivered: BTreeSet::new(),
        journals: Journals::new(&verdict.told, key),
        statuses: BTreeMap::new(),
        faults: Faults::new(&scenario.faults, scenario.cluster.node_names()),
        step: None,
        changes: BTreeSet::new(),
        lines: Vec::new(),
    };
    for (at, event) in &verdict.told {
        builder.add_event(*at, event);
    }

    // Abridge in three steps: fold the repetitions, drop what follows the violation, and limit each label.
    let mut lines = if is_folded { folded(merged(builder.lines)) } else { builder.lines };
    lines.retain(|line| {
        line.label == NECESSARY || line.is_directive || cutoff_us.is_none_or(|us| line.at_us <= us)
    });

    let mut omitted_lines = keep_latest(&mut lines, |label| match label {
        "" => Some(MAX_MESSAGES),
        NECESSARY => Some(MAX_NECESSARY),
        NOTE | STATUS => Some(MAX_NOTES),
        JOURNAL | FILE => Some(MAX_JOURNAL_LINES),
        FAULT | "node" => Some(MAX_NECESSARY),
        label => narrator.max_lines(label),
    });

    let omitted_messages = omitted_lines.remove("").unwrap_or(0);
    Lines { lines: merged(lines), omitted_operations, omitted_messages, omitted_lines }
}

/// Returns whether a run failed to make progress or to end. Its story repeats itself, and no operation shows the
/// violation.
pub fn is_about_progress<S: HasNarrator>(verdict: &Verdict<S>) -> bool {
    verdict.violation.as_ref().is_some_and(|violation| {
        let properties = [LIVENESS, S::CONVERGENCE, LOST_WRITE, RUNAWAY, STEP_LIMIT];
        violation.key.is_none() && properties.contains(&violation.property)
    })
}

/// Returns whether an operation is one of a scenario so small that, if it was shrunk, the failure needs them all.
fn is_necessary<S: HasNarrator>(scenario: &ScenarioOf<S>, client: u32) -> bool {
    client != AUDITOR && scenario.operations.len() <= MAX_OPERATIONS
}

/// Describes the start of a phase, if it is worth a line. `has_converged` is true if the replicas were compared.
pub fn phase_text(name: &str, has_converged: bool) -> Option<&str> {
    Some(match name {
        "load" => return None,
        "heal" => "all faults are healed",
        "serve" if has_converged => "the cluster has converged; final audit begins",
        "serve" => "final audit begins",
        "settle" => "final audit complete",
        "heal all but those who stay cut off" => {
            "all faults are healed, but some nodes stay partitioned"
        }
        "serve without them" if has_converged => {
            "the reachable nodes have converged; their audit begins"
        }
        "serve without them" => "the audit of the reachable nodes begins",
        "the script is over" => "end of script",
        "over" => "end of run",
        other => other,
    })
}

fn necessary_id<S: HasNarrator>(event: &StoryEvent<S>) -> Option<u64> {
    let Annotation::Necessary { message } = Annotation::of(event)? else { return None };
    Some(message)
}

fn arrival_id<S: HasNarrator>(event: &StoryEvent<S>) -> Option<u64> {
    let (StoryEvent::Arrived(id) | StoryEvent::ArrivedNowhere(id)) = event else { return None };
    Some(*id)
}

/// Selects the most recent operations up to the last marked one, plus related ones. Also returns the number omitted.
fn select_operations<S: HasNarrator>(
    scenario: &ScenarioOf<S>,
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
    let mut shown: BTreeSet<usize> =
        sort::set(of_key[from..].iter().copied().chain(marked.clone()));

    let is_folded = is_about_progress(verdict);
    let is_kept = |client| is_necessary::<S>(scenario, client) || is_folded && client == AUDITOR;
    shown.extend((0..history.len()).filter(|index| is_kept(history[*index].client)));
    let related = narrator.related(verdict, marked);
    shown.extend(of_key.iter().copied().filter(|index| related.contains(index)));

    let omitted_operations = of_key.iter().filter(|index| !shown.contains(index)).count();
    (shown, omitted_operations)
}

impl<'a, S: HasNarrator> LineBuilder<'a, S> {
    fn push_line(&mut self, at_us: u64, label: impl Into<String>, text: impl Into<String>) {
        self.lines.push(Line::new(at_us, label, text));
    }

    fn add_event(&mut self, at: u64, event: &'a StoryEvent<S>) {
        match event {
            StoryEvent::Invoked(index) => self.begin(at, *index),
            StoryEvent::Ended(_) if self.is_folded => {}
            StoryEvent::Ended(index) => self.end(at, *index),
            StoryEvent::Sent(id, from, to, message, fate) => {
                let sent_us = self.original_send_time(*id, *from, *to, *fate).unwrap_or(at);
                self.in_flight.insert(*id, SentMessage { from: *from, to: *to, message, sent_us });
                self.narrator.sent(self.verdict, at, *from, message);
                self.sent(at, *id, *fate);
            }
            StoryEvent::Arrived(id) => self.message(at, *id, ""),
            StoryEvent::ArrivedNowhere(id) => self.message(at, *id, "DROPPED (receiver down)"),
            StoryEvent::LostByScript(id) => self.message(at, *id, "DROPPED (by script)"),
            StoryEvent::FaultBegan(kind) => {
                let text = self.faults.begin(at, kind);
                self.lines.extend(text.map(|text| Line::new(at, FAULT, text)));
            }
            StoryEvent::FaultEnded(kind) => {
                let text = self.faults.end(kind);
                self.lines.extend(text.map(|text| Line::new(at, FAULT, text)));
            }
            StoryEvent::Stopped(node, lost) => self.stop(at, *node, *lost),
            StoryEvent::Started(node) => {
                self.faults.node_started(*node);
                // The initial start of each node is not worth a line.
                if at > 0 {
                    self.push_line(at, "node", format!("n{node} starts"));
                }
            }
            StoryEvent::Asked(node, change) => {
                let (label, text) = self.narrator.change(*node, change);
                // The operator retries a change until it takes effect, so show only the first attempt.
                if self.changes.insert(format!("{change:?}")) {
                    self.push_line(at, label, text);
                }
            }
            StoryEvent::Said(label, text) if DIRECTIVES.contains(label) => {
                let line = Line::new(at, *label, one_line(text));
                self.lines.push(Line { is_directive: true, ..line });
            }
            StoryEvent::Said(label, text) => match Annotation::of(event) {
                Some(annotation) => self.annotation(at, annotation),
                None => self.push_line(at, *label, text),
            },
            StoryEvent::Script(number, step) => self.step(at, *number, step),
            StoryEvent::Phase(name) => self.phase(at, name),
        }
    }

    fn stop(&mut self, at: u64, node: u32, lost: usize) {
        let including = self.journals.stop(node).map(|all| format!(", including {all}"));
        let including = including.unwrap_or_default();
        let text = match lost {
            0 => format!("n{node} stops"),
            1 => format!("n{node} stops; 1 journal entry was not durable{including}"),
            _ => format!("n{node} stops; {lost} journal entries were not durable{including}"),
        };
        self.push_line(at, "node", text);
    }

    fn annotation(&mut self, at: u64, annotation: Annotation) {
        let (label, text) = match annotation {
            Annotation::Note { node, text } => {
                (NOTE, Some(format!("n{node}: {}", truncated(text))))
            }
            Annotation::Status { node, text } => {
                let is_new = self.statuses.insert(node, text.clone()).as_ref() != Some(&text);
                // Like its first start, a node's initial status is not worth a line.
                (STATUS, (is_new && at > 0).then(|| format!("n{node}: {}", truncated(text))))
            }
            Annotation::Append { node, position, text } => {
                (JOURNAL, self.entry(&text).map(|text| self.journals.append(node, position, &text)))
            }
            Annotation::Fsync { node, upto } => (JOURNAL, self.journals.fsync(node, upto)),
            Annotation::WriteBack { node, upto } => (JOURNAL, self.journals.write_back(node, upto)),
            Annotation::Compacted { node, text } => {
                (JOURNAL, self.entry(&text).map(|text| format!("n{node} compacts away {text}")))
            }
            Annotation::FaultBegan(fault) => {
                if fault.kind.is_instantaneous() {
                    self.instant_fault = Some(fault.kind.clone());
                }
                (FAULT, self.faults.begin_planned(fault))
            }
            Annotation::FaultEnded(kind) => (FAULT, self.faults.end(&kind)),
            Annotation::Converged => {
                self.has_converged = true;
                return;
            }
            // The message's own lines, and the end of the story, show these.
            Annotation::Necessary { .. }
            | Annotation::FinalState { .. }
            | Annotation::Omission { .. }
            | Annotation::OmittedFault(_)
            | Annotation::Dependency { .. } => return,
            // Programs have a story of their own.
            Annotation::Log { .. }
            | Annotation::SiteReached(_)
            | Annotation::Stall { .. }
            | Annotation::DrawnStall { .. }
            | Annotation::ListedStall { .. }
            | Annotation::CrashPoint { .. }
            | Annotation::OperationError { .. }
            | Annotation::Redirection { .. } => return,
        };

        if let Some(text) = text {
            self.push_line(at, label, one_line(&text));
        }
    }

    /// Formats a journal entry, if it may help to explain a violation.
    fn entry(&self, text: &str) -> Option<String> {
        let is_wanted = self.verdict.violation.is_some() && self.journals.may_touch_key(text);
        is_wanted.then(|| self.narrator.entry(text)).flatten()
    }

    /// If a message is the copy of a late duplicate, marks it as one, and returns when the original was sent.
    fn original_send_time(&mut self, id: u64, from: u32, to: u32, fate: Fate) -> Option<u64> {
        let fault = self.instant_fault.take()?;
        let FaultKind::LateDuplicate { sent_us, .. } = fault else { return None };
        if fault.nodes() != [from, to] || fate != Fate::Arrives(0) {
            return None;
        }

        self.delivered.insert(id);
        let mut latest_first = self.in_flight.values().rev();
        let original = latest_first
            .find(|sent| sent.from == from && sent.to == to && sent.sent_us <= sent_us)?;
        Some(original.sent_us)
    }

    /// Adds a line for a message that is dropped at once, or that is necessary and never arrives.
    fn sent(&mut self, at: u64, id: u64, fate: Fate) {
        self.fates.insert(id, fate);
        if let Some(lost) = lost(fate) {
            self.message(at, id, lost);
        } else if self.necessary.contains(&id) && !self.arriving.contains(&id) {
            self.message(at, id, "DELAYED (never delivered)");
        }
    }

    fn phase(&mut self, at: u64, name: &str) {
        self.step = None;
        if let Some(text) = phase_text(name, self.has_converged) {
            self.push_line(at, PHASE, text);
        }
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
        let caller = Caller::of::<S>(op, &self.scenario.cluster.client_hosts());
        let action =
            self.narrator.action(&op.action, !is_about::<S>(op, self.key) || self.key.is_none());
        let text = format!("{}: {action}", caller.describe("->"));
        self.push_operation(at, index, text);

        if self.is_folded
            && let Some(end) = op.returned_us
        {
            self.end(end, index);
        }
    }

    fn push_operation(&mut self, at: u64, index: usize, text: String) {
        self.lines.push(Line {
            is_marked: self.marked.contains(&index),
            is_necessary: is_necessary::<S>(self.scenario, self.verdict.history[index].client),
            ..Line::new(at, format!("op {index}"), text)
        });
    }

    fn end(&mut self, at: u64, index: usize) {
        if !self.shown.contains(&index) {
            return;
        }

        let op = &self.verdict.history[index];
        let answer = response::<S>(op, self.narrator);
        let took = match at - op.invoked_us {
            0 => String::new(),
            took => format!(", after {}", length(took)),
        };
        self.push_operation(at, index, format!("{COMPLETION_PREFIX}{answer}{took}"));
    }

    /// Adds a line for a delivered or dropped message, if it is necessary or the narrator considers it relevant.
    fn message(&mut self, at: u64, id: u64, lost: &str) {
        let Some(&SentMessage { from, to, message, sent_us }) = self.in_flight.get(&id) else {
            return;
        };
        let arrives = lost.is_empty();
        let is_scripted = self.step.is_some();
        let is_duplicate = arrives && !self.delivered.insert(id);
        let is_necessary = self.necessary.contains(&id);

        // A message that the failure needs gets a line even if the narrator would omit it.
        let candidate = Message { from, to, message, arrives, is_scripted };
        let what = self.narrator.message(self.verdict, &candidate);
        let described = || self.narrator.necessary_message(self.verdict, &candidate);
        let Some(what) = what.or_else(|| is_necessary.then(described)) else { return };

        let label = match self.step {
            Some(step) => format!("step {step}"),
            None if is_necessary => NECESSARY.into(),
            None => String::new(),
        };
        let sent = if arrives && !is_scripted {
            format!(" (sent at {})", ms(sent_us))
        } else {
            String::new()
        };
        let fate = match self.fates.get(&id) {
            _ if !arrives => format!("  {lost}"),
            _ if is_duplicate => "  DUPLICATE".into(),
            Some(Fate::Twice(..)) if is_necessary => "  DUPLICATED (first delivery)".into(),
            Some(Fate::Arrives(after) | Fate::HeldBack(after)) if is_necessary => {
                format!("  DELAYED (takes {})", length(*after))
            }
            _ => String::new(),
        };

        self.push_line(at, label, format!("n{from} -> n{to}  {what}{sent}{fate}"));
    }
}

/// Returns the label of a dropped message, or `None` if the message is not dropped.
fn lost(fate: Fate) -> Option<&'static str> {
    match fate {
        Fate::Lost => Some("DROPPED (random loss)"),
        Fate::Cut => Some("DROPPED (link cut)"),
        Fate::Arrives(_) | Fate::Twice(..) | Fate::HeldBack(_) | Fate::Waits => None,
    }
}
