//! The report of a sweep, as a table or as JSON.

use comfy_table::{Table, presets::UTF8_BORDERS_ONLY};
use serde_json::{Value, json};

use super::sweep::SweepResult;
use crate::{
    input::scenario::StoryStyle,
    record::tally::{SITE, Tally, Topic},
    util::text,
};

/// The names of the rows.
const ROW_NAMES: [&str; 11] = [
    "seeds",
    "operations",
    "faults",
    "messages",
    "rare paths",
    "events",
    "after healing",
    "simulated time",
    "speed",
    "not covered",
    "new coverage",
];

/// The columns that borders and padding take.
const FRAME: usize = 7;

/// Formats every counter of a sweep as a table of at most `width` columns. Rows wrap between names.
pub fn table(swept: &SweepResult, missing: &[String], width: usize) -> String {
    table_in_style(swept, missing, width, StoryStyle::Events)
}

/// Like [`table`], with the faults named as the stories of this style name them.
pub fn table_in_style(
    swept: &SweepResult,
    missing: &[String],
    width: usize,
    style: StoryStyle,
) -> String {
    let names = ROW_NAMES.iter().map(|name| name.len()).max().unwrap_or(0);
    let text_width = width.saturating_sub(names + FRAME);
    let counters = |topic| counters(&swept.tally, topic, text_width, style);
    let wrapped = |line: &str| text::wrapped(line, text_width, 2).trim_end().to_string();

    // One text for each of `ROW_NAMES`, in that order.
    let mut texts = vec![
        format!("{} run, {} failed", swept.seeds, swept.failed.len()),
        counters(Topic::Operation),
        counters(Topic::Fault),
        counters(Topic::Message),
        counters(Topic::Note),
        counters(Topic::Event),
    ];
    texts.push(match swept.slowest {
        Some((seed, micros)) => {
            let took_s = micros as f64 / 1e6;
            wrapped(&format!("settled within {took_s:.1} s (seed {seed})"))
        }
        None => "-".into(),
    });
    texts.push(format!("{:.0} s", simulated_s(swept)));

    // The full-server simulation does not count messages.
    let messages = match swept.tally.count(Topic::Message, "delivered") {
        0 => String::new(),
        count => format!(" and {:.0} messages", count as f64 / cpu_s(swept)),
    };
    let speed = format!(
        "{:.0} simulated seconds{messages} per CPU second ({:.1} s of CPU, {:.1} s elapsed)",
        simulated_s(swept) / cpu_s(swept),
        cpu_s(swept),
        swept.wall.as_secs_f64(),
    );
    texts.push(wrapped(&speed));

    texts.push(if missing.is_empty() { "-".into() } else { text::listed(missing, text_width) });
    texts.push(wrapped(&new_coverage(swept)));

    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);
    for (name, text) in ROW_NAMES.iter().zip(texts).filter(|(_, text)| text != EMPTY_ROW) {
        table.add_row([name.to_string(), text]);
    }
    table.to_string()
}

/// The text of a topic without counts. Its row is omitted.
const EMPTY_ROW: &str = "0";

/// Estimates the chance that one more seed adds coverage.
fn new_coverage(swept: &SweepResult) -> String {
    let (runs, alone) = swept.novelty.alone();
    let share = 100.0 * alone as f64 / runs.max(1) as f64;
    let pairs = swept.novelty.pairs();
    format!(
        "{share:.1} % chance that the next seed shows a new pair of these events ({pairs} pairs so far; {alone} \
         seeds have a unique one)"
    )
}

fn simulated_s(swept: &SweepResult) -> f64 {
    swept.simulated_us as f64 / 1e6
}

fn cpu_s(swept: &SweepResult) -> f64 {
    swept.cpu.as_secs_f64().max(1e-9)
}

/// Formats a topic's total, followed by each of its counters.
fn counters(tally: &Tally, topic: Topic, text_width: usize, style: StoryStyle) -> String {
    let counts =
        if topic == Topic::Fault { tally.titled_faults(style) } else { tally.of(topic).collect() };
    let each: Vec<String> = counts.iter().map(|(name, n)| format!("{name} {n}")).collect();
    if each.is_empty() {
        EMPTY_ROW.into()
    } else {
        let total = if topic == Topic::Fault { tally.faults() } else { tally.total(topic) };
        format!("{total}\n{}", text::listed(&each, text_width))
    }
}

/// Formats a sweep as JSON.
pub fn json(swept: &SweepResult, missing: &[String], verdict: &str) -> Value {
    let topic = |topic| -> Value {
        swept.tally.of(topic).map(|(name, count)| (name.to_string(), json!(count))).collect()
    };
    let failed: Vec<Value> = swept
        .failed
        .iter()
        .map(|failed| {
            json!({
                "seed": failed.seed,
                "property": failed.violation.property,
                "also": failed.violation.also,
                "what": failed.violation.what,
                "key": failed.violation.key,
            })
        })
        .collect();
    let (_, seeds_with_own_pair) = swept.novelty.alone();

    json!({
        "verdict": verdict,
        "seeds": swept.seeds,
        "failed": failed,
        "operations": topic(Topic::Operation),
        "faults": topic(Topic::Fault),
        "messages": topic(Topic::Message),
        "branches": topic(Topic::Note),
        "events": topic(Topic::Event),
        "checks": swept.tally.checks().filter(|(name, _)| !name.starts_with(SITE)).collect::<Value>(),
        "never_happened": missing,
        "pairs": swept.novelty.pairs(),
        "seeds_with_a_pair_of_their_own": seeds_with_own_pair,
        "simulated_seconds": simulated_s(swept),
        "log_hash": format!("{:016x}", swept.hash),
        "slowest_convergence": swept.slowest.map(|(seed, micros)| {
            json!({ "seed": seed, "seconds": micros as f64 / 1e6 })
        }),
        "cpu_seconds": swept.cpu.as_secs_f64(),
        "wall_seconds": swept.wall.as_secs_f64(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn table_fits_the_terminal_and_wraps_between_names() {
        let names: Vec<String> =
            (0..35).map(|n| format!("event {n}, {}", "more ".repeat(n % 5).trim())).collect();
        let mut swept =
            SweepResult { seeds: 10, wall: Duration::from_secs(1), ..SweepResult::default() };
        for name in &names {
            swept.tally.add_many(Topic::Event, name.clone(), 12_345);
        }
        swept.slowest = Some((7, 1_500_000));

        for width in [60, 80, 120] {
            let table = table(&swept, &names, width);
            let widest = table.lines().map(|line| line.chars().count()).max();
            assert!(widest.is_some_and(|widest| widest <= width), "{width}: {widest:?}\n{table}");

            // A name that is longer than a line wraps between its words.
            let longest = width - 14 - FRAME;
            let counted = " 12345,".len();
            let fits = |name: &&String| name.len() + counted <= longest;
            let short: Vec<&String> = names.iter().filter(fits).collect();
            assert!(short.len() > names.len() / 2);
            for name in short {
                assert!(table.contains(&format!("{name} 12345")), "{name} is cut:\n{table}");
            }
        }
    }
}
