//! A benchmark of coverage-guided search (hunts) against plain seeds, on planted bugs that take many seeds to find.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use harness::text;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    bug_trees::Nursery,
    engine::{self, Engine, MOST_SEEDS},
    patch::{Bug, Kind},
};

/// The distance between the first seeds of consecutive trials, so that their ranges do not overlap.
const APART: u64 = 1_000_000;

/// The run budget for focused scenarios. They are several times shorter, so this takes about as long as the plain
/// seeds.
const MOST_FOCUSED: u64 = 6 * MOST_SEEDS;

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
        let said = engine::json(sim.args(args).arg("--json"))?;
        let failed = said["failed"].get(0).unwrap_or(&said["failed"]);
        if let Some(property) = failed["property"].as_str() {
            // A run may violate several properties.
            let also = || failed["also"].as_array().into_iter().flatten();
            let may = may_fail.iter().any(|may| may == property || also().any(|it| it == may));
            ensure!(
                may,
                "{property} fails with {}, which the patch does not expect",
                args.join(" ")
            );
            self.found += 1;
        }
        self.seconds.push(said["cpu_seconds"].as_f64().context("missing cpu_seconds")?);
        Ok(())
    }

    fn words(&self) -> String {
        match self.seconds.len() - self.found {
            0 => format!("{:.2} s", median(&self.seconds)),
            missed => format!("{:.2} s ({missed} missed)", median(&self.seconds)),
        }
    }
}

/// The cost of finding one bug with each strategy.
#[derive(Default, Serialize)]
struct Needed {
    id: String,
    plain: Searches,
    /// Sweeps of the scenarios that hunts start from. Any further gain of hunts is due to mutation.
    focused: Searches,
    hunt: Searches,
}

impl Needed {
    /// Returns the speedup of hunts over plain seeds, by median CPU time. Zero if most hunts missed the bug.
    fn ratio(&self) -> f64 {
        if 2 * self.hunt.found < self.hunt.seconds.len() {
            return 0.0;
        }
        median(&self.plain.seconds) / median(&self.hunt.seconds).max(f64::MIN_POSITIVE)
    }

    fn line(&self) -> String {
        let [plain, focused, hunt] = [&self.plain, &self.focused, &self.hunt].map(Searches::words);
        let (id, ratio) = (&self.id, self.ratio());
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
    nursery: &Nursery<'_>,
    bugs: &[Bug],
    times: u32,
    as_json: bool,
    doing: impl Fn(String),
) -> Result<()> {
    let mut all = Vec::new();
    for bug in bugs {
        let Kind::Patch(patch, engines) = &bug.kind else { continue };
        if !engines.contains(&Engine::Simulation) {
            continue;
        }
        let planted = nursery.plant(&bug.id, patch)?;
        let told = |stage: &str| doing(format!("{}: {stage}", bug.id));
        let sim = engine::build(planted, &["sim"], &told)?.join("sim");
        let mut needed = Needed { id: bug.id.clone(), ..Needed::default() };
        for time in 0..u64::from(times) {
            told(&format!("{} of {times}", time + 1));
            let from = ((time + 1) * APART).to_string();
            let (seeds, runs) = (MOST_SEEDS.to_string(), MOST_FOCUSED.to_string());
            let plain = ["--stop-at-first", "--seeds", &seeds, "--from", &from];
            let focused = ["--focused", "--stop-at-first", "--seeds", &runs, "--from", &from];
            let hunt = ["hunt", "--runs", &runs, "--seed", &from];
            for (searches, args) in [
                (&mut needed.plain, &plain[..]),
                (&mut needed.focused, &focused),
                (&mut needed.hunt, &hunt),
            ] {
                searches
                    .add(planted.program(&sim), args, &bug.may_fail)
                    .with_context(|| bug.id.clone())?;
            }
        }
        if !as_json {
            text::tell(&needed.line());
        }
        all.push(needed);
    }
    ensure!(!all.is_empty(), "none of these bugs uses the simulation engine");
    let middle = median(&all.iter().map(Needed::ratio).collect::<Vec<_>>());
    if as_json {
        let each = all.iter().map(|needed| {
            let mut of_bug = json!(needed);
            of_bug["ratio"] = json!(needed.ratio());
            of_bug
        });
        let each: Vec<Value> = each.collect();
        return Ok(text::print(&format!("{:#}", json!({ "bugs": each, "ratio": middle })))?);
    }
    Ok(text::print(&format!("hunts find them {middle:.2} times faster (median CPU time)"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_compared_and_hunts_that_give_up_are_not_sooner() {
        let of = |seconds: &[f64], found| Searches { seconds: seconds.to_vec(), found };
        let (plain, focused, hunt) = (of(&[9.0, 1.0, 6.0], 2), of(&[4.0], 1), of(&[2.0, 3.0], 2));
        let mut needed = Needed { id: "a".into(), plain, focused, hunt };
        let line = "a: plain seeds 6.00 s (1 missed), focused seeds 4.00 s, hunts 2.00 s: 3.00 times faster";
        assert_eq!(needed.line(), line);
        needed.hunt.found = 0;
        assert!(needed.line().ends_with("(2 missed): 0.00 times faster"));
        assert!(median(&[]).abs() < f64::EPSILON);
    }
}
