//! A benchmark of focused scenarios and hunts against plain seeds, on planted bugs that take many seeds to find.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use harness::low_level::text;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    engine::{Engine, MAX_SEEDS},
    patch::Bug,
    process,
    programs::{Program, Programs},
    search::SEARCH_TIMEOUT,
};

/// The distance between the first seeds of consecutive trials, so that their ranges do not overlap.
const SEED_STRIDE: u64 = 1_000_000;

/// The run budget for focused scenarios. They are several times shorter, so this takes about as long as the plain
/// seeds.
const MAX_FOCUSED_RUNS: u64 = 6 * MAX_SEEDS;

/// The trials of one search strategy on one bug.
#[derive(Default, Serialize)]
struct Searches {
    /// The CPU seconds of each trial, until it found the bug or exhausted its budget.
    seconds: Vec<f64>,
    /// The number of trials that found the bug.
    found: usize,
}

impl Searches {
    /// Runs one more trial. Fails if it finds a violation that is not in `may_fail`.
    fn add(&mut self, mut sim: Command, args: &[&str], may_fail: &[String]) -> Result<()> {
        let report = process::json(sim.args(args), SEARCH_TIMEOUT)?;
        let failed = report["failed"].get(0).unwrap_or(&report["failed"]);
        if let Some(property) = failed["property"].as_str() {
            // A run may violate several properties.
            let also = || failed["also"].as_array().into_iter().flatten();
            let may =
                may_fail.iter().any(|may| may == property || also().any(|other| other == may));
            ensure!(
                may || may_fail.is_empty(),
                "{property} fails with {}, which the patch does not expect",
                args.join(" ")
            );
            self.found += 1;
        }
        self.seconds.push(report["cpu_seconds"].as_f64().context("missing cpu_seconds")?);
        Ok(())
    }

    fn describe(&self) -> String {
        match self.seconds.len() - self.found {
            0 => format!("{:.2} s", median(&self.seconds)),
            missed => format!("{:.2} s ({missed} missed)", median(&self.seconds)),
        }
    }
}

/// The cost of finding one bug with each strategy.
#[derive(Default, Serialize)]
struct BugCost {
    id: String,
    plain: Searches,
    /// Sweeps of focused seeds. Hunts run the same kind of scenario, so the two differ only by chance.
    focused: Searches,
    hunt: Searches,
}

impl BugCost {
    /// Returns the speedup of hunts over plain seeds, by median CPU time. Zero if most hunts missed the bug.
    fn ratio(&self) -> f64 {
        if 2 * self.hunt.found < self.hunt.seconds.len() {
            return 0.0;
        }
        median(&self.plain.seconds) / median(&self.hunt.seconds).max(f64::MIN_POSITIVE)
    }

    fn line(&self) -> String {
        let [plain, focused, hunt] =
            [&self.plain, &self.focused, &self.hunt].map(Searches::describe);
        let id = &self.id;
        let ratio = self.ratio();
        format!(
            "{id}: plain seeds {plain}, focused seeds {focused}, hunts {hunt}: {ratio:.2} times faster"
        )
    }
}

/// Returns the lower median.
fn median(all: &[f64]) -> f64 {
    let mut all = all.to_vec();
    all.sort_by(f64::total_cmp);
    all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or(0.0)
}

/// Runs `times` trials of each strategy on each bug. A trial that misses the bug counts with its full time.
pub fn compare(
    programs: &Programs,
    bugs: &[&Bug],
    times: u32,
    as_json: bool,
    progress: impl Fn(String),
) -> Result<()> {
    let mut all = Vec::new();
    for bug in bugs {
        if !bug.engines().contains(&Engine::Simulation) {
            continue;
        }
        let report_stage = |stage: &str| progress(format!("{}: {stage}", bug.id));
        let mut cost = BugCost { id: bug.id.clone(), ..BugCost::default() };
        for time in 0..u64::from(times) {
            report_stage(&format!("{} of {times}", time + 1));
            let from = ((time + 1) * SEED_STRIDE).to_string();
            let seeds = MAX_SEEDS.to_string();
            let runs = MAX_FOCUSED_RUNS.to_string();
            let plain = ["--stop-at-first", "--seeds", &seeds, "--from", &from];
            let focused = ["--focused", "--stop-at-first", "--seeds", &runs, "--from", &from];
            let hunt = ["hunt", "--runs", &runs, "--seed", &from];
            for (searches, args) in [
                (&mut cost.plain, &plain[..]),
                (&mut cost.focused, &focused),
                (&mut cost.hunt, &hunt),
            ] {
                searches
                    .add(programs.command(Program::Sim, Some(bug)), args, &bug.may_fail)
                    .with_context(|| bug.id.clone())?;
            }
        }
        if !as_json {
            text::print_stderr(&cost.line());
        }
        all.push(cost);
    }
    ensure!(!all.is_empty(), "none of these bugs uses the simulation engine");
    let median_ratio = median(&all.iter().map(BugCost::ratio).collect::<Vec<_>>());
    if as_json {
        let each = all.iter().map(|cost| {
            let mut of_bug = json!(cost);
            of_bug["ratio"] = json!(cost.ratio());
            of_bug
        });
        let each: Vec<Value> = each.collect();
        return Ok(text::print(&format!("{:#}", json!({ "bugs": each, "ratio": median_ratio })))?);
    }
    Ok(text::print(&format!("hunts find them {median_ratio:.2} times faster (median CPU time)"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speedup_compares_medians_and_is_zero_if_hunts_miss() {
        let searches = |seconds: &[f64], found| Searches { seconds: seconds.to_vec(), found };
        let plain = searches(&[9.0, 1.0, 6.0], 2);
        let focused = searches(&[4.0], 1);
        let hunt = searches(&[2.0, 3.0], 2);
        let mut cost = BugCost { id: "a".into(), plain, focused, hunt };
        let line = "a: plain seeds 6.00 s (1 missed), focused seeds 4.00 s, hunts 2.00 s: 3.00 times faster";
        assert_eq!(cost.line(), line);
        cost.hunt.found = 0;
        assert!(cost.line().ends_with("(2 missed): 0.00 times faster"));
        assert!(median(&[]).abs() < f64::EPSILON);
    }
}
