//! Reports on planted bugs: the terminal table, the Markdown page and JSON.

use comfy_table::{ContentArrangement, Table, presets::UTF8_BORDERS_ONLY};
use serde_json::{Value, json};
use sim_engine::low_level::text::count;

use super::engine::{Engine, Found, MAX_SEEDS, Replay, Shrunk};

/// The maximum median number of seeds that the simulation may need per bug. More means that it has lost sensitivity.
const MAX_MEDIAN_SEEDS: u64 = 20;

/// The minimum terminal width for the "seen in" column.
const MIN_WIDE_COLUMNS: usize = 120;

/// The result for one bug.
pub struct BugResult {
    /// The bug's id.
    pub id: String,
    /// What the bug does.
    pub title: String,
    /// Where the bug was seen.
    pub source: String,
    /// The engines' results.
    pub outcome: Outcome,
    /// The properties, model invariants and tests that the bug may break.
    pub may_fail: Vec<String>,
    /// Why the model's counterexample cannot be replayed, if the patch declares that.
    pub no_replay: Option<String>,
}

/// The outcome of testing a bug.
pub enum Outcome {
    /// The finding of each required engine, or `None` if it found nothing.
    Searched(Vec<(Engine, Option<Found>)>),
    /// The design rules the bug out, for this reason.
    Impossible(String),
}

impl BugResult {
    /// Returns whether every required engine found the bug, and the model's counterexample replays unless the patch
    /// declares that it cannot.
    pub fn is_found(&self) -> bool {
        match &self.outcome {
            Outcome::Searched(all) => {
                let is_known = self.no_replay.is_some();
                let is_expected = |found: &Found| {
                    self.is_expected(found) && found.replays(&self.may_fail, is_known)
                };
                all.iter().all(|(_, found)| found.as_ref().is_some_and(is_expected))
            }
            Outcome::Impossible(_) => true,
        }
    }

    /// Returns whether the failure is one that the bug is expected to cause.
    fn is_expected(&self, found: &Found) -> bool {
        found.is_among(&self.may_fail)
    }

    /// Returns an engine's finding: `None` if the engine did not run, and `Some(None)` if it found nothing or something
    /// else.
    fn finding(&self, wanted: Engine) -> Option<Option<&Found>> {
        match &self.outcome {
            Outcome::Searched(all) => {
                let findings = all.iter().find(|(engine, _)| *engine == wanted);
                findings.map(|(_, found)| found.as_ref().filter(|found| self.is_expected(found)))
            }
            Outcome::Impossible(_) => None,
        }
    }
}

/// Returns the median number of seeds needed.
fn median(results: &[BugResult]) -> Option<u64> {
    median_of(results, |found| found.seeds)
}

/// Returns the median of a metric over the bugs that the simulation found.
fn median_of(results: &[BugResult], number: impl Fn(&Found) -> Option<u64>) -> Option<u64> {
    let found = results.iter().filter_map(|result| result.finding(Engine::Simulation)?);
    let mut all: Vec<u64> = found.filter_map(number).collect();
    all.sort_unstable();
    // For an even count, use the midpoint of the two middle values.
    let low = all.get(all.len().checked_sub(1)? / 2)?;
    let high = all.get(all.len() / 2)?;
    Some(low.midpoint(*high))
}

/// Returns whether every bug was found and, in a full run, within the median seed budget; and a sentence that states
/// it.
pub fn verdict(results: &[BugResult], is_full_run: bool) -> (bool, String) {
    let missed: Vec<&str> = results
        .iter()
        .filter(|result| !result.is_found())
        .map(|result| result.id.as_str())
        .collect();
    match median(results) {
        _ if !missed.is_empty() => (false, format!("not found: {}", missed.join(", "))),
        Some(median) if is_full_run && median > MAX_MEDIAN_SEEDS => (
            false,
            format!(
                "all were found, but the simulation needed a median of {median} seeds; \
                 the limit is {MAX_MEDIAN_SEEDS}"
            ),
        ),
        _ => (true, "all were found".into()),
    }
}

/// Formats the progress line for one bug.
pub fn line(result: &BugResult) -> String {
    let outcome = match &result.outcome {
        Outcome::Impossible(_) => "impossible by design".to_string(),
        Outcome::Searched(all) => {
            let each = all.iter().map(|(engine, found)| match found {
                Some(found) => {
                    let replay = replay(found, None);
                    let is_expected = found.replays(&result.may_fail, result.no_replay.is_some());
                    let note = if is_expected { "" } else { &replay };
                    format!(
                        "{}: {} after {}{note}",
                        engine.name(),
                        what(result, found),
                        found.effort
                    )
                }
                None => format!("{}: NOT FOUND", engine.name()),
            });
            each.collect::<Vec<_>>().join("; ")
        }
    };
    format!("{}: {outcome}", result.id)
}

/// Describes a failure, and flags it if the bug is not expected to cause it.
fn what(result: &BugResult, found: &Found) -> String {
    let what = found.describe();
    if result.is_expected(found) {
        what
    } else {
        format!("NOT FOUND: {what} is not among {}", result.may_fail.join(", "))
    }
}

/// Formats the terminal table: a row per bug and engine.
pub fn table(results: &[BugResult], width: usize) -> String {
    let is_wide = width >= MIN_WIDE_COLUMNS;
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
    for result in results {
        let mut row = |engine: &str, what: String, effort: String, seconds: String| {
            let id = result.id.clone();
            let title = result.title.clone();
            let source = result.source.clone();
            table.add_row(cells(vec![id, title, source, engine.into(), what, effort, seconds]));
        };
        match &result.outcome {
            Outcome::Impossible(reason) => {
                row("-", format!("impossible by design: {reason}"), "-".into(), "-".into())
            }
            Outcome::Searched(all) => {
                for (engine, found) in all {
                    let Some(found) = found else {
                        row(engine.name(), "NOT FOUND".into(), "-".into(), "-".into());
                        continue;
                    };
                    let what = what(result, found) + &details(found, result.no_replay.as_deref());
                    row(engine.name(), what, found.effort.clone(), format!("{:.1}", found.seconds));
                }
            }
        }
    }
    table.to_string()
}

/// Formats a line per engine, and the verdict.
pub fn totals(results: &[BugResult], is_full_run: bool) -> String {
    let lines = Engine::ALL.into_iter().filter_map(|engine| engine_line(results, engine));
    lines.collect::<String>() + "verdict: " + &verdict(results, is_full_run).1
}

/// Describes the shrunk scenario, or the replay of the model's counterexample.
fn details(found: &Found, known: Option<&str>) -> String {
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
        (Replay::Impossible(_), Some(reason)) => format!("; no replay: {reason}"),
        (Replay::Impossible(reason), None) => format!("; NOT REPLAYED: {reason}"),
    }
}

fn engine_line(results: &[BugResult], engine: Engine) -> Option<String> {
    let findings: Vec<Option<&Found>> =
        results.iter().filter_map(|result| result.finding(engine)).collect();
    if findings.is_empty() {
        return None;
    }
    let found = findings.iter().flatten().count();
    let mut line = format!("{}: {found} of {} found", engine.name(), findings.len());
    if let (Engine::Simulation, Some(median)) = (engine, median(results)) {
        line += &format!("; median seeds {median} (limit {MAX_MEDIAN_SEEDS})");
        let shrunk = |number: fn(&Shrunk) -> u64| {
            median_of(results, |found| found.shrunk.as_ref().map(number)).unwrap_or(0)
        };
        let operations = shrunk(|s| s.operations);
        let faults = shrunk(|s| s.faults);
        line += &format!("; median shrunk size {}", sizes(operations, faults));
    }
    Some(line + "\n")
}

/// Renders `docs/reports/bugs.md` from the results of a search for all bugs.
pub fn page(results: &[BugResult]) -> String {
    let mut page = String::from(
        "# Planted bugs\n\n\
         How many of its [planted bugs](../design/verification.md#planted-bugs) each engine finds. `cargo sim bugs` generates\n\
         this page, and with `--verbose` prints a row for each bug.\n\n",
    );
    for line in Engine::ALL.into_iter().filter_map(|engine| engine_line(results, engine)) {
        page += "- ";
        page += &line;
    }
    page
}

/// Returns the report as JSON.
pub fn json(results: &[BugResult], control: &[Engine], is_full_run: bool) -> Value {
    let bugs: Vec<Value> = results.iter().map(fate_json).collect();
    let control: Vec<&str> = control.iter().map(|engine| engine.name()).collect();
    let (holds, verdict) = verdict(results, is_full_run);
    json!({
        "bugs": bugs,
        "control": control,
        "median_seeds": median(results),
        "most_median_seeds": MAX_MEDIAN_SEEDS,
        "most_seeds": MAX_SEEDS,
        "holds": holds,
        "verdict": verdict,
    })
}

fn fate_json(result: &BugResult) -> Value {
    let engine_json = |(engine, found): &(Engine, Option<Found>)| match found {
        None => json!({ "engine": engine.name(), "found": false }),
        Some(found) => json!({
            "engine": engine.name(),
            "found": result.is_expected(found),
            "what": found.describe(),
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
    let (engines, reason): (Vec<Value>, Option<&String>) = match &result.outcome {
        Outcome::Searched(all) => (all.iter().map(engine_json).collect(), None),
        Outcome::Impossible(reason) => (Vec::new(), Some(reason)),
    };
    json!({
        "id": result.id, "title": result.title, "source": result.source, "may_fail": result.may_fail,
        "engines": engines, "no_room": reason, "no_replay": result.no_replay,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(failed: &str, seeds: u64) -> BugResult {
        let failed = failed.to_string();
        let effort = count(seeds, "seed");
        let model = None;
        let seeds = Some(seeds);
        let replay = Replay::None;
        let shrunk = Some(Shrunk { operations: 2, faults: 1, seconds: 0.0 });
        let found = Found { failed, model, effort, seeds, seconds: 0.0, shrunk, replay };
        let outcome = Outcome::Searched(vec![(Engine::Simulation, Some(found))]);
        let id = "one".into();
        let title = "a mistake".into();
        let source = "our own".into();
        BugResult { id, title, source, outcome, may_fail: vec!["P3".into()], no_replay: None }
    }

    #[test]
    fn unexpected_failure_is_reported_as_not_found() {
        let results = [result("P3", 4), result("P0", 1)];
        assert!(results[0].is_found());
        assert!(!results[1].is_found());
        assert_eq!(line(&results[0]), "one: simulation: P3 after 4 seeds");
        assert!(line(&results[1]).contains("NOT FOUND: P0 is not among P3"));
        assert_eq!(median(&results), Some(4));
        assert_eq!(verdict(&results, true), (false, "not found: one".into()));
        let json = json(&results, &[Engine::Simulation], true);
        assert_eq!(json["bugs"][1]["engines"][0]["found"], false);
        assert_eq!(json["bugs"][1]["engines"][0]["what"], "P0");
        assert_eq!((&json["holds"], &json["control"][0]), (&false.into(), &"simulation".into()));
    }

    #[test]
    fn page_has_the_totals_of_each_engine() {
        let page = page(&[result("P3", 4), result("P0", 6)]);
        let totals = "\n- simulation: 1 of 2 found; median seeds 4 (limit 20); \
                      median shrunk size 2 operations, 1 fault\n";
        assert!(page.ends_with(totals), "{page}");
    }

    #[test]
    fn median_seed_limit_applies_only_to_full_runs() {
        let results = [result("P3", 1), result("P3", 21), result("P3", 22)];
        assert!(verdict(&results, false).0);
        let (holds, reason) = verdict(&results, true);
        assert!(!holds, "{reason}");
        assert!(reason.contains("a median of 21 seeds"), "{reason}");
        assert!(verdict(&[result("P3", 1), result("P3", 20), result("P3", 22)], true).0);
        assert_eq!(
            median(&[result("P3", 1), result("P3", 9), result("P3", 20), result("P3", 22)]),
            Some(14)
        );
        assert_eq!(median(&[]), None);
    }
}
