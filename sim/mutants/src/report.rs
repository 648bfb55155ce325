//! Reports on mutants: the Markdown page and JSON.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use serde_json::{Value, json};

use crate::{
    checkers::{SEEDS, Word},
    mutants::Mutant,
};

/// The minimum mutation score, in percent.
pub const LEAST_CAUGHT: f64 = 95.0;

/// A mutant and each engine's verdict on it.
#[derive(Clone)]
pub struct Fate {
    /// The mutant.
    pub mutant: Mutant,
    /// The verdicts by engine name, in the order run.
    pub words: Vec<(&'static str, Word)>,
}

impl Fate {
    fn catchers(&self) -> Vec<&'static str> {
        let caught = self.words.iter().filter(|(_, word)| word.failed.is_some());
        caught.map(|(judge, _)| *judge).collect()
    }

    /// Returns whether any engine detected the mutant.
    pub fn is_caught(&self) -> bool {
        !self.catchers().is_empty()
    }

    /// Returns whether the simulation executes the mutant without any change to its events.
    fn is_same(&self) -> bool {
        self.words.iter().any(|(_, word)| word.is_same)
    }
}

/// The results of a sample of mutants.
pub struct Matrix {
    /// The result of each mutant.
    pub fates: Vec<Fate>,
    /// The number of possible mutants.
    pub there: usize,
    /// The number sampled, including those that do not compile.
    pub drawn: usize,
    /// The explanations of survivors, by [`Mutant::place`].
    pub reasons: BTreeMap<String, String>,
}

impl Matrix {
    /// Returns the percentage of mutants detected.
    pub fn score(&self) -> f64 {
        let caught = self.fates.iter().filter(|fate| fate.is_caught()).count();
        100.0 * caught as f64 / self.fates.len().max(1) as f64
    }

    /// Returns the number of survivors that change no simulated event, and the score without them.
    fn score_of_others(&self) -> (usize, f64) {
        let (caught, left): (Vec<&Fate>, _) = self.fates.iter().partition(|fate| fate.is_caught());
        let same = left.iter().filter(|fate| fate.is_same()).count();
        (same, 100.0 * caught.len() as f64 / (self.fates.len() - same).max(1) as f64)
    }

    fn reason(&self, fate: &Fate) -> Option<&String> {
        self.reasons.get(&fate.mutant.place())
    }

    /// Returns the total CPU time of all engines.
    fn took(&self) -> Duration {
        self.fates.iter().flat_map(|fate| &fate.words).map(|(_, word)| word.took).sum()
    }

    /// Returns, for each engine, how many mutants it detected, and how many no other engine did.
    fn by_judge(&self) -> Vec<(&'static str, usize, usize)> {
        let mut judges: Vec<&'static str> = Vec::new();
        for (judge, _) in self.fates.iter().flat_map(|fate| &fate.words) {
            if !judges.contains(judge) {
                judges.push(judge);
            }
        }
        let caught: Vec<_> = self.fates.iter().map(Fate::catchers).collect();
        let of = |judge| {
            let by = caught.iter().filter(|by| by.contains(&judge));
            (judge, by.clone().count(), by.filter(|by| by.len() == 1).count())
        };
        judges.into_iter().map(of).collect()
    }

    /// Returns how many mutants the simulation detected within this many seeds.
    fn within(&self, seeds: u64) -> usize {
        let words = self.fates.iter().flat_map(|fate| &fate.words);
        let ours = words.filter(|(judge, _)| *judge == "simulation");
        ours.filter(|(_, word)| word.seeds.is_some_and(|took| took <= seeds)).count()
    }

    /// Renders `docs/reports/mutants.md`.
    pub fn page(&self) -> String {
        let mut page = String::from(
            "# Mutants\n\n\
             Which engines detect [small generated changes](../testing/effectiveness.md#mutants) to the core.\n\
             `cargo run --release -p mutants` generates this page, and reuses earlier detections in unchanged files. Tests were added for\n\
             the survivors of seed 0, so a sample with another `--seed` will score lower.\n\n",
        );
        let (fates, drawn, there) = (self.fates.len(), self.drawn, self.there);
        let hours = self.took().as_secs_f64() / 3_600.0;
        let (same, of_others) = self.score_of_others();
        let _ = writeln!(
            page,
            "Of {there} possible mutants, {drawn} were sampled and {fates} compiled and ran. The engines detected **{:.1} %**.\n\
             Of the survivors, {same} are executed in {SEEDS} simulated runs without changing any event; excluding those, the score is\n\
             {of_others:.1} %. Each survivor has an explanation below, from reading the code. The run took {hours:.1} core-hours,\n\
             without the build.\n\n\
             | engine | detected | by it alone |\n| --- | --- | --- |",
            self.score(),
        );
        for (judge, caught, alone) in self.by_judge() {
            let _ = writeln!(page, "| {judge} | {caught} | {alone} |");
        }
        page += "\nThe last engines are slow, so they ran only on mutants that survived the others. Mutants that the simulation detected\n\
                 within a given number of seeds:\n\n\
                 | seeds | mutants |\n| --- | --- |\n";
        for seeds in [1, 3, 10, 30, SEEDS] {
            let _ = writeln!(page, "| {seeds} | {} |", self.within(seeds));
        }
        page += "\n## By file\n\n| file | mutants | detected |\n| --- | --- | --- |\n";
        let mut files: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for fate in &self.fates {
            let (all, caught) = files.entry(&fate.mutant.file).or_default();
            *all += 1;
            *caught += usize::from(fate.is_caught());
        }
        for (file, (all, caught)) in files {
            let _ = writeln!(page, "| {file} | {all} | {caught} |");
        }
        page += "\n## Survivors\n\n| place | change | runs | why |\n| --- | --- | --- | --- |\n";
        for fate in self.fates.iter().filter(|fate| !fate.is_caught()) {
            let Mutant { file, site, .. } = &fate.mutant;
            let (line, was) = (site.lines.start(), site.was.replace('|', "\\|"));
            let why = self.reason(fate).map_or("not explained yet", String::as_str);
            let runs = if fate.is_same() { "identical" } else { "not identical" };
            let _ = writeln!(
                page,
                "| {file}:{line} | `{was}` becomes {} | {runs} | {why} |",
                site.becomes.replace('|', "\\|")
            );
        }
        page
    }

    /// Returns the report as JSON.
    pub fn json(&self) -> Value {
        let fates = self.fates.iter().map(|fate| {
            let words = fate.words.iter().map(|(judge, word)| {
                let of = json!({
                    "failed": word.failed, "seeds": word.seeds, "same_runs": word.is_same,
                    "seconds": word.took.as_secs_f64(),
                });
                ((*judge).to_string(), of)
            });
            let words: serde_json::Map<String, Value> = words.collect();
            json!({ "mutant": fate.mutant.name(), "judges": words })
        });
        json!({
            "changes": self.there, "drawn": self.drawn, "caught_percent": self.score(),
            "same_runs": self.score_of_others().0, "caught_percent_of_others": self.score_of_others().1,
            "mutants": fates.collect::<Vec<_>>(),
        })
    }
}

/// Parses `survivors.txt`: each line has a mutant's place, a tab, and the explanation.
pub fn reasons(text: &str) -> BTreeMap<String, String> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.split_once('\t'))
        .map(|(place, why)| (place.to_string(), why.to_string()))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use anyhow::Result;

    use super::*;
    use crate::mutants::draw;

    #[test]
    fn each_reason_is_about_a_change_that_there_is() -> Result<()> {
        let drawn = draw(&planted::tree::root()?, usize::MAX, 0)?;
        let places: BTreeSet<String> = drawn.mutants.iter().map(Mutant::place).collect();
        let reasons = reasons(include_str!("../survivors.txt"));
        let missing: Vec<&String> =
            reasons.keys().filter(|place| !places.contains(*place)).collect();
        assert!(missing.is_empty(), "survivors.txt lists unknown mutants: {missing:#?}");
        Ok(())
    }
}
