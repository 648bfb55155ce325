//! The items of a run of programs that are tied to its violation, or to the damage of a fault.
//!
//! The *witness* is the marked operation that ends last, and so reveals the violation. Without marks, it is the first of the
//! operations that no success follows.
//!
//! | Evidence | Items |
//! | --- | --- |
//! | The wrong answer | The last reply that the witness's node gets before it answers, the request on that connection, and the node's last file operation |
//! | A race | The requests that [overlap](super::overlaps) the last two of the witness |
//! | The victims | Without marks, the operations and exchanges that faults have [interrupted](super::interruptions) |
//! | The wrong value | The messages during marked operations that have a number of the witness's result |
//! | The circumstances | The novel log lines from the latest action or fault to a witness that fails, or that a check quotes |
//! | A hang | The last messages before a silence |
//! | Damage | The log lines and file operations that name a file which a fault has changed |

use std::collections::{BTreeMap, BTreeSet};

use sim_engine::{
    story::timeline::item::{Item, Kind, Source, State, during, is_further_segment},
    util::sort,
};

use super::{
    interruptions::{self, interruptions},
    overlaps::Overlap,
};

/// The weight of the evidence that a story must show. It yields only to faults and to the operations of a shrunk run.
pub(super) const DECISIVE: i32 = 85;
/// The weight of the evidence that competes with other likely causes.
const STRONG: i32 = 77;
const LIKELY: i32 = 74;
const SUPPORTING: i32 = 66;

/// The number of messages that are shown before a silence.
const LAST_MESSAGES: usize = 3;
/// The maximum number of a result's numbers that are looked for. A longer result is a list, of which most is right.
const MAX_VALUES: usize = 2;
/// The least length of a file's name that is looked for, in bytes.
const MIN_NAME_BYTES: usize = 4;

struct Evidence<'a> {
    items: &'a [Item],
    is_novel: &'a [bool],
    is_routine: &'a [bool],
    /// The indices of items, with their weights. One may occur twice.
    weights: Vec<(usize, i32)>,
}

/// Adds the conclusions from the items before a violation. The items are in the order of their starts.
pub(super) fn add_findings(items: &mut Vec<Item>) {
    let Some(end) = items.iter().position(|item| item.kind == Kind::Violation) else { return };
    let earlier = &mut items[..end];

    let mut findings = interruptions::explain(earlier);
    findings.extend(Overlap::find(earlier).and_then(|overlap| overlap.finding(earlier)));
    for finding in findings {
        let index = items.partition_point(|item| item.start.order < finding.start.order);
        items.insert(index, finding);
    }
}

/// Returns the indices of the evidence among the items before a violation, with their weights.
pub(super) fn weigh(
    items: &[Item],
    is_novel: &[bool],
    is_routine: &[bool],
    overlap: Option<&Overlap<'_>>,
) -> Vec<(usize, i32)> {
    let mut evidence = Evidence { items, is_novel, is_routine, weights: Vec::new() };

    if let Some(witness) = evidence.witness() {
        evidence.weights.push((witness, DECISIVE));
        evidence.weigh_answer(witness);
        evidence.weigh_last_file_operation(witness);

        // A checker of histories faults a result's value. A check that follows the audit may fault anything about it.
        let is_quoted = items[witness..].iter().any(|item| item.source == Source::Audit);
        if items[witness].state == State::Ok && !is_quoted {
            evidence.weigh_value(witness);
        } else {
            evidence.weigh_circumstances(witness);
        }
    }
    for silence in evidence.indices(|item| item.source == Source::Silence) {
        evidence.weigh_silence(silence);
    }
    if let Some(overlap) = overlap {
        evidence.weigh_overlap(overlap);
    }
    for (interruption, weight) in interruptions(items).iter().zip([DECISIVE, STRONG]) {
        evidence.weights.extend(interruption.items().map(|index| (index, weight)));
    }
    evidence.weigh_damage();
    evidence.weights
}

impl Evidence<'_> {
    fn indices(&self, is_wanted: impl Fn(&Item) -> bool) -> Vec<usize> {
        (0..self.items.len()).filter(|index| is_wanted(&self.items[*index])).collect()
    }

    fn witness(&self) -> Option<usize> {
        let items = self.items;
        let marked = self.indices(Item::is_marked_operation).into_iter();
        let last_marked = marked.max_by_key(|index| items[*index].last_point().order);

        let operations = self.indices(|item| item.kind == Kind::Operation).into_iter();
        last_marked.or(operations.rev().take_while(|index| items[*index].state != State::Ok).last())
    }

    /// Weighs the last request and the last reply on the connection that the witness's node has used last.
    fn weigh_answer(&mut self, witness: usize) {
        let items = self.items;
        let operation = &items[witness];
        let is_own = |index: &usize| {
            let message = &items[*index];
            message.is_readable()
                && message.opener() == operation.actor()
                && !self.is_routine[*index]
        };
        let Some(last) = during(items, witness).rev().find(is_own) else { return };

        let messages = || {
            (0..=last).rev().filter(|index| items[*index].connection() == items[last].connection())
        };
        let request = messages().find(|index| items[*index].actor() == operation.actor());

        // The reply may be older than the request, if it has waited in the socket.
        let reply = messages().find(|index| {
            let message = &items[*index];
            message.actor() != operation.actor()
                && operation.end.as_ref().is_none_or(|end| message.last_point().order <= end.order)
        });

        if !is_revealing_read(operation) || reply < request {
            self.weights.extend(request.into_iter().chain(reply).map(|index| (index, DECISIVE)));
        }
    }

    fn weigh_last_file_operation(&mut self, witness: usize) {
        let items = self.items;
        let is_own = |index: &usize| {
            items[*index].source == Source::File && items[*index].actor() == items[witness].actor()
        };
        self.weights.extend(during(items, witness).rfind(is_own).map(|index| (index, STRONG)));
    }

    /// Without a subject the overlap may be one of heartbeats, or mere chance.
    fn weigh_overlap(&mut self, overlap: &Overlap<'_>) {
        let items = self.items;
        let Some(subject) = overlap.subject else {
            if !overlap.messages().any(|index| self.is_routine[index]) {
                self.weights.extend(overlap.messages().map(|index| (index, LIKELY)));
            }
            return;
        };

        let mentions = self.indices(|item| item.is_request() && item.has_word(subject));
        self.weights.extend(mentions.into_iter().map(|index| (index, SUPPORTING)));
        self.weights.extend(overlap.file_operations(items).map(|index| (index, STRONG)));
        self.weights.extend(overlap.messages().map(|index| (index, DECISIVE)));
    }

    fn weigh_value(&mut self, witness: usize) {
        let items = self.items;
        let values: Vec<&str> = numbers(&items[witness].detail).collect();
        if values.len() > MAX_VALUES {
            return;
        }

        let has_value = |index: &usize| {
            let message = &items[*index];
            message.is_readable()
                && !self.is_routine[*index]
                && numbers(&message.label).any(|number| values.contains(&number))
        };
        let marked =
            self.indices(|item| item.is_marked_operation() && !is_revealing_read(item)).into_iter();
        let carriers: Vec<usize> =
            marked.flat_map(|index| during(items, index)).filter(has_value).collect();
        self.weights.extend(carriers.into_iter().map(|index| (index, SUPPORTING)));
    }

    /// Weighs what the nodes log between the latest disturbance and the end of the witness. Its own node knows best.
    fn weigh_circumstances(&mut self, witness: usize) {
        let items = self.items;
        let operation = &items[witness];
        let is_disturbance =
            |item: &Item| item.kind == Kind::Fault || item.source == Source::Command;
        let first = items[..witness].iter().rposition(is_disturbance).unwrap_or(witness);

        let is_news = |index: &usize| {
            let line = &items[*index];
            line.source == Source::Log
                && self.is_novel[*index]
                && !self.is_routine[*index]
                && !line.is_stack_frame()
        };
        let lines: Vec<usize> = (first..during(items, witness).end).filter(is_news).collect();

        // Of the lines that a node logs at once, the first tends to state the event, and the others its consequences.
        let instant = |index: &usize| (items[*index].actor(), items[*index].start.at);
        for burst in lines.chunk_by(|one, next| instant(one) == instant(next)) {
            let weight = if items[burst[0]].actor() == operation.actor() { STRONG } else { LIKELY };
            self.weights.push((burst[0], weight));
        }
    }

    fn weigh_silence(&mut self, silence: usize) {
        let items = self.items;
        self.weights.push((silence, DECISIVE));

        let mut messages = (0..silence).rev().filter(|index| {
            items[*index].kind == Kind::Message && items[*index].pair() == items[silence].pair()
        });

        // The very last may only close or refuse a connection. Before it, only data matters.
        let last = messages.next();
        let earlier = messages.filter(|index| items[*index].connection().is_some());
        let is_first_segment = |index: &usize| !is_further_segment(items, *index);
        let shown = last.into_iter().chain(earlier).filter(is_first_segment).take(LAST_MESSAGES);
        self.weights.extend(shown.map(|index| (index, DECISIVE)));
    }

    /// Weighs the first log line and the first file operation with which a node reacts to each damaged file.
    fn weigh_damage(&mut self) {
        // For each node and kind of reaction, the names that it has yet to mention.
        let mut unmentioned = BTreeMap::new();

        for (index, item) in self.items.iter().enumerate() {
            if item.source == Source::Disk {
                for reaction in [Source::Log, Source::File] {
                    let names: BTreeSet<&str> = sort::set(file_names(&item.label));
                    unmentioned.insert((item.actor(), reaction), names);
                }
            } else if let Some(names) = unmentioned.get_mut(&(item.actor(), item.source)) {
                let mentioned = file_names(&item.label).filter(|name| names.remove(name)).count();
                if mentioned > 0 {
                    let weight = if item.source == Source::Log { STRONG } else { SUPPORTING };
                    self.weights.push((index, weight));
                }
            }
        }
    }
}

/// Returns whether an operation is a final read that succeeds, which mostly reveals only what has happened before.
fn is_revealing_read(operation: &Item) -> bool {
    matches!(operation.source, Source::Operation { is_final: true, .. })
        && operation.state == State::Ok
}

/// Iterates over the integers of a text. The digits of a version or an address are none.
fn numbers(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '.');
    words.filter(|word| word.parse::<u64>().is_ok())
}

/// Iterates over the words of a text that look like paths, without their directories.
fn file_names(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"/._-".contains(letter));
    let paths = words.map(|word| word.trim_end_matches('.')).filter(|word| {
        word.contains(char::is_alphabetic) && !word.chars().all(char::is_alphabetic)
    });
    paths.filter_map(|path| path.rsplit('/').next()).filter(|name| name.len() >= MIN_NAME_BYTES)
}
