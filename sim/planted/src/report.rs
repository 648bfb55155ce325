//! Reports on planted bugs: the terminal table, the Markdown page and JSON.

use comfy_table::{ContentArrangement, Table, presets::UTF8_BORDERS_ONLY};
use harness::text::count;
use serde_json::{Value, json};

use super::engine::{Engine, Found, MOST_SEEDS, Replay, Shrunk};

/// The maximum median number of seeds that the simulation may need per bug. More means that it has lost sensitivity.
const MOST_MEDIAN_SEEDS: u64 = 20;

/// The minimum terminal width for the "seen in" column.
const WIDE: usize = 120;

/// The result for one bug.
pub struct Fate {
    /// The bug's id.
    pub id: String,
    /// What the bug does.
    pub title: String,
    /// Where the bug was seen.
    pub source: String,
    /// The engines' results.
    pub came: Came,
    /// The properties, model invariants and tests that the bug may break.
    pub may_fail: Vec<String>,
    /// Why the model's counterexample cannot be replayed, if the patch declares that.
    pub no_replay: Option<String>,
}

/// The outcome of testing a bug.
pub enum Came {
    /// The finding of each required engine, or `None` if it found nothing.
    Of(Vec<(Engine, Option<Found>)>),
    /// The design rules the bug out, for this reason.
    NoRoom(String),
}

impl Fate {
    /// Returns whether every required engine found the bug, and the model's counterexample replays unless the patch
    /// declares that it cannot.
    pub fn is_found(&self) -> bool {
        match &self.came {
            Came::Of(all) => {
                let is_known = self.no_replay.is_some();
                let counts =
                    |found: &Found| self.counts(found) && found.replays(&self.may_fail, is_known);
                all.iter().all(|(_, found)| found.as_ref().is_some_and(counts))
            }
            Came::NoRoom(_) => true,
        }
    }

    /// Returns whether the failure is one that the bug is expected to cause.
    fn counts(&self, found: &Found) -> bool {
        found.is_among(&self.may_fail)
    }

    /// Returns an engine's finding: `None` if the engine did not run, and `Some(None)` if it found nothing or something
    /// else.
    fn of(&self, wanted: Engine) -> Option<Option<&Found>> {
        match &self.came {
            Came::Of(all) => {
                let asked = all.iter().find(|(engine, _)| *engine == wanted);
                asked.map(|(_, found)| found.as_ref().filter(|found| self.counts(found)))
            }
            Came::NoRoom(_) => None,
        }
    }
}

/// Returns the median number of seeds needed.
fn median(fates: &[Fate]) -> Option<u64> {
    median_of(fates, |found| found.seeds)
}

/// Returns the median of a metric over the bugs that the simulation found.
fn median_of(fates: &[Fate], number: impl Fn(&Found) -> Option<u64>) -> Option<u64> {
    let found = fates.iter().filter_map(|fate| fate.of(Engine::Simulation)?);
    let mut all: Vec<u64> = found.filter_map(number).collect();
    all.sort_unstable();
    // For an even count, use the midpoint of the two middle values.
    let (low, high) = (all.get(all.len().checked_sub(1)? / 2)?, all.get(all.len() / 2)?);
    Some(low.midpoint(*high))
}

/// Returns whether every bug was found and, in a full run, within the median seed budget; and a sentence that states
/// it.
pub fn verdict(fates: &[Fate], are_all: bool) -> (bool, String) {
    let lost: Vec<&str> =
        fates.iter().filter(|fate| !fate.is_found()).map(|fate| fate.id.as_str()).collect();
    match median(fates) {
        _ if !lost.is_empty() => (false, format!("not found: {}", lost.join(", "))),
        Some(median) if are_all && median > MOST_MEDIAN_SEEDS => (
            false,
            format!(
                "all were found, but the simulation needed a median of {median} seeds; \
                 the limit is {MOST_MEDIAN_SEEDS}"
            ),
        ),
        _ => (true, "all were found".into()),
    }
}

/// Formats the progress line for one bug.
pub fn line(fate: &Fate) -> String {
    let came = match &fate.came {
        Came::NoRoom(_) => "impossible by design".to_string(),
        Came::Of(all) => {
            let each = all.iter().map(|(engine, found)| match found {
                Some(found) => {
                    format!("{}: {} after {}", engine.name(), what(fate, found), found.effort)
                }
                None => format!("{}: NOT FOUND", engine.name()),
            });
            each.collect::<Vec<_>>().join("; ")
        }
    };
    format!("{}: {came}", fate.id)
}

/// Describes a failure, and flags it if the bug is not expected to cause it.
fn what(fate: &Fate, found: &Found) -> String {
    let what = found.what();
    match fate.counts(found) {
        true => what,
        false => format!("NOT FOUND: {what} is not among {}", fate.may_fail.join(", ")),
    }
}

/// Formats the terminal table: a row per bug and engine, then a summary per engine.
pub fn table(fates: &[Fate], are_all: bool, width: usize) -> String {
    let is_wide = width >= WIDE;
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table.set_width(u16::try_from(width).unwrap_or(u16::MAX));
    let cells = |mut all: Vec<String>| {
        if !is_wide {
            all.remove(2);
        }
        all
    };
    let header = ["bug", "what it does", "seen in", "engine", "what failed", "after", "s"];
    table.set_header(cells(header.map(str::to_string).into()));
    for fate in fates {
        let mut row = |engine: &str, what: String, effort: String, seconds: String| {
            let (id, title, source) = (fate.id.clone(), fate.title.clone(), fate.source.clone());
            table.add_row(cells(vec![id, title, source, engine.into(), what, effort, seconds]));
        };
        match &fate.came {
            Came::NoRoom(why) => {
                row("-", format!("impossible by design: {why}"), "-".into(), "-".into())
            }
            Came::Of(all) => {
                for (engine, found) in all {
                    let Some(found) = found else {
                        row(engine.name(), "NOT FOUND".into(), "-".into(), "-".into());
                        continue;
                    };
                    let what = what(fate, found) + &more(found, fate.no_replay.as_deref());
                    row(engine.name(), what, found.effort.clone(), format!("{:.1}", found.seconds));
                }
            }
        }
    }
    let mut text = table.to_string();
    for engine in Engine::EVERY {
        text.push_str(&engine_line(fates, engine).unwrap_or_default());
    }
    text + "\nverdict: " + &verdict(fates, are_all).1
}

/// Describes the shrunk scenario, or the replay of the model's counterexample.
fn more(found: &Found, known: Option<&str>) -> String {
    let shrunk = found.shrunk.as_ref().map(|shrunk| format!("; shrunk to {}", size(shrunk)));
    shrunk.unwrap_or_default() + &replay(found, known)
}

fn size(shrunk: &Shrunk) -> String {
    sizes(shrunk.operations, shrunk.faults)
}

fn sizes(operations: u64, faults: u64) -> String {
    format!("{}, {}", count(operations, "operation"), count(faults, "fault"))
}

fn replay(found: &Found, known: Option<&str>) -> String {
    match (&found.replay, known) {
        (Replay::None, _) => String::new(),
        (Replay::As(property), _) => format!("; replays as {property}"),
        (Replay::Impossible(_), Some(why)) => format!("; no replay: {why}"),
        (Replay::Impossible(why), None) => format!("; NOT REPLAYED: {why}"),
    }
}

fn engine_line(fates: &[Fate], engine: Engine) -> Option<String> {
    let asked: Vec<Option<&Found>> = fates.iter().filter_map(|fate| fate.of(engine)).collect();
    if asked.is_empty() {
        return None;
    }
    let found = asked.iter().flatten().count();
    let mut line = format!("\n{}: {found} of {} found", engine.name(), asked.len());
    if let (Engine::Simulation, Some(median)) = (engine, median(fates)) {
        line += &format!(
            "; median seeds {median} (limit {MOST_MEDIAN_SEEDS}, and {MOST_SEEDS} per bug)"
        );
        let shrunk = |number: fn(&Shrunk) -> u64| {
            median_of(fates, |found| found.shrunk.as_ref().map(number)).unwrap_or(0)
        };
        let (operations, faults) = (shrunk(|s| s.operations), shrunk(|s| s.faults));
        line += &format!("; median shrunk size {}", sizes(operations, faults));
    }
    Some(line)
}

/// Renders `docs/reports/bugs.md`, with a row per bug and engine. Rows of bugs that were not run are copied from
/// `before`, unless the bug no longer exists.
pub fn page(before: &str, fates: &[Fate], known: &[String]) -> String {
    let mut page = String::from(
        "# Planted bugs\n\n\
         Each row is a [planted bug](../testing/effectiveness.md#planted-bugs) and an engine that must find it. `cargo sim bugs`\n\
         generates this page; with `--only` it updates only those rows. *After* is the effort needed: seeds, model states or tests.\n\
         *s* is seconds without the build: CPU time for the simulation, otherwise elapsed time. *Shrunk to* is the size of the first\n\
         failing scenario after shrinking, with membership changes counted as faults.\n\n\
         | bug | what it does | seen in | found by | what failed | after | s | shrunk to |\n\
         | --- | --- | --- | --- | --- | --- | --- | --- |\n",
    );
    let stays = |row: &&str| {
        let id = cells(row)[0];
        known.iter().any(|known| known == id) && fates.iter().all(|fate| fate.id != id)
    };
    let mut rows: Vec<String> =
        before.lines().filter(|line| is_row(line)).filter(stays).map(str::to_string).collect();
    rows.extend(fates.iter().flat_map(rows_of));
    rows.sort_by(|a, b| cells(a)[0].cmp(cells(b)[0]));
    rows.iter().for_each(|row| page += &format!("{row}\n"));
    let lines = Engine::EVERY.iter().filter_map(|engine| summary(&rows, *engine));
    page + &lines.collect::<Vec<_>>().join("")
}

fn rows_of(fate: &Fate) -> Vec<String> {
    let cell = |text: &str| text.replace('|', "\\|");
    let row = |rest: String| {
        let (id, title, source) = (cell(&fate.id), cell(&fate.title), cell(&fate.source));
        format!("| {id} | {title} | {source} | {rest} |")
    };
    let of_engine = |(engine, found): &(Engine, Option<Found>)| {
        let name = engine.name();
        let Some(found) = found else { return row(format!("{name} | NOT FOUND | | | ")) };
        let shrunk = found.shrunk.as_ref().map(size).unwrap_or_default();
        let (what, after) = (cell(&what(fate, found)), &found.effort);
        row(format!("{name} | {what} | {after} | {:.1} | {shrunk}", found.seconds))
    };
    match &fate.came {
        Came::NoRoom(why) => vec![row(format!("impossible by design: {} | | | | ", cell(why)))],
        Came::Of(all) => all.iter().map(of_engine).collect(),
    }
}

/// Returns whether a line of the page is a bug's row.
fn is_row(line: &str) -> bool {
    line.starts_with("| ") && !line.starts_with("| bug |") && !line.starts_with("| --- |")
}

/// Splits a row into its cells.
fn cells(row: &str) -> Vec<&str> {
    row.trim_start_matches("| ").trim_end_matches('|').split(" | ").map(str::trim).collect()
}

/// Summarizes an engine's results from the rows of the page.
fn summary(rows: &[String], engine: Engine) -> Option<String> {
    let ours: Vec<Vec<&str>> = rows
        .iter()
        .map(|row| cells(row))
        .filter(|row| row.get(3) == Some(&engine.name()))
        .collect();
    if ours.is_empty() {
        return None;
    }
    let found = ours.iter().filter(|row| !row[4].starts_with("NOT FOUND")).count();
    let numbers = |cell: usize, place: usize| {
        let of = |row: &Vec<&str>| {
            let words = row.get(cell)?.split(' ').filter_map(|word| word.parse::<u64>().ok());
            words.take(place + 1).nth(place)
        };
        let mut all: Vec<u64> = ours.iter().filter_map(of).collect();
        all.sort_unstable();
        all.get(all.len().saturating_sub(1) / 2).copied()
    };
    let mut line = format!("\n{}: {found} of {} found", engine.name(), ours.len());
    if let (Some(seeds), Some(operations), Some(faults)) =
        (numbers(5, 0), numbers(7, 0), numbers(7, 1))
    {
        let sizes = sizes(operations, faults);
        line += &format!("; median seeds {seeds}; median shrunk size {sizes}");
    }
    Some(line + "\n")
}

/// Returns the report as JSON.
pub fn json(fates: &[Fate], control: &[Engine], are_all: bool) -> Value {
    let bugs: Vec<Value> = fates.iter().map(fate_json).collect();
    let control: Vec<&str> = control.iter().map(|engine| engine.name()).collect();
    let (holds, verdict) = verdict(fates, are_all);
    json!({
        "bugs": bugs,
        "control": control,
        "median_seeds": median(fates),
        "most_median_seeds": MOST_MEDIAN_SEEDS,
        "most_seeds": MOST_SEEDS,
        "holds": holds,
        "verdict": verdict,
    })
}

fn fate_json(fate: &Fate) -> Value {
    let said = |(engine, found): &(Engine, Option<Found>)| match found {
        None => json!({ "engine": engine.name(), "found": false }),
        Some(found) => json!({
            "engine": engine.name(),
            "found": fate.counts(found),
            "what": found.what(),
            "effort": found.effort,
            "seeds": found.seeds,
            "seconds": found.seconds,
            "operations": found.shrunk.as_ref().map(|shrunk| shrunk.operations),
            "faults": found.shrunk.as_ref().map(|shrunk| shrunk.faults),
            "shrink_seconds": found.shrunk.as_ref().map(|shrunk| shrunk.seconds),
            "replays_as": match &found.replay {
                Replay::As(property) => Some(property),
                Replay::None | Replay::Impossible(_) => None,
            },
        }),
    };
    let (engines, why): (Vec<Value>, Option<&String>) = match &fate.came {
        Came::Of(all) => (all.iter().map(said).collect(), None),
        Came::NoRoom(why) => (Vec::new(), Some(why)),
    };
    json!({
        "id": fate.id, "title": fate.title, "source": fate.source, "may_fail": fate.may_fail,
        "engines": engines, "no_room": why, "no_replay": fate.no_replay,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fate(failed: &str, seeds: u64) -> Fate {
        let (failed, effort) = (failed.to_string(), count(seeds, "seed"));
        let (model, seeds, replay) = (None, Some(seeds), Replay::None);
        let shrunk = Some(Shrunk { operations: 2, faults: 1, seconds: 0.0 });
        let found = Found { failed, model, effort, seeds, seconds: 0.0, shrunk, replay };
        let came = Came::Of(vec![(Engine::Simulation, Some(found))]);
        let (id, title, source) = ("one".into(), "a mistake".into(), "our own".into());
        Fate { id, title, source, came, may_fail: vec!["P3".into()], no_replay: None }
    }

    #[test]
    fn a_failure_of_something_else_is_shown_and_is_not_the_bug() {
        let fates = [fate("P3", 4), fate("P0", 1)];
        assert!(fates[0].is_found() && !fates[1].is_found());
        assert_eq!(line(&fates[0]), "one: simulation: P3 after 4 seeds");
        assert!(line(&fates[1]).contains("NOT FOUND: P0 is not among P3"));
        assert_eq!(median(&fates), Some(4));
        assert_eq!(verdict(&fates, true), (false, "not found: one".into()));
        let json = json(&fates, &[Engine::Simulation], true);
        assert_eq!(json["bugs"][1]["engines"][0]["found"], false);
        assert_eq!(json["bugs"][1]["engines"][0]["what"], "P0");
        assert_eq!((&json["holds"], &json["control"][0]), (&false.into(), &"simulation".into()));
    }

    #[test]
    fn the_rows_of_bugs_that_were_not_planted_stay() {
        let known = ["one".to_string(), "two".to_string()];
        let both = [fate("P3", 4), Fate { id: "two".into(), ..fate("P3", 8) }];
        let first = page("", &both, &known);
        assert!(first.contains("| two | a mistake | our own | simulation | P3 | 8 seeds | 0.0 |"));
        assert!(first.ends_with(
            "\nsimulation: 2 of 2 found; median seeds 4; median shrunk size 2 operations, 1 fault\n"
        ));
        let again = page(&first, &[fate("P0", 6)], &known);
        assert!(again.contains("| two |") && again.contains("NOT FOUND: P0"));
        assert!(again.contains("simulation: 1 of 2 found; median seeds 6"), "{again}");
        assert!(!page(&first, &[fate("P3", 6)], &known[..1]).contains("| two |"));
    }

    #[test]
    fn a_median_of_too_many_seeds_is_an_error_where_all_were_planted() {
        let fates = [fate("P3", 1), fate("P3", 21), fate("P3", 22)];
        assert!(verdict(&fates, false).0);
        let (holds, why) = verdict(&fates, true);
        assert!(!holds && why.contains("a median of 21 seeds"), "{why}");
        assert!(verdict(&[fate("P3", 1), fate("P3", 20), fate("P3", 22)], true).0);
        assert_eq!(
            median(&[fate("P3", 1), fate("P3", 9), fate("P3", 20), fate("P3", 22)]),
            Some(14)
        );
        assert_eq!(median(&[]), None);
    }
}
