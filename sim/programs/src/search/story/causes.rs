//! The weight of each item of a run of programs: how likely it is to be a cause of the violation.
//!
//! The simulator cannot follow a request through a program, so the weights rest on these signs:
//!
//! | Sign | Meaning |
//! | --- | --- |
//! | Novelty | The run's start, which is what a rehearsal runs, has no item of that shape, and the rest has few |
//! | Consequence | It happens during an operation or a command, on a node that its messages have reached |
//! | Proximity | It is among the last things that a node does before a fault |
//! | Evidence | It is [tied to the violation itself](super::evidence), as the reply with the wrong value is |
//!
//! Heartbeats would carry consequences everywhere, so a shape that recurs while the cluster is idle is *routine*, and carries none.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::BuildHasher as _,
};

use rustc_hash::FxBuildHasher;
use sim_engine::{
    story::timeline::item::{Item, Kind, Relevance, Source, State},
    util::sort,
};

use super::{
    evidence::{self, DECISIVE},
    overlaps::Overlap,
};

/// The weight from which an item is part of a story's outline, and that from which it may be in a story at all.
pub(super) const ESSENTIAL: i32 = 80;
pub(super) const NOTABLE: i32 = 30;

/// The number of operations, and that of faults, up to which a run counts as shrunk. The failure then needs all.
const MAX_SHRUNK: usize = 10;
/// The number of idle occurrences that make a shape routine.
const ROUTINE_COUNT: usize = 6;
/// The number of occurrences in a run up to which a shape is rare, and the weight that a log line gains by that.
const RARE_COUNT: usize = 2;
const RARITY_WEIGHT: i32 = 4;
/// The time after an operation in which an item still follows from it, in microseconds.
const AFTERMATH_US: u64 = 20_000;
/// The time before a fault in which an item shows what its node was doing, in microseconds.
const PRELUDE_US: u64 = 500_000;
/// The time after a message's arrival in which a file operation is taken for its effect, in microseconds.
const REACTION_US: u64 = 2_000;

/// The time after a restart in which a program logs its start, in microseconds.
const STARTUP_US: u64 = 100_000;
/// The number of log lines after the cluster's start up to which each is worth reading.
const FEW_LOG_LINES: usize = 16;

/// The parts of words by which programs mark their trouble.
const ALARMS: [&str; 8] =
    ["error", "warn", "fatal", "panic", "corrupt", "exception", "[err]", "fail"];

/// Returns a hash of an item's text without the words that have digits, so that the lines of one statement have the same.
pub(super) fn shape(item: &Item) -> u64 {
    let constant =
        item.words().filter(|word| !word.contains(|letter: char| letter.is_ascii_digit()));
    let class = if let Source::Data { class, .. } = item.source { class } else { 0 };
    FxBuildHasher.hash_one((class, Vec::from_iter(constant.take(8))))
}

struct Analysis<'a> {
    /// The items that precede the violation.
    items: &'a [Item],
    is_novel: Vec<bool>,
    is_rare: Vec<bool>,
    is_routine: Vec<bool>,
    /// The index of the first item after the cluster's start.
    load: usize,
    /// The node and the time of each restart.
    restarts: BTreeSet<(Option<&'a str>, u64)>,
    is_quiet: bool,
    /// The index of the first item of the final audit.
    audit: usize,
    weights: Vec<i32>,
}

/// Weighs items, which are in the order of their starts. Those with the weight 0 are unrelated.
pub(super) fn weigh(items: &[Item]) -> Vec<i32> {
    let end = items.iter().position(|item| item.kind == Kind::Violation).unwrap_or(items.len());
    let mut analysis = Analysis::new(&items[..end]);

    for index in 0..end {
        analysis.weights[index] = analysis.own_weight(index);
    }
    for cause in analysis
        .weigh_operations()
        .into_iter()
        .chain(analysis.latest(|it| it.source == Source::Command))
    {
        analysis.follow(cause);
    }
    for fault in analysis.latest(|item| item.kind == Kind::Fault) {
        analysis.raise(fault, 95);
        analysis.weigh_prelude(fault, &items[fault].lanes, items[fault].start.at);
    }

    // An exit or an assertion ends a run in the middle of its cause.
    if let Some(violation) = items.get(end)
        && analysis.audit == end
        && !items[..end].iter().any(|item| item.relevance == Relevance::Marked)
    {
        analysis.weigh_prelude(end, &[], violation.start.at);
        analysis.weigh_last_notes(violation.start.at);
    }

    let overlap = Overlap::find(&items[..end]);
    if overlap.as_ref().is_some_and(|overlap| overlap.subject.is_some()) {
        analysis.keep_only_disturbances();
    }

    let Analysis { is_novel, is_routine, .. } = &analysis;
    for (index, weight) in evidence::weigh(&items[..end], is_novel, is_routine, overlap.as_ref()) {
        analysis.raise(index, weight);
    }

    analysis.weights.resize(items.len(), 0);
    analysis.weights
}

impl<'a> Analysis<'a> {
    fn new(items: &'a [Item]) -> Self {
        let shapes = Vec::from_iter(items.iter().map(shape));
        let load = items.iter().position(Item::ends_start_up).unwrap_or(0);
        let familiar = sort::set(&shapes[..load]);
        let downtimes = items.iter().filter(|item| item.kind == Kind::Down);

        let mut counts = BTreeMap::<u64, usize>::new();
        let mut idle_counts = BTreeMap::<u64, usize>::new();
        let mut busy_until_us = 0;
        for (item, shape) in items.iter().zip(&shapes) {
            *counts.entry(*shape).or_default() += 1;
            if item.kind == Kind::Operation {
                busy_until_us = busy_until_us
                    .max(item.end.as_ref().map_or(u64::MAX, |end| end.at + AFTERMATH_US));
            } else if item.start.at > busy_until_us {
                *idle_counts.entry(*shape).or_default() += 1;
            }
        }

        Self {
            items,
            load,
            restarts: downtimes
                .filter_map(|item| Some((item.actor(), item.end.as_ref()?.at)))
                .collect(),
            is_quiet: items[load..].iter().filter(|item| item.source == Source::Log).count()
                <= FEW_LOG_LINES,
            is_novel: shapes.iter().map(|shape| !familiar.contains(shape)).collect(),
            is_rare: shapes.iter().map(|shape| counts[shape] <= RARE_COUNT).collect(),
            is_routine: shapes
                .iter()
                .map(|shape| idle_counts.get(shape) >= Some(&ROUTINE_COUNT))
                .collect(),
            audit: items
                .iter()
                .position(|item| item.source == Source::Audit)
                .unwrap_or(items.len()),
            weights: vec![0; items.len()],
        }
    }

    fn raise(&mut self, index: usize, weight: i32) {
        self.weights[index] = self.weights[index].max(weight);
    }

    /// Returns the indices of the last items of a sort, the latest first.
    fn latest(&self, is_wanted: impl Fn(&Item) -> bool) -> Vec<usize> {
        (0..self.items.len())
            .rev()
            .filter(|index| is_wanted(&self.items[*index]))
            .take(MAX_SHRUNK)
            .collect()
    }

    fn log_weight(&self, index: usize) -> i32 {
        let line = &self.items[index];
        let since = (line.actor(), line.start.at.saturating_sub(STARTUP_US));
        let is_starting =
            self.restarts.range(since..=(line.actor(), line.start.at)).next().is_some();
        let text = line.label.to_lowercase();

        // A familiar line is news if no start explains it, as that of a further election is.
        let weight = match (self.is_novel[index], is_starting) {
            (false, true) if !self.is_quiet => return 0,
            _ if line.is_stack_frame() => return 20,
            (false, true) => return 34,
            (_, false) if self.is_quiet => 62,
            (true, _) if ALARMS.iter().any(|alarm| text.contains(alarm)) => 56,
            (true, false) => 48,
            (true, true) | (false, false) => 38,
        };
        weight + if self.is_rare[index] { RARITY_WEIGHT } else { 0 }
    }

    fn is_at_fault(&self, index: usize) -> bool {
        let mut simultaneous = self.items[..index]
            .iter()
            .rev()
            .take_while(|it| it.start.at == self.items[index].start.at);
        simultaneous.any(|it| it.kind == Kind::Fault)
    }

    /// Returns the weight that an item has regardless of operations and faults.
    fn own_weight(&self, index: usize) -> i32 {
        let item = &self.items[index];
        let is_news = self.is_novel[index] && !self.is_routine[index] && index < self.audit;

        match (item.kind, item.source) {
            _ if item.relevance == Relevance::Marked => {
                if item.kind == Kind::Operation {
                    100
                } else {
                    70
                }
            }
            _ if item.is_directive => 90,
            (_, Source::Finding) => DECISIVE,
            (_, Source::Disk | Source::Command | Source::ListedStall) => 79,
            (_, Source::CommandResult) if index < self.audit => 45,
            (_, Source::Log) if index >= self.load => self.log_weight(index),
            (_, Source::File) if is_news => 28,
            (_, Source::Data { .. }) if is_news && item.is_readable() => 38,
            (_, Source::Stall) => 20,
            // A node's remark at the instant of a fault only restates it.
            (Kind::Note, Source::Other) if self.is_at_fault(index) => 10,
            (Kind::Note, Source::Other) if self.is_novel[index] && !item.label.is_empty() => 60,
            (Kind::Fault | Kind::Status, _) => 40,
            (Kind::Operation | Kind::Down | Kind::Phase, _) => 10,
            _ => 0,
        }
    }

    /// Weighs the operations, and returns those whose consequences matter.
    fn weigh_operations(&mut self) -> Vec<usize> {
        let items = self.items;
        let is_planned =
            |item: &Item| matches!(item.source, Source::Operation { is_final: false, .. });
        let is_shrunk = items.iter().filter(|item| is_planned(item)).count() <= MAX_SHRUNK;
        let mut causes =
            self.latest(|item| item.kind == Kind::Operation && item.relevance == Relevance::Marked);
        let key = causes.first().map(|marked| &items[*marked].key);

        for index in self.latest(|item| {
            is_planned(item) && (is_shrunk || key.is_none_or(|key| *key == item.key))
        }) {
            self.raise(index, if is_shrunk { 90 } else { 50 });
            causes.extend(is_shrunk.then_some(index));
        }

        // Without marked operations, the last request shows the final state, or the lack of progress.
        if key.is_none()
            && let Some(&last) = self.latest(|item| item.kind == Kind::Operation).first()
        {
            self.raise(last, 75);
            causes.push(last);
        }

        // A final read that succeeds only reveals what has happened before.
        causes.retain(|index| is_planned(&items[*index]) || items[*index].state != State::Ok);
        causes
    }

    /// Weighs the consequences of an operation or a command.
    fn follow(&mut self, cause: usize) {
        let items = self.items;
        let end = match items[cause].kind {
            Kind::Operation => items[cause].end.as_ref(),
            _ => items[cause..]
                .iter()
                .find(|item| item.source == Source::CommandResult)
                .map(|item| &item.start),
        };
        let until_us = end.map_or(u64::MAX, |end| end.at + AFTERMATH_US);

        // For each node, the event at which the cause has reached it, and the latest message that it was sent.
        let mut reached = sort::map(items[cause].actor().map(|node| (node, 0)));
        let mut received = BTreeMap::new();

        for (index, item) in
            items.iter().enumerate().skip(cause).take_while(|(_, item)| item.start.at <= until_us)
        {
            let is_reached =
                |node: &&str| reached.get(node).is_some_and(|order| *order <= item.start.order);
            let Some(node) = item.actor().filter(is_reached) else { continue };

            match item.source {
                Source::Data { .. } if !self.is_routine[index] => {
                    self.raise(index, message_weight(item));
                    if let Some(arrival) = item.end.as_ref().filter(|_| item.state == State::Ok) {
                        reached.entry(&item.lanes[1]).or_insert(arrival.order);
                        received.insert(item.lanes[1].as_str(), (index, arrival.at));
                    }
                }
                Source::File => {
                    self.raise(index, 64);
                    if let Some(&(message, at)) = received.get(node)
                        && (at..at + REACTION_US).contains(&item.start.at)
                    {
                        self.raise(message, message_weight(&items[message]) + 24);
                    }
                }
                Source::Log if !item.is_stack_frame() => {
                    self.raise(index, if self.is_novel[index] { 58 } else { NOTABLE })
                }
                Source::Stall => self.raise(index, 66),
                _ if item.kind == Kind::Message && item.state == State::Lost => {
                    self.raise(index, 40)
                }
                _ => {}
            }
        }
    }

    /// Weighs the remarks of the step that ends the run, such as the stack of a crash.
    fn weigh_last_notes(&mut self, at_us: u64) {
        let is_last_note = |item: &Item| {
            item.kind == Kind::Note && item.source == Source::Other && item.start.at == at_us
        };
        for note in self.latest(is_last_note) {
            self.raise(note, DECISIVE);
        }
    }

    /// Withdraws the guesses, which would bury evidence that explains the violation alone.
    fn keep_only_disturbances(&mut self) {
        for (item, weight) in self.items.iter().zip(&mut self.weights) {
            let is_kept = item.kind == Kind::Fault
                || item.relevance == Relevance::Marked
                || matches!(
                    item.source,
                    Source::Finding | Source::Disk | Source::Command | Source::ListedStall
                );
            if !is_kept {
                *weight = (*weight).min(NOTABLE - 1);
            }
        }
    }

    /// Weighs the last things that some nodes, or else all, do before the item at `end`.
    fn weigh_prelude(&mut self, end: usize, lanes: &[String], at_us: u64) {
        let items = self.items;
        let mut log_weights = [76, 72, 60].into_iter();
        let mut stall_weights = [60, 52].into_iter();
        // The last may be only the fsync of the change that matters.
        let mut file_weights = [74, 70, 66].into_iter();
        let mut message_weights = [70, 62, 48].into_iter();

        for index in (0..end).rev().take_while(|index| items[*index].start.at + PRELUDE_US >= at_us)
        {
            let item = &items[index];
            if !lanes.is_empty() && !item.lanes.iter().any(|lane| lanes.contains(lane)) {
                continue;
            }

            let is_immediate = item.start.at + AFTERMATH_US >= at_us;
            let weight = match item.source {
                Source::Stall => stall_weights.next(),
                // Before a fault that ends the cluster's start, nothing can be novel.
                _ if !is_immediate && !self.is_novel[index] && end != self.load => None,
                Source::Log => log_weights.next(),
                Source::File => file_weights.next(),
                Source::Data { .. } if !self.is_routine[index] && item.is_readable() => {
                    message_weights.next()
                }
                _ => None,
            };
            self.raise(index, weight.unwrap_or(0));
        }
    }
}

fn message_weight(message: &Item) -> i32 {
    let content = match message.source {
        _ if !message.is_readable() => 26,
        Source::Data { is_reply: true, .. } => 42,
        _ => 54,
    };
    content + if message.state == State::Lost { 20 } else { 0 }
}
