//! The parts by which the summary of a test with images, such as a compose file, fits on a screen.

use std::collections::BTreeMap;

use harness::{
    guest::TaskKind,
    policy::{
        Screen,
        plans::Checks,
        reports::{
            Gap, GapKind, first_names,
            outcomes::{self, Attempts},
        },
    },
};
use sim_engine::{
    record::tally::Tally,
    util::{
        sort,
        text::{self, count},
    },
};

/// The gaps get at most this many entries and lines, which leaves the rest of a terminal to the counters.
const MAX_GAPS: usize = 6;
const MAX_GAP_LINES: usize = 10;

/// The lines of one entry. A longer one is a list of services, whose start shows what it is about.
const MAX_LINES_PER_ENTRY: usize = 3;

/// The unfinished services that precede all other gaps. Any of them may be a failing test.
const LEADING_UNFINISHED: usize = 3;

/// The number of checks, and that of operations, up to which each gets its own line.
const MAX_SEPARATE_LINES: usize = 3;

#[derive(Debug)]
pub(super) struct StackScreen {
    /// The kind and the name of each task, by its label. All other labels are those of operations.
    tasks: BTreeMap<String, (TaskKind, String)>,
}

impl StackScreen {
    pub(super) fn new(checks: &Checks) -> Self {
        let tasks = checks.tasks().map(|task| (task.label(), (task.kind, task.name.clone())));
        Self { tasks: tasks.collect() }
    }
}

impl Screen for StackScreen {
    fn attempt_lines(&self, tally: &Tally) -> Vec<String> {
        let mut operations = Vec::new();
        let mut checks = Vec::new();
        let mut check_names = Vec::new();
        let mut commands = Vec::new();
        for attempts in outcomes::attempts(tally) {
            match self.tasks.get(attempts.label) {
                None => operations.push(attempts),
                Some((TaskKind::Check { .. }, name)) => {
                    checks.push(attempts);
                    check_names.push(name.as_str());
                }
                Some(_) => commands.push(attempts.line()),
            }
        }

        let mut lines = Vec::new();
        if checks.len() > MAX_SEPARATE_LINES {
            // A check counts only when it holds.
            lines.push(format!(
                "{} held: {}",
                count(checks.len(), "check"),
                first_names(&check_names)
            ));
        } else {
            lines.extend(checks.iter().map(Attempts::line));
        }

        if operations.len() > MAX_SEPARATE_LINES {
            let total: u64 = operations.iter().map(|attempts| attempts.total).sum();
            let successes: u64 = operations.iter().map(|attempts| attempts.successes).sum();
            lines
                .push(format!("{} operations: {successes} of {total} succeeded", operations.len()));
        } else {
            lines.extend(operations.iter().map(Attempts::line));
        }
        lines.extend(commands);
        lines
    }

    /// Returns the lines of the gaps that concern this test, and one that counts the others.
    fn gap_lines(&self, gaps: &[Gap], width: usize) -> Vec<String> {
        let mut chosen = Vec::new();
        let mut line_count = 0;
        for gap in candidates(gaps) {
            let lines = entry_lines(&gap.text, width);
            if chosen.len() < MAX_GAPS && line_count + lines.len() <= MAX_GAP_LINES {
                line_count += lines.len();
                chosen.push((gap.kind, lines));
            }
        }
        sort::by_key(&mut chosen, |(kind, _)| *kind);

        let omitted = gaps.len() - chosen.len();
        let mut lines = Vec::from_iter(chosen.into_iter().flat_map(|(_, lines)| lines));
        if omitted > 0 {
            lines.push(format!("  {omitted} more, which --verbose and the sweep's page list"));
        }
        lines
    }
}

/// Orders the gaps that may be shown. The kinds alternate, so that many of one cannot hide the first of another.
fn candidates(gaps: &[Gap]) -> Vec<&Gap> {
    let mut counts = BTreeMap::<GapKind, usize>::new();
    let mut turns = Vec::new();
    for gap in gaps.iter().filter(|gap| gap.kind != GapKind::General) {
        let earlier = counts.entry(gap.kind).or_default();
        let per_turn = if gap.kind == GapKind::Unfinished { LEADING_UNFINISHED } else { 1 };
        turns.push((*earlier / per_turn, gap));
        *earlier += 1;
    }

    sort::by_key(&mut turns, |(turn, gap)| (*turn, gap.kind));
    turns.into_iter().map(|(_, gap)| gap).collect()
}

fn entry_lines(entry: &str, width: usize) -> Vec<String> {
    let wrapped = text::wrapped(&format!("  {entry}"), width, 4);
    let mut lines = Vec::from_iter(wrapped.lines().map(String::from));
    if lines.len() > MAX_LINES_PER_ENTRY {
        lines.truncate(MAX_LINES_PER_ENTRY);
        let last = &mut lines[MAX_LINES_PER_ENTRY - 1];
        last.truncate(last.rfind(' ').unwrap_or(0));
        last.push_str(" …");
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap_lines(gaps: &[Vec<Gap>]) -> Vec<String> {
        StackScreen { tasks: BTreeMap::new() }.gap_lines(&gaps.concat(), 80)
    }

    #[test]
    fn kinds_of_gaps_take_turns() {
        let lines = gap_lines(&[
            GapKind::General.gaps(["general"]),
            GapKind::Description.gaps(["a", "b", "c", "d", "e", "f"]),
            GapKind::Report.gaps(["report"]),
            GapKind::Unfinished.gaps(["one", "two"]),
        ]);
        assert_eq!(lines[..6], ["  one", "  two", "  a", "  b", "  c", "  report"]);
        assert!(lines[6].starts_with("  4 more, "), "{lines:?}");
    }

    #[test]
    fn long_gaps_stay_within_their_lines() {
        let lines = gap_lines(&[GapKind::Report.gaps(vec!["service, ".repeat(100); 100])]);
        assert_eq!(lines.len(), 3 * MAX_LINES_PER_ENTRY + 1);
        assert!(lines[2].ends_with(" …"), "{lines:?}");
        assert!(lines[9].starts_with("  97 more, "), "{lines:?}");
    }
}
