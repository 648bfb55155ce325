//! The entries from which the story of a run of programs is chosen. Each is shown entirely, or not at all.

use std::{cmp::Reverse, collections::BTreeMap};

use sim_engine::{
    story::timeline::item::{Item, Kind, Point, Source, is_further_segment},
    util::{
        sort,
        text::{TIED, length, ms},
    },
};

use super::causes::{ESSENTIAL, NOTABLE, shape};

/// The pause that ends a series of file operations, and that after which a repeated one begins the next, in microseconds.
const SERIES_GAP_US: u64 = 100_000;
const REPEAT_GAP_US: u64 = 2_000;
/// The time in flight from which a message's line mentions it, in microseconds.
const SLOW_US: u64 = 100_000;
/// The length of a file's name in a story, in characters.
const MAX_NAME_CHARS: usize = 36;

/// The weight that an entry loses for each heavier one of its shape, and for each of its node and label since the last fault.
const REPETITION_COST: i32 = 8;
const CROWDING_COST: i32 = 3;

pub(super) struct Entry<'a> {
    pub(super) item: &'a Item,
    pub(super) label: String,
    pub(super) text: String,
    pub(super) weight: i32,
    /// The number of faults before it.
    epoch: usize,
}

impl Entry<'_> {
    pub(super) fn is_marked(&self) -> bool {
        self.item.is_marked_operation()
    }

    /// Adds the text of a further segment to that of a message.
    fn append_segment(&mut self, segment: &Item, weight: i32) {
        match (self.text.strip_suffix('"'), segment.label.strip_prefix('"')) {
            (Some(start), Some(rest)) => self.text = format!("{start} {rest}"),
            _ => self.text += &format!(", {}", segment.label),
        }
        self.weight = self.weight.max(weight);
    }

    /// Returns the end of an operation, which has a line of its own if other lines precede it.
    pub(super) fn completion(&self) -> Option<&Point> {
        self.item.end.as_ref().filter(|_| self.item.kind == Kind::Operation)
    }
}

/// The file operations of one process that share an entry. A write without its fsync would mislead.
struct Series<'a> {
    entry: usize,
    last: &'a Item,
    /// Whether a message has come between, so that an operation on another file may be its effect.
    is_interrupted: bool,
}

/// Returns the entries of a run, the heaviest first. With `joins`, a series of file operations shares one, and so do the
/// segments of a message.
pub(super) fn entries<'a>(items: &'a [Item], weights: &[i32], joins: bool) -> Vec<Entry<'a>> {
    let mut entries = Vec::<Entry<'a>>::new();
    let mut series = BTreeMap::<_, Series<'a>>::new();
    let mut faults = 0;

    // The order of a reply and an fsync matters, so a series spans no reply.
    let mut replies = Vec::from_iter(
        items
            .iter()
            .filter(|it| it.kind == Kind::Operation)
            .filter_map(|it| Some(it.end.as_ref()?.order)),
    );
    sort::ascending(&mut replies);
    let replies_before = |item: &Item| replies.partition_point(|order| *order < item.start.order);

    for (index, (item, &weight)) in items.iter().zip(weights).enumerate() {
        if item.kind == Kind::Fault {
            faults += 1;
            series.clear();
        }

        // Nor does it span anything else that its node says.
        if (item.kind == Kind::Message || item.source == Source::Log) && weight >= NOTABLE {
            series.remove(&item.actor());
        }
        if item.kind == Kind::Message && weight >= NOTABLE {
            series
                .entry(item.lanes.last().map(String::as_str))
                .and_modify(|open| open.is_interrupted = true);
        }

        if joins
            && is_further_segment(items, index)
            && let Some(message) = entries.last_mut()
        {
            message.append_segment(item, weight);
            continue;
        }

        if item.source == Source::File && joins {
            if let Some(open) = series.get_mut(&item.actor())
                && replies_before(open.last) == replies_before(item)
                && open.extend(&mut entries[open.entry], item, weight)
            {
                continue;
            }
            series.insert(
                item.actor(),
                Series { entry: entries.len(), last: item, is_interrupted: false },
            );
        }

        if let Some((label, text)) = describe(item, faults).filter(|(_, text)| !text.is_empty()) {
            entries.push(Entry { item, label, text, weight, epoch: faults });
        }
    }

    diversify(&mut entries);
    entries
}

impl<'a> Series<'a> {
    /// Adds an operation to its entry, unless that begins another series.
    fn extend(&mut self, entry: &mut Entry<'a>, item: &'a Item, weight: i32) -> bool {
        let gap_us = item.start.at - self.last.start.at;
        if gap_us > SERIES_GAP_US || gap_us > REPEAT_GAP_US && shape(entry.item) == shape(item) {
            return false;
        }

        let (last_process, last_action) = self.last.process_and_action();
        let (process, action) = item.process_and_action();
        let repeated = action_on_same_file(last_action, action);
        if process != last_process || self.is_interrupted && repeated.is_none() {
            return false;
        }

        entry.text += &format!(
            ", {}",
            repeated.map_or_else(|| short_names(action), |action| format!("{action} it"))
        );
        entry.weight = entry.weight.max(weight);
        self.last = item;
        true
    }
}

/// Returns a file operation without its file, if the previous one ends in the same file.
fn action_on_same_file<'a>(previous: &str, label: &'a str) -> Option<&'a str> {
    let (action, file) = label.rsplit_once(' ')?;

    // The last word may instead be a length, or belong to an error or to a count of writes.
    let is_file = !file.chars().all(|it| it.is_ascii_digit())
        && file != "writes"
        && !action.contains(", which fails:");
    (is_file && previous.rsplit(' ').next() == Some(file)).then_some(action)
}

/// Returns the label and the text of an item. `faults` counts those up to it.
fn describe(item: &Item, faults: usize) -> Option<(String, String)> {
    let text = item.start.text.clone();
    let plain = |label: &str| (label.to_owned(), text.clone());

    Some(match (item.kind, item.source) {
        (Kind::Violation, _) => return None,
        (Kind::Operation, _) => text.split_once("  ").map(|(label, text)| {
            (label.into(), text.replacen(" → ", " to ", item.lanes.len() - 1))
        })?,
        (Kind::Fault, _) => {
            let end = item.end.as_ref().filter(|end| end.at > item.start.at);
            let until = end.map(|end| format!(", until{TIED}{}", ms(end.at)));
            (format!("fault {faults}"), text + &until.unwrap_or_default())
        }
        (Kind::Message, _) => {
            let end = item.end.as_ref()?;
            let took_us = end.at - item.start.at;
            let delay = (took_us >= SLOW_US).then(|| format!(" (takes {})", length(took_us)));
            (
                "message".into(),
                end.text.replacen(" → ", " to ", 1).replacen(
                    "  ",
                    &format!("{}: ", delay.unwrap_or_default()),
                    1,
                ),
            )
        }
        (_, Source::File) => ("file".into(), short_names(&text)),
        (_, Source::Disk) => ("disk".into(), short_names(&text)),
        (_, Source::Log) => plain("log"),
        (_, Source::Silence | Source::Finding) => plain(&item.label),
        (_, Source::Stall | Source::ListedStall) => plain("stall"),
        (_, Source::Command | Source::CommandResult) => plain("command"),
        (Kind::Phase, _) => plain("phase"),
        _ => plain("note"),
    })
}

fn short_names(text: &str) -> String {
    Vec::from_iter(text.split(' ').map(|word| without_middle(word, MAX_NAME_CHARS))).join(" ")
}

/// Cuts a text to `max_chars` characters, and keeps both of its ends.
pub(super) fn without_middle(text: &str, max_chars: usize) -> String {
    let length = text.chars().count();
    if length <= max_chars {
        return text.into();
    }

    let kept = (max_chars - 1) / 2;
    text.chars().take(kept).chain(['…']).chain(text.chars().skip(length - kept)).collect()
}

/// Lowers the weights of the entries that resemble heavier ones, and sorts all by weight. Of equals, the latest comes first.
fn diversify(entries: &mut [Entry<'_>]) {
    sort::by_key(entries, |entry| Reverse((entry.weight, entry.item.start.order)));

    let mut repetitions = BTreeMap::new();
    let mut crowds = BTreeMap::new();
    for entry in entries.iter_mut().filter(|entry| entry.weight < ESSENTIAL) {
        let repeated = repetitions.entry(shape(entry.item)).or_insert(0);
        let crowd =
            crowds.entry((entry.epoch, entry.item.actor(), entry.label.clone())).or_insert(0);
        entry.weight -= *repeated * REPETITION_COST + *crowd * CROWDING_COST;

        *crowd += i32::from(*repeated == 0);
        *repeated += 1;
    }

    sort::by_key(entries, |entry| Reverse(entry.weight));
}

#[cfg(test)]
mod tests {
    use super::action_on_same_file;

    #[test]
    fn pronoun_stands_only_for_a_file() {
        assert_eq!(action_on_same_file("creates a", "fsyncs a"), Some("fsyncs"));
        assert_eq!(action_on_same_file("creates a", "fsyncs b"), None);
        for label in
            ["writes 9 bytes to a in 3 writes", "removes a, which fails: directory not empty"]
        {
            assert_eq!(action_on_same_file(label, label), None);
        }
    }
}
