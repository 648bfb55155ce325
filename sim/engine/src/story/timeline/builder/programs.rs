//! The items that differ in a run of programs. A fault is shown by its effect, and a stream as its program sees it.

use std::{collections::BTreeSet, hash::BuildHasher as _};

use rustc_hash::FxBuildHasher;

use super::Builder;
use crate::{
    events::{annotation::Annotation, log::StoryEvent},
    input::{
        fault::FaultKind,
        fault_titles::{KILL, POWER_FAILURE},
        network::Fate,
        plan::SiteEffect,
        scenario::StoryStyle,
    },
    story::{
        abridge::{COMMAND, COMMAND_RESULT},
        narrator::HasNarrator,
        timeline::item::{Kind, Relevance, Source, State},
    },
    util::{
        readable, sort,
        text::{count, nodes},
    },
    world::{DISK, FILE},
};

/// The least number in a check's output that is taken for a time, in microseconds. Smaller ones are likely to be values.
const MIN_QUOTED_US: u64 = 10_000;

impl<'a, S: HasNarrator> Builder<'a, S> {
    pub(super) fn add_program_event(&mut self, event: &'a StoryEvent<S>) {
        if let Some(annotation) = Annotation::of(event) {
            return self.annotate_program(annotation);
        }

        let index = self.items.len();
        match event {
            StoryEvent::FaultBegan(kind) => {
                self.time_basic_fault(kind);
                self.program_fault_begins(kind.clone());
            }
            // TCP sends the segment again.
            StoryEvent::Sent(_, _, _, message, Fate::Lost)
                if S::summarize_segment(message).is_some() => {}
            StoryEvent::Arrived(id) if self.is_overtaken_by_reset(*id) => {
                self.deliver(*id, State::Lost, "DROPPED (connection reset)");
            }
            _ => self.add_event(event),
        }

        let Some(item) = self.items.get_mut(index) else { return };
        match event {
            StoryEvent::Sent(id, ..) | StoryEvent::Arrived(id) | StoryEvent::ArrivedNowhere(id) => {
                self.classify_message(*id)
            }
            StoryEvent::Invoked(_) => item.key = item.key.take().filter(|key| !key.is_empty()),
            StoryEvent::Phase(name) if name.starts_with("serve") => item.source = Source::Audit,
            StoryEvent::Said(label, text) => {
                item.start.text.clone_from(text);
                item.source = match *label {
                    FILE => Source::File,
                    DISK => Source::Disk,
                    COMMAND => Source::Command,
                    COMMAND_RESULT => Source::CommandResult,
                    _ => Source::Other,
                };
            }
            _ => {}
        }
    }

    fn annotate_program(&mut self, annotation: Annotation) {
        match annotation {
            Annotation::Log { node, text } => {
                let text = readable::log_line(&text);
                let item = self.begin(Kind::Note, &[node], &text, &format!("n{node}: {text}"));
                self.items[item].source = Source::Log;
            }
            Annotation::Stall { node, text } => {
                let item = self.begin(Kind::Note, &[node], &text, &format!("n{node}: {text}"));
                self.items[item].source =
                    if self.has_listed_stalls { Source::ListedStall } else { Source::Stall };
            }
            Annotation::CrashPoint { node, is_kill, operation } => {
                let name = crash_name(is_kill);
                let text = format!("{name} of n{node} before it {operation}");
                let item = self.begin(Kind::Fault, &[node], name, &text);
                self.items[item].source = Source::CrashPoint;
                self.end(item, State::Ok, "");
            }
            Annotation::Redirection { operation, node } => {
                self.redirections.insert(operation, node);
            }
            Annotation::FaultBegan(fault) => {
                if let Some(kind) = self.time_planned_fault(fault) {
                    self.program_fault_begins(kind);
                }
            }
            Annotation::FaultEnded(FaultKind::ProcessCrash(node)) => {
                self.killable.extract_if(.., |other| *other == node).next();
            }
            other => self.annotate(other),
        }
    }

    fn program_fault_begins(&mut self, kind: FaultKind) {
        match kind {
            FaultKind::AtSite(fault) if fault.effect == SiteEffect::Stall => {
                self.has_listed_stalls = true;
            }
            FaultKind::AtSite(_) | FaultKind::FileCrashPoint { .. } | FaultKind::HotSpot(_) => {}
            FaultKind::ListedStall(..) => self.has_listed_stalls = true,
            FaultKind::ProcessCrash(node) => self.killable.push(node),
            FaultKind::Kill(_) | FaultKind::Crash(_) | FaultKind::CrashAll => {
                self.crash_begins(kind)
            }
            FaultKind::ConnectionReset { from, to, .. } => {
                self.resets.extend([(from, to), (to, from)].map(|link| (link, self.now.order)));
                self.add_program_fault(kind);
            }
            FaultKind::StreamReset(node, peer) => {
                self.resets.insert((node, peer), self.now.order);

                // The resets of the two ends are one fault to a reader.
                let reverse = beginning(&FaultKind::StreamReset(peer, node));
                let mut simultaneous =
                    self.items.iter().rev().take_while(|item| item.start.at == self.now.at);
                if !simultaneous.any(|item| item.start.text == reverse) {
                    let item = self.items.len();
                    self.add_program_fault(kind);
                    self.items[item].source = Source::Reset;
                }
            }
            _ => self.add_program_fault(kind),
        }
    }

    fn add_program_fault(&mut self, kind: FaultKind) {
        let text = beginning(&kind);
        self.add_fault(kind, StoryStyle::Causes, &text);
    }

    fn crash_begins(&mut self, kind: FaultKind) {
        let crashed = kind.nodes();

        // A fault at the site of a file operation has struck an instant ago, and now only keeps its node down.
        let last_fault = self.items.iter().rposition(|item| item.kind == Kind::Fault);
        if let Some(index) = last_fault
            && let item = &self.items[index]
            && item.source == Source::CrashPoint
            && item.start.at + 1 == self.now.at
            && item.lanes == [nodes(&crashed)]
        {
            return self.await_end(kind, index);
        }

        let is_killed =
            |node: &u32| matches!(kind, FaultKind::Kill(_)) || self.killable.contains(node);
        let (killed, unpowered): (Vec<u32>, Vec<u32>) =
            crashed.iter().copied().partition(is_killed);
        let text = match (&killed[..], &unpowered[..]) {
            ([], []) => "power failure of all nodes".into(),
            ([], _) => format!("power failure of {}", nodes(&unpowered)),
            (_, []) => format!("kill of {}", nodes(&killed)),
            _ => format!("kill of {}; power failure of {}", nodes(&killed), nodes(&unpowered)),
        };

        let item = self.begin(Kind::Fault, &crashed, crash_name(!killed.is_empty()), &text);
        self.await_end(kind, item);
    }

    /// Returns whether the receiver of a segment has reset its stream while that was in flight.
    fn is_overtaken_by_reset(&self, id: u64) -> bool {
        self.flights.get(&id).is_some_and(|flight| {
            let has_data = S::summarize_segment(flight.message).is_some_and(|it| it.has_data);
            has_data
                && self
                    .resets
                    .get(&(flight.to, flight.from))
                    .is_some_and(|reset| *reset > flight.sent.order)
        })
    }

    /// Completes the item of a message that has just been added, or removes it if TCP hides it.
    fn classify_message(&mut self, id: u64) {
        let Some((flight, item)) = self.flights.get_mut(&id).zip(self.items.last_mut()) else {
            return;
        };
        let Some(segment) = S::summarize_segment(flight.message) else {
            item.source = Source::Data { class: 0, is_reply: false, connection: None };
            return;
        };

        // The narrator has omitted a retransmission.
        if flight.copies.len() > 1 || item.relevance == Relevance::Unrelated {
            flight.copies.pop();
            self.items.pop();
            return;
        }

        let is_reply = segment.is_from_server;
        let ends = if is_reply { (flight.to, flight.from) } else { (flight.from, flight.to) };
        let connection = FxBuildHasher.hash_one((ends, segment.stream));
        item.source = if segment.has_data {
            Source::Data { class: segment.kind, is_reply, connection: Some(connection) }
        } else {
            Source::Control { connection }
        };
    }

    /// Marks the operations that a check quotes in its failure. Their times identify them in any format.
    pub(super) fn mark_quoted_operations(&mut self) {
        let violation = self.verdict.violation.as_ref();
        let Some(violation) = violation.filter(|violation| violation.operations.is_empty()) else {
            return;
        };
        let words = violation.what.split(|letter: char| !letter.is_alphanumeric());
        let numbers: BTreeSet<u64> = sort::set(words.filter_map(|word| word.parse().ok()));

        let is_quoted = |at_us: u64| at_us >= MIN_QUOTED_US && numbers.contains(&at_us);
        let mut quoted: Vec<usize> = self.operations.values().copied().collect();
        quoted.retain(|item| is_quoted(self.items[*item].start.at));

        // The requests of a burst may start together.
        let has_quoted_end = |item: &usize| is_quoted(self.items[*item].last_point().at);
        if quoted.iter().any(has_quoted_end) {
            quoted.retain(has_quoted_end);
        }
        for item in quoted {
            self.items[item].relevance = Relevance::Marked;
        }
    }
}

/// Describes the start of a fault in the words of its title. A program has connections, and no crash of an unstated kind.
fn beginning(kind: &FaultKind) -> String {
    match kind {
        FaultKind::StreamReset(node, peer) => {
            format!("n{node}'s connections to n{peer} are reset")
        }
        FaultKind::CrashPoint { node, steps, outputs } => format!(
            "power failure within a step: n{node} will lose power after {} and {} of the next",
            count(*steps, "more step"),
            count(*outputs, "output")
        ),
        _ => kind.beginning(),
    }
}

fn crash_name(is_kill: bool) -> &'static str {
    if is_kill { KILL } else { POWER_FAILURE }
}
