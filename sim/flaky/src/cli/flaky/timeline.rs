//! Draws the threads of a failure, as the other reports do: time runs downward, a thread has a lane, and a period has a row.
//!
//! Rows are not to scale, because a stall can be a million times as long as the turns that matter. Each states its time instead.

use std::{cmp::Reverse, collections::BTreeSet};

use harness::{
    low_level::text::{count, ms},
    reporting::markup::escaped,
};

use super::phrases;
use crate::Period;

/// Up to this many periods, all are drawn. The limits below keep a selection within that.
const MAX_PERIODS: usize = 48;

/// The last periods, which lead to the failure.
const LAST_PERIODS: usize = 8;

/// The longest stalls, around whose start and end periods are drawn. A shrunk failure rarely has more.
const MAX_STALLS: usize = 4;

/// The periods on each side of such a start or end.
const CONTEXT: usize = 2;

/// Further threads share one more lane.
const MAX_LANES: usize = 7;

/// A shorter pause is the cost of calls, and not a wait for a timer.
const MIN_PAUSE_NS: u64 = 1_000_000;

/// The grid counts from 1. Its first row names the threads, and its first column has the times.
const FIRST_TRACK: usize = 2;

enum Row<'a> {
    Period(&'a Period),
    /// No thread runs for this many nanoseconds.
    Pause(u64),
    /// This many periods are left out.
    Omission(usize),
}

pub(super) fn html(timeline: &[Period]) -> String {
    if timeline.is_empty() {
        return String::new();
    }

    let mut periods = Vec::from_iter(timeline);
    periods.sort_by_key(|period| period.start_ns);
    let selected = select(&periods);
    let rows = rows(&periods, &selected);
    let lanes = Lanes::of(&Vec::from_iter(selected.iter().map(|index| periods[*index])));

    let mut cells = String::from("<b>since its start</b>");
    for (lane, name) in lanes.names().iter().enumerate() {
        let column = FIRST_TRACK + lane;
        cells += &format!("<b style=\"grid-area:1/{column}\">{}</b>", escaped(name));
    }
    for index in 0..rows.len() {
        cells += &draw_row(&rows, index, &lanes);
    }

    format!(
        "<figure><figcaption>The threads during the test. Time runs downward, and is not to scale. \
         In an empty place, a thread waits.</figcaption><div class=\"lanes\">{cells}</div></figure>"
    )
}

/// Returns the indices of the periods to draw.
fn select(periods: &[&Period]) -> BTreeSet<usize> {
    let total = periods.len();
    if total <= MAX_PERIODS {
        return (0..total).collect();
    }

    let mut stalls = Vec::from_iter((0..total).filter(|index| periods[*index].is_stall));
    stalls.sort_by_key(|index| Reverse(length(periods[*index])));

    let mut selected = BTreeSet::from_iter(total - LAST_PERIODS..total);
    for stall in stalls.into_iter().take(MAX_STALLS) {
        let resumption = periods.partition_point(|period| period.start_ns < periods[stall].end_ns);
        for center in [stall, resumption] {
            selected.extend(center.saturating_sub(CONTEXT)..total.min(center + CONTEXT + 1));
        }
    }

    // Any rows that are left go to the end.
    for index in (0..total).rev() {
        if selected.len() >= MAX_PERIODS {
            break;
        }
        selected.insert(index);
    }
    selected
}

fn length(period: &Period) -> u64 {
    period.end_ns.saturating_sub(period.start_ns)
}

fn rows<'a>(periods: &[&'a Period], selected: &BTreeSet<usize>) -> Vec<Row<'a>> {
    let mut rows = Vec::new();
    let mut omitted = 0;
    let mut busy_until = periods[0].start_ns;

    for (index, period) in periods.iter().enumerate() {
        let pause = period.start_ns.saturating_sub(busy_until);
        busy_until = busy_until.max(if period.is_stall { period.start_ns } else { period.end_ns });
        if !selected.contains(&index) {
            omitted += 1;
            continue;
        }

        if omitted > 0 {
            rows.push(Row::Omission(std::mem::take(&mut omitted)));
        }
        if pause >= MIN_PAUSE_NS {
            rows.push(Row::Pause(pause));
        }
        rows.push(Row::Period(period));
    }
    rows
}

fn draw_row(rows: &[Row], index: usize, lanes: &Lanes) -> String {
    let row = FIRST_TRACK + index;
    let note = |text: String| format!("<i style=\"grid-area:{row}/1\">{text}</i>");
    let period = match rows[index] {
        Row::Period(period) => period,
        Row::Pause(time) => return note(format!("{} idle", phrases::duration(time))),
        Row::Omission(periods) => return note(format!("⋮ {}", count(periods, "more turn"))),
    };

    // A stall reaches down beside all that happens meanwhile.
    let lane = lanes.index_of(period);
    let is_meanwhile = |later: &&Row| match later {
        Row::Period(later) => later.start_ns < period.end_ns && lanes.index_of(later) != lane,
        Row::Pause(_) | Row::Omission(_) => period.is_stall,
    };
    let span = 1 + rows[index + 1..].iter().take_while(is_meanwhile).count();

    let (class, verb) = if period.is_stall { ("stall", "stalls") } else { ("turn", "runs") };
    format!(
        "<time style=\"grid-area:{row}/1\">{} ms</time><div class=\"{class}\" style=\"grid-area:{row}/{}/span {span}\">{verb} {}</div>",
        ms(period.start_ns / 1_000),
        FIRST_TRACK + lane,
        phrases::duration(length(period)),
    )
}

struct Lanes<'a> {
    /// The threads that have a lane of their own, in the order of their first periods.
    threads: Vec<&'a str>,
    has_others: bool,
}

impl<'a> Lanes<'a> {
    /// Prefers the threads that stall, and then those that run last.
    fn of(periods: &[&'a Period]) -> Self {
        let stalls = periods.iter().filter(|period| period.is_stall);
        let mut threads = Vec::new();
        for period in stalls.chain(periods.iter().rev()) {
            if !threads.contains(&period.thread.as_str()) {
                threads.push(period.thread.as_str());
            }
        }

        let has_others = threads.len() > MAX_LANES;
        threads.truncate(MAX_LANES);
        threads.sort_by_key(|thread| periods.iter().position(|period| period.thread == *thread));
        Self { threads, has_others }
    }

    fn index_of(&self, period: &Period) -> usize {
        let own = self.threads.iter().position(|thread| *thread == period.thread);
        own.unwrap_or(self.threads.len())
    }

    fn names(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.threads.iter().map(|thread| phrases::line(thread)));
        names.extend(self.has_others.then(|| "other threads".into()));
        names
    }
}
