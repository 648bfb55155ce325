//! Reports on mutants: the Markdown page and JSON.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use serde_json::{Value, json};

use crate::{
    checkers::{SEEDS, Verdict},
    mutants::Mutant,
};

/// The minimum mutation score, in percent.
pub const MIN_SCORE_PERCENT: f64 = 95.0;

/// A mutant and each engine's verdict on it.
#[derive(Clone)]
pub struct MutantResult {
    /// The mutant.
    pub mutant: Mutant,
    /// The verdicts by engine name, in the order run.
    pub verdicts: Vec<(&'static str, Verdict)>,
}

impl MutantResult {
    fn catchers(&self) -> Vec<&'static str> {
        let caught = self.verdicts.iter().filter(|(_, verdict)| verdict.failed.is_some());
        caught.map(|(engine, _)| *engine).collect()
    }

    /// Returns whether any engine detected the mutant.
    pub fn is_caught(&self) -> bool {
        !self.catchers().is_empty()
    }

    /// Returns whether the simulation executes the mutant without any change to its events.
    fn is_same(&self) -> bool {
        self.verdicts.iter().any(|(_, verdict)| verdict.is_same)
    }
}

/// The results of a sample of mutants.
pub struct Matrix {
    /// The result of each mutant.
    pub results: Vec<MutantResult>,
    /// The number of possible mutants.
    pub candidates: usize,
    /// The number sampled, including those that do not compile.
    pub drawn: usize,
    /// The explanations of survivors, by [`Mutant::place`].
    pub reasons: BTreeMap<String, String>,
}

impl Matrix {
    /// Returns the percentage of mutants detected.
    pub fn score(&self) -> f64 {
        let caught = self.results.iter().filter(|result| result.is_caught()).count();
        100.0 * caught as f64 / self.results.len().max(1) as f64
    }

    /// Returns the number of survivors that change no simulated event, and the score without them.
    fn score_without_identical(&self) -> (usize, f64) {
        let (caught, survivors): (Vec<&MutantResult>, _) =
            self.results.iter().partition(|result| result.is_caught());
        let same = survivors.iter().filter(|result| result.is_same()).count();
        (same, 100.0 * caught.len() as f64 / (self.results.len() - same).max(1) as f64)
    }

    fn reason(&self, result: &MutantResult) -> Option<&String> {
        self.reasons.get(&result.mutant.place())
    }

    /// Returns the total CPU time of all engines.
    fn took(&self) -> Duration {
        self.results
            .iter()
            .flat_map(|result| &result.verdicts)
            .map(|(_, verdict)| verdict.took)
            .sum()
    }

    /// Returns, for each engine, how many mutants it detected, and how many no other engine did.
    fn by_engine(&self) -> Vec<(&'static str, usize, usize)> {
        let mut engines: Vec<&'static str> = Vec::new();
        for (engine, _) in self.results.iter().flat_map(|result| &result.verdicts) {
            if !engines.contains(engine) {
                engines.push(engine);
            }
        }
        let caught: Vec<_> = self.results.iter().map(MutantResult::catchers).collect();
        let totals = |engine| {
            let detectors = caught.iter().filter(|detectors| detectors.contains(&engine));
            (
                engine,
                detectors.clone().count(),
                detectors.filter(|detectors| detectors.len() == 1).count(),
            )
        };
        engines.into_iter().map(totals).collect()
    }

    /// Returns how many mutants the simulation detected within this many seeds.
    fn detected_within(&self, seeds: u64) -> usize {
        let verdicts = self.results.iter().flat_map(|result| &result.verdicts);
        let simulated = verdicts.filter(|(engine, _)| *engine == "simulation");
        simulated.filter(|(_, verdict)| verdict.seeds.is_some_and(|needed| needed <= seeds)).count()
    }

    /// Renders `docs/reports/mutants.md`.
    pub fn page(&self) -> String {
        let mut page = String::from(
            "# Mutants\n\n\
             Which engines detect [small generated changes](../verification/effectiveness.md#mutants) to the core.\n\
             `cargo run --release -p mutants` generates this page, and reuses earlier detections in unchanged files. Tests were added for\n\
             the survivors of seed 0, so a sample with another `--seed` will score lower.\n\n",
        );
        let results = self.results.len();
        let drawn = self.drawn;
        let candidates = self.candidates;
        let hours = self.took().as_secs_f64() / 3_600.0;
        let (same, adjusted_score) = self.score_without_identical();
        let _ = writeln!(
            page,
            "Of {candidates} possible mutants, {drawn} were sampled and {results} compiled and ran. The engines detected **{:.1} %**.\n\
             Of the survivors, {same} are executed in {SEEDS} simulated runs without changing any event; excluding those, the score is\n\
             {adjusted_score:.1} %. Each survivor has an explanation below, from reading the code. The run took {hours:.1} core-hours,\n\
             without the build.\n\n\
             | engine | detected | by it alone |\n| --- | --- | --- |",
            self.score(),
        );
        for (engine, caught, alone) in self.by_engine() {
            let _ = writeln!(page, "| {engine} | {caught} | {alone} |");
        }
        page += "\nThe last engines are slow, so they ran only on mutants that survived the others. Mutants that the simulation detected\n\
                 within a given number of seeds:\n\n\
                 | seeds | mutants |\n| --- | --- |\n";
        for seeds in [1, 3, 10, 30, SEEDS] {
            let _ = writeln!(page, "| {seeds} | {} |", self.detected_within(seeds));
        }
        page += "\n## By file\n\n| file | mutants | detected |\n| --- | --- | --- |\n";
        let mut files: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for result in &self.results {
            let (all, caught) = files.entry(&result.mutant.file).or_default();
            *all += 1;
            *caught += usize::from(result.is_caught());
        }
        for (file, (all, caught)) in files {
            let _ = writeln!(page, "| {file} | {all} | {caught} |");
        }
        page += "\n## Survivors\n\n| place | change | runs | why |\n| --- | --- | --- | --- |\n";
        for result in self.results.iter().filter(|result| !result.is_caught()) {
            let Mutant { file, site, .. } = &result.mutant;
            let line = site.lines.start();
            let was = site.was.replace('|', "\\|");
            let explanation = self.reason(result).map_or("not explained yet", String::as_str);
            let runs = if result.is_same() { "identical" } else { "not identical" };
            let _ = writeln!(
                page,
                "| {file}:{line} | `{was}` becomes {} | {runs} | {explanation} |",
                site.becomes.replace('|', "\\|")
            );
        }
        page
    }

    /// Returns the report as JSON.
    pub fn json(&self) -> Value {
        let results = self.results.iter().map(|result| {
            let verdicts = result.verdicts.iter().map(|(engine, verdict)| {
                let fields = json!({
                    "failed": verdict.failed, "seeds": verdict.seeds, "same_runs": verdict.is_same,
                    "seconds": verdict.took.as_secs_f64(),
                });
                ((*engine).to_string(), fields)
            });
            let verdicts: serde_json::Map<String, Value> = verdicts.collect();
            json!({ "mutant": result.mutant.name(), "judges": verdicts })
        });
        json!({
            "changes": self.candidates, "drawn": self.drawn, "caught_percent": self.score(),
            "same_runs": self.score_without_identical().0, "caught_percent_of_others": self.score_without_identical().1,
            "mutants": results.collect::<Vec<_>>(),
        })
    }
}

/// Parses `survivors.txt`: each line has a mutant's place, a tab, and the explanation.
pub fn reasons(text: &str) -> BTreeMap<String, String> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.split_once('\t'))
        .map(|(place, explanation)| (place.to_string(), explanation.to_string()))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use anyhow::Result;

    use super::*;
    use crate::mutants::draw;

    #[test]
    fn every_survivor_explanation_matches_a_mutant() -> Result<()> {
        let drawn = draw(&planted::tree::root()?, &[], usize::MAX, 0)?;
        let places: BTreeSet<String> = drawn.mutants.iter().map(Mutant::place).collect();
        let reasons = reasons(include_str!("../survivors.txt"));
        let missing: Vec<&String> =
            reasons.keys().filter(|place| !places.contains(*place)).collect();
        assert!(missing.is_empty(), "survivors.txt lists unknown mutants: {missing:#?}");
        Ok(())
    }
}
