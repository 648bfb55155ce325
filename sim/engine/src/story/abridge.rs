//! The lines of a story, and the ways to make them fewer: merging, folding of cycles, and omission.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    util::text::{count, ms},
    world::FILE,
};

/// The label of a message whose fate the scenario's schedule decides.
pub const NECESSARY: &str = "network";
pub const JOURNAL: &str = "journal";
pub const NOTE: &str = "note";
pub const STATUS: &str = "status";
pub const PHASE: &str = "phase";
pub const FAULT: &str = "fault";
/// The labels of the start of a task, and of its end.
pub const COMMAND: &str = "command";
pub const COMMAND_RESULT: &str = "result";
const REPEAT: &str = "repeat";
/// The labels of the lines that report what the test itself did to the cluster. Abridging keeps them.
pub const DIRECTIVES: [&str; 2] = ["admin", "script"];

/// A line of a story.
pub struct Line {
    /// The time, in microseconds since the run began.
    pub at_us: u64,
    /// Whether the line shows the violation.
    pub is_marked: bool,
    /// Whether the line is a client's request that shrinking has kept.
    pub is_necessary: bool,
    /// Whether the line reports an administrative step, or a step of the test's script.
    pub is_directive: bool,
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
    /// The numbers of other earlier lines omitted, by label.
    pub omitted_lines: BTreeMap<String, usize>,
}

impl Line {
    pub fn new(at_us: u64, label: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            at_us,
            is_marked: false,
            is_necessary: false,
            is_directive: false,
            label: label.into(),
            text: text.into(),
        }
    }

    /// Returns the label without its number.
    fn category(&self) -> &str {
        self.label.split(' ').next().unwrap_or_default()
    }

    /// Returns the text without the numbers that change from one cycle to the next. Those of nodes stay.
    fn shape(&self) -> String {
        let words = self.text.split(|ch: char| !ch.is_alphanumeric());
        words.filter(|word| word.starts_with(char::is_alphabetic)).take(SHAPE_WORDS).collect()
    }

    /// Returns how much the line adds to a story that is too long. The lowest are omitted first.
    fn importance(&self) -> u8 {
        match self.category() {
            _ if self.is_necessary || self.is_directive => 6,
            PHASE | REPEAT => 7,
            FAULT => 5,
            NECESSARY => 4,
            "op" | "step" => 3,
            "" => 1,
            JOURNAL | FILE => 0,
            _ => 2,
        }
    }
}

/// The number of leading words by which lines are compared.
const SHAPE_WORDS: usize = 5;

/// The lines that folding has removed from one phase.
struct Repeats {
    lines: usize,
    first_us: u64,
    last_us: u64,
}

impl Repeats {
    /// Returns the line that stands for them, after those that are `kept`.
    fn summary(&self, kept: &[Line]) -> Line {
        let at_us = kept.last().map_or(0, |line| line.at_us);
        let text = format!(
            "{} like those above, from {} to {}",
            count(self.lines, "more line"),
            ms(self.first_us),
            ms(self.last_us)
        );
        Line::new(at_us, REPEAT, text)
    }
}

/// Folds cycles. Within a phase, and between faults, only the first line of each shape stays.
pub fn folded(lines: Vec<Line>) -> Vec<Line> {
    let mut kept = Vec::<Line>::new();
    let mut seen = BTreeSet::new();
    let mut repeats: Option<Repeats> = None;

    for line in lines {
        if line.label == PHASE {
            kept.extend(repeats.take().map(|repeats| repeats.summary(&kept)));
        }

        // Such a line changes the situation, so what follows it is not a repetition.
        if line.is_necessary || line.is_directive || [PHASE, FAULT].contains(&line.category()) {
            seen.clear();
        }

        if seen.insert(line.shape()) || line.label == NECESSARY {
            kept.push(line);
        } else if let Some(repeats) = &mut repeats {
            repeats.lines += 1;
            repeats.last_us = line.at_us;
        } else {
            repeats = Some(Repeats { lines: 1, first_us: line.at_us, last_us: line.at_us });
        }
    }

    kept.extend(repeats.map(|repeats| repeats.summary(&kept)));
    kept
}

impl Lines {
    /// Omits the earliest of the least important lines. Returns false if only necessary requests, directives and
    /// phases remain.
    pub fn omit_one(&mut self) -> bool {
        let least = self.lines.iter().enumerate().min_by_key(|(_, line)| line.importance());
        let Some((index, _)) = least.filter(|(_, line)| line.importance() < 6) else {
            return false;
        };

        match self.lines.remove(index).category() {
            "" => self.omitted_messages += 1,
            category => *self.omitted_lines.entry(category.into()).or_default() += 1,
        }
        true
    }
}

/// Removes the earliest lines of each label that has more than its `limit`. Returns the numbers removed, by label.
pub fn keep_latest(
    lines: &mut Vec<Line>,
    limit: impl Fn(&str) -> Option<usize>,
) -> BTreeMap<String, usize> {
    let mut seen = BTreeMap::new();
    let mut omitted = BTreeMap::new();

    lines.reverse();
    lines.retain(|line| {
        let Some(limit) = limit(&line.label) else { return true };
        let seen: &mut usize = seen.entry(line.label.clone()).or_default();
        *seen += 1;
        if *seen > limit {
            omitted.insert(line.label.clone(), *seen - limit);
        }
        *seen <= limit
    });
    lines.reverse();
    omitted
}

/// Merges the invocation and the completion of an operation into one line if they are adjacent.
pub fn merged(lines: Vec<Line>) -> Vec<Line> {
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
pub const COMPLETION_PREFIX: &str = "… ";
