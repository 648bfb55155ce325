//! The story of a run of programs: the heaviest entries that fit one screen, in time order.

use sim_engine::{
    check::violation::Violation,
    story::timeline::{
        item::{Item, Kind, Point, Source},
        selector::{Layout, Row, Story},
    },
    util::{
        readable, sort,
        text::{TIED, count, ms, truncated_to, wrapped},
    },
};

use super::{
    causes::NOTABLE,
    entries::{Entry, entries, without_middle},
    evidence::DECISIVE,
};

/// The length of a story, in lines. A failure prints up to six more.
const MAX_LINES: usize = 34;
/// The number of entries that are tried.
const MAX_CANDIDATES: usize = 100;
/// The number of lines that a story keeps of a violation, from its start and from its end.
const FIRST_VERDICT_LINES: usize = 4;
const LAST_VERDICT_LINES: usize = 5;
/// The number of characters that the long lines of a violation share. A check's only line may have the wrong figure anywhere.
const QUOTED_CHARS: usize = 10 * MIN_TEXT_CHARS;
/// The column at which the text of a line starts.
const INDENT: usize = 23;
/// The number of characters that a line may always have. On a narrow screen it wraps.
const MIN_TEXT_CHARS: usize = 96;
/// The space that a line break between two words may waste.
const WRAP_MARGIN: usize = 24;

/// Writes a story in a layout.
pub(super) struct Writer<'a> {
    pub(super) layout: &'a Layout,
}

impl Writer<'_> {
    pub(super) fn story(
        &self,
        header: &str,
        items: &[Item],
        weights: &[i32],
        violation: Option<&Violation>,
    ) -> Story {
        let mut entries = entries(items, weights, !self.layout.is_full);
        let header = wrapped(header, self.layout.width, 2);
        let pass =
            || self.layout.pass.iter().map(|line| wrapped(line, self.layout.width, 4)).collect();
        let verdict = violation.map_or_else(pass, |violation| self.verdict(violation));

        let total = entries.len();
        let faults = entries.iter().filter(|entry| entry.item.kind == Kind::Fault).count();
        let format = |chosen: &[Entry<'_>]| {
            let mut legend = legend(chosen, total, faults);
            legend.extend(violation.map(|_| " replay --gdb debugs it."));
            let legend = wrapped(&legend, self.layout.width, 14);

            let rows = self.rows(chosen);
            let lines = String::from_iter(rows.iter().map(|row| self.format_row(row)));
            Story { text: [&*header, &legend, &lines, &verdict].concat().replace(TIED, " "), rows }
        };
        if self.layout.is_full {
            return format(&entries);
        }

        // The verdict may quote a log itself.
        let quoting = violation.filter(|violation| violation.operations.is_empty());
        let quoted = quoting.map(kept_lines).unwrap_or_default();
        let is_quoted = |item: &Item| {
            let ending = format!(" {}", item.label);
            item.source == Source::Log && quoted.iter().any(|line| line.ends_with(&ending))
        };
        entries.retain(|entry| entry.weight >= NOTABLE && !is_quoted(entry.item));

        // Only the layout shows how many lines an entry adds.
        let mut chosen = Vec::new();
        for entry in entries.into_iter().take(MAX_CANDIDATES) {
            chosen.push(entry);
            if format(&chosen).text.lines().count() > MAX_LINES {
                chosen.pop();
            }
        }
        format(&chosen)
    }

    fn rows(&self, entries: &[Entry<'_>]) -> Vec<Row> {
        let mut points: Vec<(&Point, &Entry<'_>)> = Vec::new();
        for entry in entries {
            points.push((&entry.item.start, entry));
            points.extend(entry.completion().map(|end| (end, entry)));
        }
        sort::by_key(&mut points, |(point, _)| point.order);

        let mut rows = Vec::new();
        for points in points.chunk_by(|(_, one), (_, next)| std::ptr::eq(*one, *next)) {
            let (point, entry) = points[0];
            let result = &entry.item.detail;
            let line = match points.len() {
                2 => format!("{} → {result}", entry.text),
                _ if point.order == entry.item.start.order => entry.text.clone(),
                _ => format!("→ {result}"),
            };

            let text = format!("{:<8} {}", entry.label, self.cut(line, entry));
            rows.push(Row { at_us: point.at, text, is_marked: entry.is_marked() });
        }
        rows
    }

    fn format_row(&self, row: &Row) -> String {
        let mark = if row.is_marked { ">" } else { " " };
        let text = row.text.replace('\n', &format!("\n{:INDENT$}", ""));
        let text = format!("{mark}{:>11}  {text}", ms(row.at_us));
        text.lines().map(|line| wrapped(line, self.layout.width, INDENT)).collect()
    }

    fn cut(&self, text: String, Entry { item, weight, .. }: &Entry<'_>) -> String {
        let line = self.layout.width.saturating_sub(INDENT + 1).max(MIN_TEXT_CHARS);
        match (item.kind, item.source) {
            _ if self.layout.is_full => text,
            (_, Source::Disk) => truncated_to(text, 2 * line - WRAP_MARGIN),
            (Kind::Operation | Kind::Fault, _) | (_, Source::File) => {
                without_middle(&text, 2 * line - WRAP_MARGIN)
            }
            (_, Source::Finding) => short_ids(&text),
            (Kind::Message, _) if *weight >= DECISIVE => {
                without_middle(&short_ids(&text), 3 * line - 2 * WRAP_MARGIN)
            }
            (Kind::Message, _) => without_middle(&short_ids(&text), line),
            _ => {
                let parts = text.lines().map(|part| truncated_to(short_ids(part), line));
                Vec::from_iter(parts).join("\n")
            }
        }
    }

    fn verdict(&self, violation: &Violation) -> String {
        let mut lines =
            if self.layout.is_full { all_lines(violation) } else { kept_lines(violation) };
        if !self.layout.is_full {
            let max_chars = max_line_chars(&lines);
            for line in &mut lines {
                *line = without_middle(line, max_chars);
            }
        }

        lines.extend(
            (!violation.also.is_empty())
                .then(|| format!("also failed: {}", violation.also.join(", "))),
        );
        lines.iter().map(|line| wrapped(line, self.layout.width, 2)).collect()
    }
}

fn all_lines(violation: &Violation) -> Vec<String> {
    let what = format!("FAILED {}: {}", violation.property, violation.what);
    what.lines().map(String::from).collect()
}

/// Returns the lines that a story keeps of a violation, without their timestamps.
fn kept_lines(violation: &Violation) -> Vec<String> {
    let mut lines = all_lines(violation);
    if lines.len() > FIRST_VERDICT_LINES + LAST_VERDICT_LINES + 1 {
        lines.splice(FIRST_VERDICT_LINES..lines.len() - LAST_VERDICT_LINES, ["  …".into()]);
    }

    // The indented lines are those of a log.
    for line in &mut lines {
        if let Some(logged) = line.strip_prefix("  ") {
            *line = format!("  {}", readable::log_line(logged));
        }
    }
    lines
}

/// Returns the length to which the lines of a violation are cut.
fn max_line_chars(lines: &[String]) -> usize {
    const MIN_CHARS: usize = 2 * MIN_TEXT_CHARS;
    let long = lines.iter().filter(|line| line.chars().count() > MIN_CHARS).count();
    (QUOTED_CHARS / long.max(1)).max(MIN_CHARS)
}

/// Cuts hashes and other long ids to their starts.
fn short_ids(text: &str) -> String {
    const MIN_ID_CHARS: usize = 32;
    const SHOWN_CHARS: usize = 8;

    let is_separator = |it: char| !it.is_ascii_hexdigit() && it != '-';
    let shorten = |part: &str| match part.trim_end_matches(is_separator).len() {
        length @ MIN_ID_CHARS.. => format!("{}…{}", &part[..SHOWN_CHARS], &part[length..]),
        _ => part.into(),
    };
    text.split_inclusive(is_separator).map(shorten).collect()
}

/// Returns the head of the columns, which explains the marks and what is left out of `total` entries.
fn legend(chosen: &[Entry<'_>], total: usize, faults: usize) -> String {
    let mut text = format!("{:>12} ", "ms");
    if chosen.iter().any(Entry::is_marked) {
        text += " > shows the violation.";
    }

    if chosen.len() < total {
        text += &format!(" replay --verbose has {}", count(total - chosen.len(), "more line"));
        let omitted = faults - chosen.iter().filter(|entry| entry.item.kind == Kind::Fault).count();
        text.extend((omitted > 0).then(|| format!(", with {}", count(omitted, "fault"))));
        text.push('.');
    }
    text
}
