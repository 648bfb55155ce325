//! The summary of a run, as text and as JSON.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde_json::{Value, json};

use crate::{
    output::{log, print},
    run::Outcome,
    step::Step,
};

/// The reasons for skipped checks that the summary shows for each step.
const MAX_SKIPS_SHOWN: usize = 5;

pub struct Summary<'a> {
    pub steps: &'a [&'a Step],
    /// The outcomes of those that ran.
    pub outcomes: BTreeMap<String, Outcome>,
    pub elapsed: Duration,
}

impl Summary<'_> {
    pub fn failed(&self) -> usize {
        self.outcomes.values().filter(|outcome| !outcome.passed()).count()
    }

    fn skipped(&self) -> usize {
        self.outcomes.values().map(|outcome| outcome.skipped.len()).sum()
    }

    fn cpu(&self) -> Duration {
        self.outcomes.values().map(|outcome| outcome.cpu).sum()
    }

    fn results(&self) -> impl Iterator<Item = (&Step, &Outcome)> {
        self.steps.iter().filter_map(|step| Some((*step, self.outcomes.get(&step.name)?)))
    }

    fn not_run(&self) -> Vec<&String> {
        let names = self.steps.iter().map(|step| &step.name);
        names.filter(|name| !self.outcomes.contains_key(*name)).collect()
    }

    /// Formats the line that scripts read.
    fn counts(&self) -> String {
        let failed = self.failed();
        let passed = self.outcomes.len() - failed;
        match self.skipped() {
            0 => format!("{passed} passed, {failed} failed"),
            skipped => format!("{passed} passed, {failed} failed, {skipped} skipped"),
        }
    }

    pub fn print_text(&self, verbose: bool) {
        for (step, outcome) in self.results().filter(|_| verbose) {
            print(&format!("{}  {}", outcome.line(&step.name), step.script()));
        }
        for (step, outcome) in self.results() {
            print_skips(&step.name, outcome, verbose);
        }

        for (step, outcome) in self.results() {
            for command in &outcome.failed {
                print(&format!("{} failed; to rerun it: {command}", step.name));
            }
            if let Some(path) = &outcome.output {
                print(&format!("its output is in {path}"));
            }
        }
        if let count @ 1.. = self.not_run().len() {
            print(&format!("stopped after that failure; steps not run: {count}"));
        }

        let seconds = self.elapsed.as_secs_f64();
        print(&format!("{seconds:.1} s in total, {:.1} s of CPU", self.cpu().as_secs_f64()));
        print(&self.counts());
    }

    pub fn print_json(&self) {
        let steps: Vec<_> =
            self.results().map(|(step, outcome)| step_json(step, outcome)).collect();
        let all = json!({
            "steps": steps,
            "not_run": self.not_run(),
            "failed": self.failed(),
            "skipped": self.skipped(),
            "seconds": self.elapsed.as_secs_f64(),
            "cpu_seconds": self.cpu().as_secs_f64(),
        });

        print(&format!("{all:#}"));
        log(&self.counts());
    }
}

fn print_skips(step: &str, outcome: &Outcome, verbose: bool) {
    let reasons = BTreeSet::from_iter(&outcome.skipped);
    let shown = if verbose { reasons.len() } else { reasons.len().min(MAX_SKIPS_SHOWN) };
    for line in reasons.iter().take(shown) {
        print(&format!("{step}: {line}"));
    }
    if let more @ 1.. = reasons.len() - shown {
        print(&format!("{step}: SKIPPED for {more} more reasons, which --verbose shows"));
    }
}

fn step_json(step: &Step, outcome: &Outcome) -> Value {
    json!({
        "step": step.name,
        "passed": outcome.passed(),
        "output": outcome.output,
        "skipped": outcome.skipped,
        "seconds": outcome.elapsed.as_secs_f64(),
        "cpu_seconds": outcome.cpu.as_secs_f64(),
        "command": step.script(),
    })
}
